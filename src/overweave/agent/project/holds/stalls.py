"""Finds the callers whose own work stands still behind their waiting calls, as with a few threads."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from overweave.agent.model.holds import STALL_SECONDS
from overweave.agent.project.base.frames import NOTE, send_frame
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.containers.ports import list_served_ports
from overweave.agent.runtime.engine import EngineError

from .connections import SYN_SENT, list_connections

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence


def list_stalled_callers(project: HostProject, ids: Sequence[str], ports: Collection[int]) -> list[str]:
    """Return those of the containers that wait for one of some held ports, and no longer take requests."""
    stalled = []
    for key in ids:
        # It may be in the middle of its removal.
        with contextlib.suppress(EngineError):
            if (container := project.engine.get(f"/containers/{key}/json")) and is_stalled(container, ports):
                stalled.append(container)
    for container in stalled:
        name = container["Name"].lstrip("/")
        send_frame(NOTE, f"warning: the calls of {name} wait no longer, because its own requests stood still")
    return [container["Id"] for container in stalled]


def is_stalled(container: Any, ports: Collection[int]) -> bool:
    """Return whether an inspected container waits for one of some ports, and ignores a request meanwhile."""
    connections = list_connections(container["State"]["Pid"])
    if not any(own.state == SYN_SENT and own.peer_port in ports for own in connections):
        return False
    served = list_served_ports(container)
    return any(own.port in served and own.is_ignored(STALL_SECONDS) for own in connections)
