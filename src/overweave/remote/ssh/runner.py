"""Runs commands through one program that stays on a host for the length of the connection.

A session for each command takes three round trips and a login shell. This takes one for many commands:
docs/contributing/decisions.md.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress

import paramiko

from overweave.core.command import Command
from overweave.core.render import script

from .exchange import BROKEN, CHUNK, KILLED, OUTPUT_LIMIT, TICK_SECONDS, Check, Ended, EndlessOutput
from .login_noise import NOISE_LIMIT, before_mark
from .relays import PERL

HEAD = struct.Struct("!III")
"""The head of a request, and of an answer: see templates/run-commands.pl."""

OpenSession = Callable[[str], paramiko.Channel]
"""Lets the login shell run a line."""


class Runner:
    """Any thread may use it. The first command starts the program."""

    def __init__(self, mark: str) -> None:
        self._mark = mark
        self._channel: paramiko.Channel | None = None
        self._busy = threading.Lock()
        self._possible = True

    def run(
        self, commands: Sequence[Command], session: OpenSession, check: Check
    ) -> Generator[Ended, None, None]:
        """Send all commands at once, and yield how each ends, up to the first that fails. Starts and yields
        nothing if another command runs, or the host can't run the program.

        Raises `EndlessOutput`, the errors of paramiko, and those of ``session`` and ``check``.
        """
        if not self._possible or not self._busy.acquire(blocking=False):
            return
        awaited = len(commands)
        try:
            if channel := self._ready(session, check):
                _send(channel, b"".join(_request(c, follows=n > 0) for n, c in enumerate(commands)), check)
                while awaited:
                    ended = _answer(channel, check)
                    awaited = 0 if ended.status else awaited - 1
                    yield ended
        finally:
            if awaited:
                # An answer may still come, and must not be taken for that of the next command.
                self._close()
            self._busy.release()

    def _ready(self, session: OpenSession, check: Check) -> paramiko.Channel | None:
        channel = self._channel
        # What has come between two commands is no answer. A job of the login shell may have printed it.
        if channel and not (channel.closed or channel.eof_received or channel.recv_ready()):
            return channel
        self._close()
        program = Command((PERL, "-e", script("run-commands.pl"), self._mark, str(OUTPUT_LIMIT)))
        self._channel = channel = session(f"exec {program.shell()}")
        channel.settimeout(TICK_SECONDS)
        said = b""
        while len(said) <= NOISE_LIMIT and (chunk := _receive(channel, CHUNK, check)):
            said += chunk
            if before_mark(said, self._mark)[1] is not None:
                return channel
            if self._mark.rstrip("\\").encode() in said and said.endswith(b"\n"):
                # A shell that quotes in another way has changed the mark, and so the program, too.
                break
        self._possible = False
        self._close()
        return None

    def _close(self) -> None:
        channel, self._channel = self._channel, None
        if channel:
            with suppress(*BROKEN):
                channel.close()


def _request(command: Command, *, follows: bool) -> bytes:
    words, stdin = "".join(f"{word}\0" for word in command.words).encode(), command.stdin_bytes()
    return HEAD.pack(follows, len(words), len(stdin)) + words + stdin


def _send(channel: paramiko.Channel, data: bytes, check: Check) -> None:
    sent = 0
    while sent < len(data):
        try:
            sent += channel.send(data[sent : sent + CHUNK])
        except TimeoutError:
            check()


def _answer(channel: paramiko.Channel, check: Check) -> Ended:
    status, out, err = HEAD.unpack(_take(channel, HEAD.size, check))
    if out + err > OUTPUT_LIMIT:
        raise EndlessOutput
    code, signal = divmod(status, 256)
    return Ended(KILLED if signal else code, _take(channel, out, check), _take(channel, err, check))


def _take(channel: paramiko.Channel, size: int, check: Check) -> bytes:
    data = bytearray()
    while len(data) < size:
        if not (chunk := _receive(channel, size - len(data), check)):
            raise EOFError("the session ended before its answer")
        data += chunk
    return bytes(data)


def _receive(channel: paramiko.Channel, size: int, check: Check) -> bytes:
    while True:
        check()
        with suppress(TimeoutError):
            return channel.recv(size)
