"""Commands as tuples of words, the only place that quotes them, and their results."""

from __future__ import annotations

import shlex
from dataclasses import field, replace
from itertools import pairwise

from .errors import UNNAMED_SCRIPT
from .frozen import frozen

REDACTED = "[redacted]"


class Secret:
    """A value that prints as ``[redacted]``; only ``reveal()`` returns it."""

    __slots__ = ("_value",)

    def __init__(self, value: str) -> None:
        self._value = value

    def reveal(self) -> str:
        return self._value

    def __repr__(self) -> str:
        return REDACTED

    __str__ = __repr__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other._value == self._value

    def __hash__(self) -> int:
        return hash(self._value)


@frozen
class Command:
    """A command to run as root on a host.

    Secrets may travel only in ``stdin``: everybody on the host can read the command line with ``ps``.

    - ``words``: the program and its arguments.
    - ``stdin``: the bytes or the secret for its standard input.
    - ``private``: whether the output is a secret, and so is never logged.
    """

    words: tuple[str, ...]
    stdin: bytes | Secret = field(default=b"", repr=False)
    private: bool = False

    def to_shell_line(self) -> str:
        """Return the command as one quoted line for a POSIX shell."""
        return shlex.join(self.words)

    def __str__(self) -> str:
        """Describe the command for messages: its first line, 100 characters at most. A script is not quoted,
        because its beginning says nothing about its purpose. The run's log has all of it."""
        if ("sh", "-c") in pairwise(self.words):
            return UNNAMED_SCRIPT
        line, *rest = self.to_shell_line().split("\n")
        return f"{line[:100]} …" if rest or len(line) > 100 else line

    def stdin_bytes(self) -> bytes:
        return self.stdin.reveal().encode() if isinstance(self.stdin, Secret) else self.stdin


@frozen
class Query(Command):
    """A command that changes nothing on the host. A read-only connection (``Reader``) accepts only these.

    Two optional fields let a batch of queries start fewer processes, with the same results:

    - ``needs``: a path. If it is missing on the host, the query may be skipped, because it would succeed
      without output.
    - ``shared``: the script's first line, which sets a shell variable unless that is set already. A batch
      runs the line up front, once for all queries that share it.
    """

    needs: str = ""
    shared: str = ""


class Change(Command):
    """A command that may change the host. Only a ``Writer`` accepts it."""


def query(*words: str) -> Query:
    """Build a read-only command from its words."""
    return Query(words)


def query_script(text: str, *arguments: str, private: bool = False) -> Query:
    """Build a read-only POSIX shell script. ``arguments`` become ``$1``, ``$2``, … and need no quoting."""
    return Query(("sh", "-c", text, "sh", *arguments), private=private)


def query_file(text: str, path: str, *arguments: str, private: bool = False) -> Query:
    """Build a read-only script that runs only if ``path`` exists. The path is ``$1``, and ``arguments``
    follow it."""
    return replace(
        query_script(f'test -e "$1" || exit 0; {text}', path, *arguments, private=private), needs=path
    )


def change(*words: str, stdin: bytes | Secret = b"") -> Change:
    """Build a command that may change the host."""
    return Change(words, stdin)


def change_script(text: str, *arguments: str, stdin: bytes | Secret = b"") -> Change:
    """Build a POSIX shell script that changes the host, with arguments as in `query_script`."""
    return Change(("sh", "-c", text, "sh", *arguments), stdin)


@frozen
class CommandResult:
    """The exit code and both streams of a command, decoded as UTF-8 with replacement."""

    command: Command
    status: int
    stdout: str
    stderr: str

    @property
    def ok(self) -> bool:
        return self.status == 0

    @property
    def output(self) -> str:
        """Both streams, for error messages."""
        return "\n".join(part for part in (self.stdout.strip(), self.stderr.strip()) if part)
