"""Gives a command its input and collects its output, in a session of its own."""

from __future__ import annotations

import select
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import paramiko

from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen

CHUNK_BYTES = 1 << 16
TICK_SECONDS = 0.2
MAX_OUTPUT_BYTES = 8 << 20
"""The most bytes of a command's output. No real answer is longer, and `parallel.MAX_PARALLEL_HOSTS` of them
must fit into the operator's memory at once."""
KILLED_STATUS = -1
"""The status of a command that has no exit code."""
CONNECTION_ERRORS = (paramiko.SSHException, EOFError, OSError)
"""The errors of a channel or connection that has broken."""

AbortCheck = Callable[[], None]
"""Called several times a second during a wait. It ends the wait by raising."""


class EndlessOutput(Exception):
    """A command prints more than `MAX_OUTPUT_BYTES`."""


@frozen
class CommandExit:
    """The exit status and the raw output of a finished command."""

    status: int
    out: bytes
    err: bytes


@contextmanager
def ignore_early_exit(channel: paramiko.Channel) -> Iterator[None]:
    """Ignore a failure to send input if the command has already exited. That is not a broken connection: the
    command's output says why."""
    try:
        yield
    except OSError:
        if not (channel.closed and channel.eof_received):
            raise


@contextmanager
def close_on_error(
    channel: paramiko.Channel, translate_error: Callable[[Exception], OverweaveError]
) -> Iterator[None]:
    """Close the channel if the block fails. ``translate_error`` translates an error of
    `CONNECTION_ERRORS`."""
    try:
        yield
    except (OverweaveError, *CONNECTION_ERRORS) as e:
        channel.close()
        if isinstance(e, OverweaveError):
            raise
        raise translate_error(e) from e


def communicate_with_command(channel: paramiko.Channel, stdin: bytes, check: AbortCheck) -> CommandExit:
    """Send ``stdin`` to the command on an ssh channel, and collect its output until it exits.

    ``check`` is called regularly, and may raise to abort the wait. Raises `EndlessOutput` if the command
    prints too much, and paramiko's errors.
    """
    out, err = bytearray(), bytearray()
    while not (channel.closed or (channel.eof_received and _is_drained(channel))):
        if stdin and channel.send_ready():
            with ignore_early_exit(channel):
                stdin = stdin[channel.send(stdin[:CHUNK_BYTES]) :]
            if stdin:
                continue
        if not stdin and not channel.eof_sent:
            channel.shutdown_write()
        # The channel's descriptor becomes readable for both streams, and at the end.
        select.select([channel], [], [], TICK_SECONDS)
        check()
        while channel.recv_ready():
            out += channel.recv(CHUNK_BYTES)
        while channel.recv_stderr_ready():
            err += channel.recv_stderr(CHUNK_BYTES)
        if len(out) + len(err) > MAX_OUTPUT_BYTES:
            raise EndlessOutput
    while chunk := channel.recv(CHUNK_BYTES):
        out += chunk
    while chunk := channel.recv_stderr(CHUNK_BYTES):
        err += chunk
    return CommandExit(channel.recv_exit_status(), bytes(out), bytes(err))


def _is_drained(channel: paramiko.Channel) -> bool:
    """Return whether a channel has no unread stdout or stderr data."""
    return not channel.recv_ready() and not channel.recv_stderr_ready()
