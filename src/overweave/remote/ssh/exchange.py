"""Gives a command its input and collects its output, in a session of its own."""

from __future__ import annotations

import select
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import paramiko

from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen

CHUNK = 1 << 16
TICK_SECONDS = 0.2
OUTPUT_LIMIT = 8 << 20
"""The most bytes of a command's output. No real answer is longer, and `parallel.WIDTH` of them must fit into
the operator's memory at once."""
KILLED = -1
"""The status of a command that has no exit code."""
BROKEN = (paramiko.SSHException, EOFError, OSError)
"""The errors of a channel or connection that has broken."""

Check = Callable[[], None]
"""Called several times a second during a wait. It ends the wait by raising."""


class EndlessOutput(Exception):
    """A command prints more than `OUTPUT_LIMIT`."""


@frozen
class Ended:
    status: int
    out: bytes
    err: bytes


@contextmanager
def unless_ended(channel: paramiko.Channel) -> Iterator[None]:
    """Send input to a command that may end without it. That is no broken connection: its output says why."""
    try:
        yield
    except OSError:
        if not (channel.closed and channel.eof_received):
            raise


@contextmanager
def closed_on_error(channel: paramiko.Channel, ours: Callable[[Exception], OverweaveError]) -> Iterator[None]:
    """Close the channel if the block fails. ``ours`` translates an error of `BROKEN`."""
    try:
        yield
    except (OverweaveError, *BROKEN) as e:
        channel.close()
        if isinstance(e, OverweaveError):
            raise
        raise ours(e) from e


def exchange(channel: paramiko.Channel, stdin: bytes, check: Check) -> Ended:
    """Wait for the end of a channel's command. Raises `EndlessOutput`, and the errors of paramiko."""
    out, err = bytearray(), bytearray()
    while not (channel.closed or (channel.eof_received and _drained(channel))):
        if stdin and channel.send_ready():
            with unless_ended(channel):
                stdin = stdin[channel.send(stdin[:CHUNK]) :]
            if stdin:
                continue
        if not stdin and not channel.eof_sent:
            channel.shutdown_write()
        # The channel's descriptor becomes readable for both streams, and at the end.
        select.select([channel], [], [], TICK_SECONDS)
        check()
        while channel.recv_ready():
            out += channel.recv(CHUNK)
        while channel.recv_stderr_ready():
            err += channel.recv_stderr(CHUNK)
        if len(out) + len(err) > OUTPUT_LIMIT:
            raise EndlessOutput
    while chunk := channel.recv(CHUNK):
        out += chunk
    while chunk := channel.recv_stderr(CHUNK):
        err += chunk
    return Ended(channel.recv_exit_status(), bytes(out), bytes(err))


def _drained(channel: paramiko.Channel) -> bool:
    return not channel.recv_ready() and not channel.recv_stderr_ready()
