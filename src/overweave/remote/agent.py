"""Runs a program of `overweave.agent` on a host and talks to it. The program ends with its stream."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import cache
from importlib import resources
from typing import Generic, Protocol, TypeVar

from overweave.agent.protocol import words_of
from overweave.core.command import query_script
from overweave.core.errors import ConnectionProblem
from overweave.core.parallel import Cancel
from overweave.core.protocols import Clock, Reader, Stream

TICK, SEND_SECONDS = 0.25, 10.0
NO_PYTHON = "the host has no Python 3.8 or later"
FIND_PYTHON = """\
for python in python3.8 python3.9 python3.10 python3.11 python3.12 python3.13 python3.14 python3 ""; do
    command -v "$python" >/dev/null || continue
    case $python:$PATH in
    python3:* | */shims*) "$python" -I -S -c 'import sys; sys.exit(sys.hexversion < 0x3080000)' 2>/dev/null ;;
    esac && break
done
"""
"""Shell that sets ``$python``, to nothing if the host has none. A name with a version saves a process, and
on RHEL 8 ``python3`` is too old. pyenv and asdf have shims for versions that they refuse to run."""
START = f"""\
{FIND_PYTHON}[ "$python" ] || {{ echo "$5 missing python"; exec cat >/dev/null; }}
ns=$1 && shift
[ "$ns" ] || exec "$python" -I -S -c "$@"
exec nsenter --net="$ns" "$python" -I -S -c "$@"
"""
LOADER = """\
import _signal, os, sys
_signal.alarm(int(sys.argv.pop(1)))
size, text = int(sys.argv.pop(1)), b""
while len(text) < size:
    text += os.read(0, size - len(text)) or sys.exit(1)
exec(text)
"""
"""Takes the program from standard input, and not a byte more. In argv, sudo would log all of it."""


@cache
def bundle(program: str) -> str:
    """One Python script that runs a program of the agent: its module, after those that it imports."""
    sources: dict[str, str] = {}

    def add(name: str) -> None:
        source = (resources.files("overweave.agent") / f"{name}.py").read_text(encoding="utf-8")
        for imported in re.findall(r"^from \.(\w+) import", source, re.MULTILINE):
            if imported not in sources:
                add(imported)
        sources[name] = source

    add(program)
    # Quoted so that the script reads like the modules, for whoever audits it on a host.
    quoted = {name: text.replace("\\", "\\\\").replace("'''", r"\'\'\'") for name, text in sources.items()}
    loads = "".join(f"module = load({name!r}, '''{text}''')\n" for name, text in quoted.items())
    return f"""\
import sys
def load(name, text):
    module = sys.modules["agent." + name] = type(sys)("agent." + name)
    module.__package__ = "agent"
    exec(compile(text, "agent/" + name + ".py", "exec"), vars(module))
    return module
sys.modules["agent"] = type(sys)("agent")
{loads}sys.exit(module.main(*sys.argv[1:]))
"""


def start(
    reader: Reader, name: str, token: str, arguments: Iterable[object], *, seconds: int, namespace: str = ""
) -> Stream:
    """The input and output of a program, for one that does not talk in lines. See `Program`."""
    text = bundle(name).encode()
    words = map(str, (seconds, len(text), token, *arguments))
    return reader.start(replace(query_script(START, namespace, LOADER, *words), stdin=text))


class Report(Protocol):
    """What a program has reported so far."""

    def read(self, words: list[str], /) -> None:
        """Take the words of a line, at least one. They are not trusted, and never raise an error."""


R = TypeVar("R", bound=Report)


class Program(Generic[R]):
    """Only one thread may use it at a time. ``report`` gets every line."""

    def __init__(
        self,
        reader: Reader,
        name: str,
        token: str,
        arguments: Iterable[object],
        report: R,
        *,
        seconds: int,
        limit: int = 1 << 20,
        namespace: str = "",
    ) -> None:
        """Call ``main(token, *arguments)`` of ``agent/<name>.py``, in the network namespace at the path
        ``namespace`` ("" for the host's).

        The kernel ends it after ``seconds``, and at most ``limit`` bytes of its output are read. On a host
        without Python it ends with ``no_python`` set. Raises `ConnectionProblem`.
        """
        self.ended = self.no_python = False
        self.report = report
        self._token = token
        self._limit = limit
        self._host = reader.host.name
        self._data = bytearray()
        self._read = 0
        self._stream = start(reader, name, token, arguments, seconds=seconds, namespace=namespace)

    def tell(self, lines: Iterable[str]) -> None:
        """Send lines. If that fails, the next `listen` finds that the program has ended."""
        with contextlib.suppress(OSError, EOFError):
            self._stream.settimeout(SEND_SECONDS)
            self._stream.sendall("".join(f"{line}\n" for line in lines).encode())

    def listen(self, until: Callable[[R], bool], seconds: float, clock: Clock, cancel: Cancel) -> bool:
        """Read until ``until`` is true, ``seconds`` have passed, or the program has ended. Returns whether it
        became true.

        Raises `Interrupted`, and `ConnectionProblem` if the connection breaks.
        """
        deadline = clock.monotonic() + seconds
        while not until(self.report):
            cancel.check()
            left = deadline - clock.monotonic()
            if self.ended or left <= 0:
                return False
            self._stream.settimeout(min(TICK, left))
            try:
                chunk = self._stream.recv(1 << 16)
            except TimeoutError:
                continue
            except (OSError, EOFError) as e:
                raise ConnectionProblem(
                    f"the measurement broke off: {e}",
                    host=self._host,
                    hint="is the host up? Then run the same command again",
                ) from e
            self._read += len(chunk)
            self.ended = not chunk or self._read > self._limit
            self._data += chunk
            *lines, self._data = self._data.split(b"\n")
            for line in lines:
                words = words_of(self._token, bytes(line))
                if words == ["missing", "python"]:
                    self.ended = self.no_python = True
                elif words:
                    self.report.read(words)
        return True

    def close(self) -> None:
        """End the program, and with it everything that it opened."""
        with contextlib.suppress(OSError, EOFError):
            self._stream.close()
