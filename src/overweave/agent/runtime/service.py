"""Helpers for the programs that run as systemd services."""

from __future__ import annotations

import array
import contextlib
import os
import select
import socket
import sys
import threading

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

LISTEN_FDS_START = 3


def notify_systemd(message: str, *descriptors: int) -> None:
    """Send an sd_notify message with optional file descriptors, if systemd listens."""
    if path := os.environ.get("NOTIFY_SOCKET"):
        rights = (
            [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))] if descriptors else []
        )
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendmsg([message.encode()], rights, 0, "\0" + path[1:] if path[0] == "@" else path)


def take_inherited_sockets(is_wanted: Callable[[socket.socket], bool]) -> list[socket.socket]:
    """Take the wanted ones of the sockets that systemd has kept open for this program, and close the others.
    Call it once in each process."""
    descriptors = range(LISTEN_FDS_START, LISTEN_FDS_START + int(os.environ.pop("LISTEN_FDS", "0")))
    wanted = []
    for sock in [socket.socket(fileno=descriptor) for descriptor in descriptors]:
        sock.set_inheritable(False)
        if is_wanted(sock):
            wanted.append(sock)
        else:
            sock.close()
    return wanted


class Waker:
    """Lets other threads end a thread's wait for sockets."""

    def __init__(self) -> None:
        self._woken, self._waker = socket.socketpair()

    def wake(self) -> None:
        if not select.select([self._woken], [], [], 0)[0]:
            self._waker.send(b"!")

    def wait(self, seconds: float | None, *sockets: socket.socket) -> bool:
        """Wait for a wake-up, a readable socket or the timeout, and return whether it was a wake-up."""
        if is_woken := self._woken in select.select([self._woken, *sockets], [], [], seconds)[0]:
            self._woken.recv(4096)
        return is_woken


def exit_on_thread_crash() -> None:
    """Make an uncaught exception in any thread end the process. It would only half work without that thread,
    and systemd restarts it."""

    def print_error_and_exit(arguments: threading.ExceptHookArgs) -> None:
        sys.__excepthook__(*arguments[:3])  # type: ignore[arg-type]
        os._exit(1)

    threading.excepthook = print_error_and_exit
