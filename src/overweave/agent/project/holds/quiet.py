"""Waits until the services that get no new connections have finished their open requests.

The kernel knows no requests. A connection counts as busy while its client has spoken last, or if either side
has just spoken: a page may be between two of its queries. With TLS, a server may speak without answering, so
all are busy while it waits for another server.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from overweave.agent.project.base.host_project import HostProject

from .connections import SYN_SENT, list_connections
from .servers import inspect_running

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

RECENT_SECONDS, POLL_SECONDS = 2.0, 0.05
FLIGHT_SECONDS = 0.2
"""For a connection that a client has begun just before the hold."""


def await_quiet(
    project: HostProject, ports: Mapping[str, Collection[int]], seconds: float, longest: float
) -> None:
    """Wait until some services have no busy connection at their ports, for at most so many seconds. While one
    of their own calls still waits, as after the hold of their database, that time begins anew, up to the
    ``longest``."""
    began = renewed = time.monotonic()
    running = inspect_running(project, ports)
    servers = [(c["State"]["Pid"], own) for name, own in ports.items() for c in running[name]]
    time.sleep(min(FLIGHT_SECONDS, seconds))
    while time.monotonic() < min(renewed + seconds, began + longest):
        counts = [count_open_requests(pid, own) for pid, own in servers]
        if not any(busy for busy, _ in counts):
            return
        if any(waiting for _, waiting in counts):
            renewed = time.monotonic()
        time.sleep(POLL_SECONDS)


def count_open_requests(pid: int, ports: Collection[int]) -> tuple[int, int]:
    """Return how many connections to some ports of a process are busy, and how many of its own calls wait."""
    connections = list_connections(pid)
    callers = [own for own in connections if own.port in ports]
    calls = [own for own in connections if own.port not in ports]
    is_waiting = any(own.state == SYN_SENT or own.has_spoken_last for own in calls)
    busy = [own for own in callers if is_waiting or own.is_active(RECENT_SECONDS) or own.has_listened_last]
    return len(busy), sum(own.state == SYN_SENT for own in calls)
