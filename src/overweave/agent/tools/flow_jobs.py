"""Catches the containers that start while `fab flows` watches, since a job may be gone at the next reading.

An open file keeps each one's network namespace, with its tracked connections, beyond its end.
"""

from __future__ import annotations

import contextlib
import os
import threading
from typing import TYPE_CHECKING, Any, ClassVar

from overweave.agent.model.record_json import load_json_text
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.protocol import report
from overweave.agent.runtime.requests import serve_requests

from .flows import ENGINE_SECONDS, MAX_FLOWS, FlowCollector, HostFlowReport

if TYPE_CHECKING:
    import socket

START_EVENTS_PATH = '/events?filters={"type":["container"],"event":["start"]}'.replace('"', "%22")
MAX_HELD_NAMESPACES = 500


def _hold_namespaces(events: socket.socket, held: dict[int, Any]) -> None:
    """Open the network namespace of each container that starts, and store its inspect data in ``held`` under
    the file descriptor."""
    engine = EngineClient(ENGINE_SECONDS)
    events.settimeout(None)
    for line in events.makefile("rb"):
        # Some lines are HTTP headers, and some containers have ended already.
        with contextlib.suppress(ValueError, TypeError, LookupError, OSError, EngineError):
            inspected = engine.get(f"/containers/{load_json_text(line)['Actor']['ID']}/json")
            if len(held) < MAX_HELD_NAMESPACES:
                held[os.open(f"/proc/{inspected['State']['Pid']}/ns/net", os.O_RDONLY)] = inspected


class JobRequestHandler:
    """The handler of the request for ended jobs on one host. ``held`` maps the descriptors of open network
    namespaces to their containers' inspect data."""

    PROGRAM: ClassVar[str] = "flow_jobs"

    def __init__(self, held: dict[int, Any]) -> None:
        self._held = held

    def read_ended_jobs(
        self, networks: list[str], ranges: list[str], host_addresses: list[str]
    ) -> list[HostFlowReport]:
        """Return the connection counts of each container that has exited, and let its namespace go."""
        reports = []
        for descriptor, inspected in list(self._held.items()):
            if not os.path.exists(f"/proc/{inspected['State']['Pid']}"):
                collector = FlowCollector(networks, ranges, host_addresses)
                with contextlib.suppress(OSError):
                    flows = collector.read_container(inspected, {}, (), f"/proc/self/fd/{descriptor}")
                    relevant = list(filter(collector.is_policy_relevant, flows))
                    reports.append(HostFlowReport(collector.owners, relevant[:MAX_FLOWS], [], 0))
                del self._held[descriptor]
                os.close(descriptor)
        return reports


def main(token: str) -> None:
    """Keep new containers' network namespaces open, and answer requests for those that have exited."""
    held: dict[int, Any] = {}
    try:
        events = EngineClient(ENGINE_SECONDS).stream(START_EVENTS_PATH)
    except EngineError as e:
        return report(token, "failed", e)
    threading.Thread(target=_hold_namespaces, args=(events, held), daemon=True).start()
    return serve_requests(token, JobRequestHandler(held))
