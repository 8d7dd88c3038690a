"""Connects this machine's terminal to the logs of services, and to commands in their containers."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import termios
import threading
import tty
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from overweave.agent.project.base.frames import ANSWER, CHUNK_BYTES, DATA, END, NEED, RESIZE
from overweave.agent.project.containers.console import attach_docker, attach_logs
from overweave.core.errors import OverweaveError
from overweave.fleet.session import Session
from overweave.projects.survey.remote import RemoteProject, Request

if TYPE_CHECKING:
    from .one_offs import OneOff


def stream_logs(
    session: Session, host: str, project: str, options: Sequence[str], show: Callable[[list[str]], None]
) -> None:
    """Pass the lines of `docker compose logs` on a host to ``show``."""
    with RemoteProject(project).open(session, host, attach_logs, list(options)) as request:
        rests: dict[str, bytes] = {}
        while (frame := request.receive())[0] != ANSWER:
            kind, data = frame
            *lines, rests[kind] = (rests.get(kind, b"") + data).split(b"\n")
            if len(rests[kind]) > CHUNK_BYTES:
                lines.append(rests.pop(kind))
            # Compose clears the terminal's line before it says that a container has exited.
            show([line.decode(errors="replace").strip("\r") for line in lines])
    if frame[1] != b"0":
        raise OverweaveError("`docker compose logs` has failed", host=host, hint="its message is above")


def run_in_container(
    session: Session,
    host: str,
    project: str,
    words: Sequence[str],
    variables: Mapping[str, str],
    *,
    terminal: bool,
) -> int:
    """Run `docker exec` with this program's input and output, and return its exit code."""
    size = list(os.get_terminal_size()) if terminal else None
    with RemoteProject(project).open(
        session, host, attach_docker, list(words), size, dict(variables)
    ) as request:
        return _attach_streams(request, terminal=terminal)


def run_one_off(
    session: Session,
    one_off: OneOff,
    options: Sequence[str],
    command: Sequence[str],
    variables: Mapping[str, str],
    *,
    terminal: bool,
) -> int:
    """Run `docker compose run` with this program's input and output, and return its exit code."""
    # Imported late: `exec` and `logs` don't need it.
    from overweave.agent.project.one_offs.requests import run_service

    size = list(os.get_terminal_size()) if terminal else None
    with RemoteProject(one_off.project).open(
        session,
        one_off.host,
        run_service,
        one_off.service,
        one_off.image,
        list(options),
        list(command),
        size,
        dict(variables),
        one_off.staging,
    ) as request:
        if one_off.staging:
            request.send_streams(
                (one_off.files[path].read_chunks() for path in request.expect(NEED)), "files"
            )
        return _attach_streams(request, terminal=terminal)


def _attach_streams(request: Request[int], *, terminal: bool) -> int:
    with _hand_over_terminal(request) if terminal else contextlib.nullcontext():
        threading.Thread(target=_pass_input, args=(request,), daemon=True).start()
        while (frame := request.receive())[0] != ANSWER:
            stream = sys.stdout.buffer if frame[0] == DATA else sys.stderr.buffer
            stream.write(frame[1])
            stream.flush()
    return int(frame[1])


def _pass_input(request: Request[int]) -> None:
    with contextlib.suppress(OSError):
        while (chunk := os.read(0, CHUNK_BYTES)) and request.send(DATA, chunk):
            pass
    request.send(END)


@contextlib.contextmanager
def _hand_over_terminal(request: Request[int]) -> Iterator[None]:
    """Pass on each key and each change of the window's size."""

    def send_size(*_: object) -> None:
        # The signal may interrupt a call that holds a lock of the connection.
        threading.Thread(target=request.send, args=(RESIZE, os.get_terminal_size()), daemon=True).start()

    mode, handler = termios.tcgetattr(0), signal.signal(signal.SIGWINCH, send_size)
    try:
        tty.setraw(0, termios.TCSADRAIN)
        yield
    finally:
        termios.tcsetattr(0, termios.TCSADRAIN, mode)
        signal.signal(signal.SIGWINCH, handler)
