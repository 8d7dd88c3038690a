"""One end of a benchmark between hosts: receives and answers what its peers send, and sends on command.

Input::

    stream|requests|datagrams ID ADDRESS PORT SECONDS STREAMS
    cpu ID

Output::

    ready PORT
    failed ID ERRNO                         ID 0 is the program itself
    cpu ID BUSY/ALL...                      in ticks: of all processors, then of each
    received ID STREAM BYTES MICROSECONDS   from the receiver; the others are from the sender
    trips ID MICROSECONDS:COUNT...
    rate ID LOST MICROSECONDS
    done ID
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import sys
from functools import partial

from .bench_traffic import GRACE, Order, answer_datagrams, serve, set_deadline
from .loop import Loop
from .protocol import report
from .sockets import error_name, family_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

MOST_WORKERS, PORT_TRIES = 300, 20
SIGNALS = (signal.SIGTERM, signal.SIGHUP, signal.SIGALRM)


def cpu_ticks(stat: str) -> list[str]:
    """``BUSY/ALL`` for each line of processors in /proc/stat."""
    # The columns after the eighth are the guests' time, which the first two include.
    lines = ([*map(int, line.split()[1:9])] for line in stat.splitlines() if line.startswith("cpu"))
    return [f"{sum(ticks) - ticks[3] - ticks[4]}/{sum(ticks)}" for ticks in lines]


def listen(address: str, port: int, tries: int = PORT_TRIES) -> tuple[socket.socket, socket.socket]:
    """A TCP and a UDP socket with the same port; 0 for any that is free."""
    tcp = socket.create_server((address, port), family=family_of(address), backlog=socket.SOMAXCONN)
    udp = socket.socket(tcp.family, socket.SOCK_DGRAM)
    try:
        udp.bind(tcp.getsockname())
    except OSError:
        if port or tries == 1:
            raise
        return listen(address, port, tries - 1)
    tcp.setblocking(False)
    return tcp, udp


class Workers:
    """Child processes, because threads would share one processor. Each does one thing, and ends by itself,
    at its deadline, or with this program."""

    def __init__(self, loop: Loop, *listeners: socket.socket) -> None:
        self.pids: set[int] = set()
        self._loop, self._listeners = loop, listeners

    def start(self, work: Callable[[], object], then: Callable[[], object] = lambda: None) -> None:
        """Call ``then`` when the worker has ended, for whatever reason."""
        ended, alive = socket.socketpair()
        with alive:
            if not (pid := os.fork()):
                self._work(work)
        self.pids.add(pid)

        def reap() -> None:
            self._loop.close(ended)
            self.pids.remove(pid)
            os.waitpid(pid, 0)
            then()

        self._loop.on_readable(ended, reap)

    def kill(self) -> None:
        for pid in self.pids:
            os.kill(pid, signal.SIGKILL)

    def _work(self, work: Callable[[], object]) -> None:
        try:
            os.close(0)
            for listener in self._listeners:
                listener.close()
            set_deadline(GRACE)
            work()
        finally:
            os._exit(0)


def main(token: str, address: str, port: str) -> None:
    try:
        tcp, udp = listen(address, int(port))
    except OSError as error:
        return report(token, "failed", 0, error_name(error))
    loop = Loop()
    workers = Workers(loop, tcp, udp)

    def accept() -> None:
        with contextlib.suppress(OSError), tcp.accept()[0] as connection:
            if len(workers.pids) < MOST_WORKERS:
                workers.start(partial(serve, token, connection))

    def send(kind: str, number: str, host: str, at: str, seconds: str, streams: str) -> None:
        order = Order(token, number, (host, int(at)), float(seconds))
        running = set(range(int(streams)))

        def finish(stream: int) -> None:
            running.remove(stream)
            if not running:
                report(token, "done", number)

        for stream in sorted(running):
            try:
                workers.start(partial(order.send, kind, stream), partial(finish, stream))
            except OSError as error:
                report(token, "failed", number, error_name(error))
                finish(stream)

    def obey(kind: str, number: str, *words: str) -> None:
        if kind != "cpu":
            return send(kind, number, *words)
        with contextlib.suppress(OSError), open("/proc/stat", encoding="utf-8") as stat:
            report(token, "cpu", number, *cpu_ticks(stat.read()))
        return None

    for number in SIGNALS:
        signal.signal(number, lambda *_: sys.exit(1))
    loop.on_readable(tcp, accept)
    loop.on_readable(udp, partial(answer_datagrams, token, udp))
    loop.on_line(obey)
    report(token, "ready", tcp.getsockname()[1])
    try:
        return loop.run()
    finally:
        workers.kill()
