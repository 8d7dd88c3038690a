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

from overweave.agent.linux.sockets import format_errno_name, get_address_family
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

from .bench_traffic import GRACE_SECONDS, TrafficSender, echo_datagrams, serve_connection, set_deadline

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

MAX_WORKERS, PORT_TRIES = 300, 20
EXIT_SIGNALS = (signal.SIGTERM, signal.SIGHUP, signal.SIGALRM)


def parse_cpu_ticks(stat: str) -> list[str]:
    """Return ``BUSY/ALL`` ticks for each CPU line of /proc/stat."""
    # The columns after the eighth are the guests' time, which the first two include.
    lines = ([*map(int, line.split()[1:9])] for line in stat.splitlines() if line.startswith("cpu"))
    return [f"{sum(ticks) - ticks[3] - ticks[4]}/{sum(ticks)}" for ticks in lines]


def listen_tcp_and_udp(
    address: str, port: int, tries: int = PORT_TRIES
) -> tuple[socket.socket, socket.socket]:
    """Return a TCP and a UDP socket bound to the same port. Port 0 picks any free port."""
    tcp = socket.create_server((address, port), family=get_address_family(address), backlog=socket.SOMAXCONN)
    udp = socket.socket(tcp.family, socket.SOCK_DGRAM)
    try:
        udp.bind(tcp.getsockname())
    except OSError:
        if port or tries == 1:
            raise
        return listen_tcp_and_udp(address, port, tries - 1)
    tcp.setblocking(False)
    return tcp, udp


class WorkerProcesses:
    """The benchmark's child processes, used because Python threads would share one processor.

    Each child runs one task, and ends by itself, at its deadline, or with this program.
    """

    def __init__(self, loop: EventLoop, *listeners: socket.socket) -> None:
        self.pids: set[int] = set()
        self._loop, self._listeners = loop, listeners

    def start(self, work: Callable[[], object], then: Callable[[], object] = lambda: None) -> None:
        """Run ``work`` in a forked child, and call ``then`` when the child has ended for any reason."""
        parent_end, child_end = socket.socketpair()
        with child_end:
            if not (pid := os.fork()):
                self._run_in_child(work)
        self.pids.add(pid)

        def reap_child() -> None:
            self._loop.close(parent_end)
            self.pids.remove(pid)
            os.waitpid(pid, 0)
            then()

        self._loop.on_readable(parent_end, reap_child)

    def kill(self) -> None:
        for pid in self.pids:
            os.kill(pid, signal.SIGKILL)

    def _run_in_child(self, work: Callable[[], object]) -> None:
        """In the forked child, close stdin and the listeners, run ``work`` under a deadline, and exit."""
        try:
            os.close(0)
            for listener in self._listeners:
                listener.close()
            set_deadline(GRACE_SECONDS)
            work()
        finally:
            os._exit(0)


def main(token: str, address: str, port: str) -> None:
    """Serve other hosts' benchmark traffic at this address and port, and send traffic as stdin directs."""
    try:
        tcp, udp = listen_tcp_and_udp(address, int(port))
    except OSError as error:
        return report(token, "failed", 0, format_errno_name(error))
    loop = EventLoop()
    workers = WorkerProcesses(loop, tcp, udp)

    def accept_connection() -> None:
        with contextlib.suppress(OSError), tcp.accept()[0] as connection:
            if len(workers.pids) < MAX_WORKERS:
                workers.start(partial(serve_connection, token, connection))

    def start_senders(
        kind: str, number: str, host: str, target_port: str, seconds: str, streams: str
    ) -> None:
        """Fork a sender of this ``kind`` of traffic for each of ``streams``. ``number`` identifies the
        measurement."""
        order = TrafficSender(token, number, (host, int(target_port)), float(seconds))
        running = set(range(int(streams)))

        def finish_stream(stream: int) -> None:
            """Note that one sender has ended, and report the measurement as done after the last."""
            running.remove(stream)
            if not running:
                report(token, "done", number)

        for stream in sorted(running):
            try:
                workers.start(partial(order.send, kind, stream), partial(finish_stream, stream))
            except OSError as error:
                report(token, "failed", number, format_errno_name(error))
                finish_stream(stream)

    def handle_command(kind: str, number: str, *words: str) -> None:
        """Report the CPU counters for "cpu", or else start sending this ``kind`` of traffic. ``number`` is
        the request's id."""
        if kind != "cpu":
            return start_senders(kind, number, *words)
        with contextlib.suppress(OSError), open("/proc/stat", encoding="utf-8") as stat:
            report(token, "cpu", number, *parse_cpu_ticks(stat.read()))
        return None

    for number in EXIT_SIGNALS:
        signal.signal(number, lambda *_: sys.exit(1))
    loop.on_readable(tcp, accept_connection)
    loop.on_readable(udp, partial(echo_datagrams, token, udp))
    loop.on_line(handle_command)
    report(token, "ready", tcp.getsockname()[1])
    try:
        return loop.run()
    finally:
        workers.kill()
