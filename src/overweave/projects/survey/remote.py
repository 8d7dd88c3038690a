"""Sends requests to the hosts' program for projects, and reads its answers."""

from __future__ import annotations

import contextlib
import json
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import field
from functools import partial
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast
from weakref import WeakKeyDictionary

from overweave.agent.model.secret_values import redact_secrets
from overweave.agent.project.base.frames import (
    ANSWER,
    BUSY,
    DATA,
    END,
    FAILED,
    NEED,
    NOTE,
    REQUEST,
    encode_frame,
)
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.views import VIEWS
from overweave.core.errors import CommandFailed, ConnectionProblem, OverweaveError, Refused, WriteInDryRun
from overweave.core.frozen import frozen
from overweave.core.parallel import start_in_background
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity, CallRecord, Stream, Writer
from overweave.fleet.session import Session
from overweave.remote.agent import NO_PYTHON, start_program_stream

if TYPE_CHECKING:
    from overweave.remote.steps.context import StepContext

P = ParamSpec("P")
Answer = TypeVar("Answer")

MAX_FRAME_BYTES = 64 << 20
PROGRESS_SECONDS = 2
_IDLE_PROGRAMS: WeakKeyDictionary[Writer, list[Stream]] = WeakKeyDictionary()
"""They end with their connection. Starting one takes 0.2 s."""
_IDLE_VIEWERS: WeakKeyDictionary[Writer, list[Stream]] = WeakKeyDictionary()
"""The small programs, of the connections on which `start_programs` has started one."""
_STARTING: WeakKeyDictionary[Writer, Callable[[], Stream]] = WeakKeyDictionary()


def _start_program(run: Session | StepContext, writer: Writer, name: str) -> Stream:
    stream = start_program_stream(writer, name, "-", (), seconds=0)
    run.cancel.add_cancel_callback(partial(_end_program, stream))
    return stream


def _end_program(stream: Stream) -> None:
    with contextlib.suppress(OSError, EOFError):
        stream.close()


def start_programs(session: Session, *, is_small: bool = False) -> None:
    """Start the hosts' programs in the background, for the requests that follow. One that ``is_small`` serves
    only the `VIEWS`, and saves time if the task has no other request."""
    idle, name = (_IDLE_VIEWERS, "views") if is_small else (_IDLE_PROGRAMS, "project")
    for writer in session.hosts.values():
        if writer not in _IDLE_PROGRAMS and writer not in _IDLE_VIEWERS:
            idle[writer] = []
            _STARTING[writer] = start_in_background(partial(_start_program, session, writer, name))


class NoPython(Refused):
    usual_hint = "`overweave deploy-overlay` installs it"


def drop_started_program(writer: Writer) -> None:
    """End the program of `start_programs` on a host that may get its Python only later."""
    if starting := _STARTING.pop(writer, None):
        _end_program(starting())


def forget_programs(session: Session) -> None:
    """Let the next requests start new programs: a cancellation has ended all."""
    for writer in session.hosts.values():
        _STARTING.pop(writer, None)
        _IDLE_PROGRAMS.pop(writer, None)
        _IDLE_VIEWERS.pop(writer, None)


@frozen
class RemoteProject:
    """A project on the hosts. The ``secrets`` are removed from all that a host says of it."""

    name: str
    secrets: frozenset[str] = field(default=frozenset(), repr=False)

    def redact(self, text: str) -> str:
        return redact_secrets(text, self.secrets)

    def open(
        self,
        run: Session | StepContext,
        host: str,
        request: Callable[Concatenate[HostProject, P], Answer],
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> contextlib.closing[Request[Answer]]:
        """Begin to run a function of the hosts' program on a host. Its arguments travel as JSON on standard
        input, and are in no log. Raises `WriteInDryRun` if a dry run asks for a change."""
        if run.is_dry_run:
            # Imported late: other runs need only a part of the program.
            from overweave.agent.project.main import ALLOWED_IN_DRY_RUN

            if request not in ALLOWED_IN_DRY_RUN:
                raise WriteInDryRun(f"request {request.__name__}", host=host)
        opened = Request[Answer](self, run, host, request)
        opened.send(REQUEST, (request.__name__, self.name, values, keywords, run.stop_limit))
        return contextlib.closing(opened)

    def call(
        self,
        run: Session | StepContext,
        host: str,
        request: Callable[Concatenate[HostProject, P], Answer],
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> Answer:
        """Run a function of the hosts' program on a host, and return its answer. A tuple comes as a list."""
        with self.open(run, host, request, *values, **keywords) as opened:
            return opened.receive_answer()


class Readable(Protocol):
    """A file that can be sent."""

    def read_chunks(self) -> Iterator[bytes]: ...


class CopyProgress:
    """Shows now and then how far a copy is. With its rough ``size``, it also shows the time that is left. If
    the host ``has_base``, an unknown part of that size needs no copying."""

    def __init__(
        self, run: Session | StepContext, host: str, what: str, size: int = 0, *, has_base: bool = False
    ) -> None:
        self._run, self._host, self._what, self._size, self._has_base = run, host, what, size, has_base
        self._began = self._shown = run.clock.monotonic()

    def show(self, copied: int) -> None:
        now = self._run.clock.monotonic()
        if not copied >> 20:
            self._began = now  # The hosts may first compare what they have.
        if now <= self._shown + PROGRESS_SECONDS:
            return
        self._shown, total = now, f" of {max(self._size, copied) >> 20}" if self._size else ""
        line = f"{self._what}: {copied >> 20}{total} MB copied"
        if copied < self._size and now > self._began + 1:
            seconds = (now - self._began) * (self._size - copied) / copied
            left = f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
            line += f", {'at most' if self._has_base else 'about'} {left} left"
        self._run.progress(self._host, Activity(line))


class Request(Generic[Answer]):
    """One running request on a host. One thread may receive while others send."""

    def __init__(
        self, project: RemoteProject, run: Session | StepContext, host: str, request: Callable[..., Answer]
    ) -> None:
        self._project, self._run, self._host = project, run, host
        writer: Writer = (run.hosts if isinstance(run, Session) else run.writers)[host]
        is_view = request in VIEWS and writer in _IDLE_VIEWERS
        self._idle = (_IDLE_VIEWERS if is_view else _IDLE_PROGRAMS).setdefault(writer, [])
        if starting := _STARTING.pop(writer, None):
            _IDLE_VIEWERS.get(writer, self._idle).append(starting())
        try:
            self._stream = self._idle.pop()
        except IndexError:
            self._stream = _start_program(run, writer, "views" if is_view else "project")
        self._is_answered = self._is_aborted = False
        run.record(CallRecord(host, f"{request.__name__} {project.name}", 0, "requested"))
        self._buffer, self._sending = bytearray(), threading.Lock()
        run.cancel.check()

    def close(self) -> None:
        if self._is_answered and not self._is_aborted:
            self._idle.append(self._stream)
        else:
            _end_program(self._stream)

    def abort(self) -> None:
        """End the request's program, also while another thread waits for it."""
        self._is_aborted = True
        _end_program(self._stream)

    def send(self, kind: str, payload: object = b"") -> bool:
        """Send a message. Return False if the program has ended; `receive` then says why."""
        with self._sending, contextlib.suppress(OSError, EOFError):
            self._stream.sendall(encode_frame(kind, payload))
            return True
        return False

    def receive(self) -> tuple[str, bytes]:
        """Return the next message, other than progress. Raises the host's failure."""
        while True:
            kind, data = self._read_frame()
            if kind == FAILED:
                message, output, hint = (*self._decode(data), "", "")[:3]
                lines = self._project.redact(output).splitlines()
                details = "".join(f"\n    {to_safe_line(line)}" for line in lines)
                raise OverweaveError(
                    to_safe_line(message) + (details and f":{details}"),
                    host=self._host,
                    hint=to_safe_line(hint, 500) or CommandFailed.usual_hint,
                )
            if kind not in (NOTE, BUSY):
                return kind, data
            message = self._project.redact(str(self._decode(data)))
            self._run.progress(self._host, Activity(message) if kind == BUSY else message)

    def expect(self, kind: str) -> Any:
        """Return the value of the next message, which must be of this kind."""
        found, data = self.receive()
        self._is_answered = found == ANSWER
        return self._decode(data if found == kind else b"")

    def receive_answer(self) -> Answer:
        return cast("Answer", self.expect(ANSWER))

    def await_answer(self, supply: Callable[[Any], object]) -> Answer:
        """Return the request's answer. Whenever the host needs more for it, it gets what ``supply`` returns
        for its question."""
        kind, data = self.receive()
        while kind == NEED:
            self.send_streams([[json.dumps(supply(data and self._decode(data))).encode()]], "the answer")
            kind, data = self.receive()
        self._is_answered = kind == ANSWER
        return cast("Answer", self._decode(data if self._is_answered else b""))

    def read_chunks(self) -> Iterator[bytes]:
        while (frame := self.receive())[0] == DATA:
            yield frame[1]

    def send_streams(self, streams: Iterable[Iterable[bytes]], what: str, size: int = 0) -> None:
        """Send each stream with its end mark, and show the progress. ``size`` is about what they have in
        all."""
        sent, progress = 0, CopyProgress(self._run, self._host, what, size)
        for chunks in streams:
            for chunk in chunks:
                if not self.send(DATA, chunk):
                    self.expect(FAILED)
                sent += len(chunk)
                progress.show(sent)
            self.send(END)

    def send_files(self, files: Mapping[str, Readable]) -> Any:
        """Send those of the files that the host asks for, and return the request's answer."""
        self.send_streams((files[path].read_chunks() for path in self.expect(NEED) if path in files), "files")
        return self.expect(ANSWER)

    def _decode(self, data: bytes) -> Any:
        try:
            return json.loads(data)
        except (ValueError, RecursionError):
            raise self.make_broken_error() from None

    def _read_frame(self) -> tuple[str, bytes]:
        self._fill_buffer(lambda: b"\n" in self._buffer or len(self._buffer) > 100)
        if self._buffer.startswith(b"- missing python"):
            raise NoPython(NO_PYTHON, host=self._host)
        head = re.match(rb"([a-z]+) (\d{1,9})\n", bytes(self._buffer[:100]))
        if not head or (end := head.end() + int(head[2])) > MAX_FRAME_BYTES:
            raise self.make_broken_error()
        self._fill_buffer(lambda: len(self._buffer) >= end)
        data = bytes(self._buffer[head.end() : end])
        del self._buffer[:end]
        return head[1].decode(), data

    def _fill_buffer(self, is_enough: Callable[[], bool]) -> None:
        while not is_enough():
            chunk = b""
            with contextlib.suppress(OSError, EOFError):
                chunk = self._stream.recv(1 << 21)
            self._run.cancel.check()
            if not chunk:
                # The host's other programs have ended with the same connection.
                while self._idle:
                    _end_program(self._idle.pop())
                raise self.make_broken_error()
            self._buffer += chunk

    def make_broken_error(self) -> ConnectionProblem:
        return ConnectionProblem(
            "its answer broke off",
            host=self._host,
            hint="run the same command again: it goes on from what it finds",
        )


if TYPE_CHECKING:
    from overweave.agent.project.services.requests import stop_services

    def _misuse_requests(project: RemoteProject, run: Session) -> None:
        """Prove that mypy rejects these calls: it reports an ignore that is not needed."""
        project.call(run, "host", "stop_services", services=[])  # type: ignore[arg-type]
        project.call(run, "host", stop_services, service=[])  # type: ignore[call-arg]
        project.call(run, "host", stop_services, services=1)  # type: ignore[arg-type]
