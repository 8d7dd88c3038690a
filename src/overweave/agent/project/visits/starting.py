"""Tells whether a release's containers may still be starting, so that a site's error says nothing yet."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, parse_time
from overweave.agent.project.containers.port_settings import PortMove, find_port_move, read_port_settings
from overweave.agent.project.containers.ports import exposes_tcp_port, list_served_ports
from overweave.agent.project.readiness.problems import CRASH_SECONDS

from .protocols import OTHER_PORTS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence, Set

    from overweave.agent.project.containers.port_settings import NamedPorts

LISTENED, FINISHED, NEW = "listened", "finished", "new"
"""What a service did before the release. One that only ran, as a worker does, shows no end of its start."""


class Starts(TypedDict):
    """Whether some container ``is_starting``, and the fields of each `PortMove`."""

    is_starting: bool
    moves: list[Sequence[Any]]


def survey_starts(
    project: HostProject, habits: Mapping[str, str], former: Mapping[str, NamedPorts]
) -> Starts:
    """Return whether the containers of some services have got as far as their ``habits`` and their ``former``
    ports let expect."""
    starts = Starts(is_starting=False, moves=[])
    entries = (entry for entry in project.list_entries(habits) if entry["State"] in ("running", "restarting"))
    for container in filter(None, (project.engine.get(f"/containers/{e['Id']}/json") for e in entries)):
        service, ports = get_label(container["Config"], "service"), list_served_ports(container)
        move = find_port_move(service, former.get(service, {}), ports, read_port_settings(project, container))
        starts["moves"] += [move] if move else []
        starts["is_starting"] |= is_starting(container, habits[service], ports, move)
    return starts


def is_starting(container: Any, habit: str, ports: Set[int], move: PortMove | None) -> bool:
    """Return whether an inspected container that listens at some ports may not be through with its start."""
    state = container["State"]
    if habit == FINISHED or state["Status"] != "running":
        return True
    if state.get("Health"):
        # The run has waited for its check.
        return False
    if move and not move.setting:
        # A migration may run a server of its own.
        return True
    if ports:
        # A database listens while it still recovers.
        return bool(ports & OTHER_PORTS) and time.time() - parse_time(state["StartedAt"]) < CRASH_SECONDS
    return habit == LISTENED or exposes_tcp_port(container)
