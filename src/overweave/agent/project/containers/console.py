"""Connects `docker exec`, `docker compose run` or `logs` to the user's terminal, and ends it when the tool
goes."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import signal
import struct
import termios
import threading
from subprocess import PIPE
from typing import Any

from overweave.agent.project.base.compose_command import choose_compose_command
from overweave.agent.project.base.frames import CHUNK_BYTES, DATA, END, ERRORS, RESIZE, read_frame, send_frame
from overweave.agent.project.base.host_project import ENVIRONMENT, HostProject, start_program

CONNECTION = (0, 1)
"""The descriptors from and to the tool."""


def attach_docker(
    project: HostProject, words: list[str], size: list[int] | None, variables: dict[str, str] | None = None
) -> int:
    """Run `docker` with these words, and return its exit code. With a ``size``, it gets a terminal.

    Its first option passes on the ``variables``, in a way that keeps them out of the list of processes.
    """
    if variables:
        lines = "".join(f"{name}={value}\n" for name, value in variables.items())
        os.write(file := os.memfd_create("variables"), os.fsencode(lines))
        words.insert(1, f"--env-file=/proc/{os.getpid()}/fd/{file}")
    return attach_program(["docker", *words], size)


def attach_logs(project: HostProject, options: list[str]) -> int:
    """Run `docker compose logs` with these options, and return its exit code."""
    compose = choose_compose_command(ENVIRONMENT)
    return attach_program([*compose, "--ansi=never", "-p", project.name, "logs", *options], None)


def attach_program(
    words: list[str], size: list[int] | None, folder: str = "/", environment: dict[str, str] | None = None
) -> int:
    """Pass the tool's input to a program and its output back, and return its exit code. Raises `OSError` or
    `EOFError` if the tool goes."""
    terminal, inner = os.openpty() if size else (0, PIPE)
    if size:
        _resize_terminal(terminal, size)
    with start_program(
        "",
        *words,
        folder=folder,
        variables=environment,
        stdin=inner,
        stdout=inner,
        stderr=inner,
    ) as process:
        if size:
            os.close(inner)
        threading.Thread(target=_pass_input, args=(process, terminal), daemon=True).start()
        kinds = {terminal: DATA} if size else {process.stdout.fileno(): DATA, process.stderr.fileno(): ERRORS}
        try:
            _pass_output(kinds)
        except BaseException:
            # Compose would pass a gentler signal on, and wait for a container that may ignore it.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            raise
    return int(process.returncode if process.returncode >= 0 else 128 - process.returncode)


def _pass_output(kinds: dict[int, str]) -> None:
    """Send what each descriptor has as frames of its kind, up to its end."""
    poller = select.poll()
    for descriptor in kinds:
        poller.register(descriptor, select.POLLIN)
    # This shows the end of the connection also behind input that the program does not read.
    for descriptor in CONNECTION:
        poller.register(descriptor, select.POLLRDHUP)
    while kinds:
        for descriptor, _ in poller.poll():
            if descriptor in CONNECTION:
                raise EOFError
            chunk = b""
            # A terminal ends with an error.
            with contextlib.suppress(OSError):
                chunk = os.read(descriptor, CHUNK_BYTES)
            if chunk:
                send_frame(kinds[descriptor], chunk)
            else:
                poller.unregister(descriptor)
                del kinds[descriptor]


def _resize_terminal(terminal: int, size: list[int]) -> None:
    columns, rows = size
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))


def _pass_input(process: Any, terminal: int) -> None:
    with contextlib.suppress(EOFError):
        while True:
            kind, data = read_frame()
            with contextlib.suppress(OSError, ValueError):
                if kind == RESIZE:
                    _resize_terminal(terminal, json.loads(data))
                    process.send_signal(signal.SIGWINCH)
                elif kind == END and not terminal:
                    process.stdin.close()
                while kind == DATA and data:
                    data = data[os.write(terminal or process.stdin.fileno(), data) :]
