"""Asks the engine to which names the containers on some networks answer."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.labels import ROUTED_LABEL
from overweave.agent.model.network_names import Names, NameSurvey, read_aliases
from overweave.agent.model.pins import ANCHOR_LABEL, list_endpoints
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, get_name
from overweave.agent.runtime.engine import EngineError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence


def survey_names(project: HostProject, entries: Sequence[Any], networks: Sequence[str]) -> NameSurvey:
    """Return the names on these networks. ``entries`` are the host's containers, and a stopped one counts:
    it has its names again when it starts."""
    known = project.engine.get("/networks") if networks else ()
    local = [found["Name"] for found in known if found["Name"] in networks and not _spans_hosts(found)]
    spanning = {*networks} - {*local}
    users = (entry for entry in entries if not {ANCHOR_LABEL, HOLD_LABEL} & {*(entry.get("Labels") or ())})
    bearers = [found for entry in users for found in _read_names(project, entry, spanning)]
    return NameSurvey(local=local, bearers=bearers)


def _spans_hosts(network: Any) -> bool:
    return network["Driver"] == "overlay" or ROUTED_LABEL in (network.get("Labels") or {})


def _read_names(project: HostProject, entry: Any, networks: set[str]) -> Iterator[tuple[str, Names]]:
    if networks.isdisjoint(list_endpoints(entry)):
        return
    owner = get_label(entry, "project"), get_label(entry, "service")
    # It may be in the middle of its removal.
    with contextlib.suppress(EngineError):
        container = project.engine.get(f"/containers/{entry['Id']}/json") or {}
        for network, endpoint in list_endpoints(container).items():
            if network in networks:
                yield network, Names(*owner, get_name(entry), *read_aliases(container, endpoint))
