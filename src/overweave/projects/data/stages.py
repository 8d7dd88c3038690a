"""Plans the stages in which data moves or is set aside. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from overweave.agent.model.data_keys import (
    make_volume_key,
)
from overweave.agent.model.placement import RecordFields
from overweave.agent.project.state import LABEL
from overweave.core.grouping import group_by_key
from overweave.projects.reading.model import Bundle
from overweave.projects.steps.services import RemoveServices, StopServices
from overweave.projects.survey.facts import States
from overweave.remote.steps import Stage, Step

from .plan import DataPlan, Move
from .steps import CheckRoom, CopyData, RenewPlace

WHY = "its data moves"


def plan_room_checks(bundle: Bundle, states: States, data: DataPlan) -> Iterator[Step]:
    paths = {
        host: RecordFields(folder=s.record["folder"], pins=s.record["pins"]) for host, s in states.items()
    }
    for target, moves in group_by_key(
        (move.target, move) for move in data.moves if not move.is_there
    ).items():
        yield CheckRoom(target, "a full disk would leave the service stopped", bundle.remote, moves, paths)


def list_stopping(data: DataPlan, local: Mapping[str, Collection[str]]) -> dict[str, list[str]]:
    """Return the services that stop for a move, by source. ``local`` has those that are placed on each
    host."""
    stopping: dict[str, set[str]] = {}
    for move in data.moves:
        names = {name for name, hosts in data.moving.items() if hosts == (move.source, move.target)}
        staying = local[move.source] if move.key == move.source_key else ()
        stopping.setdefault(move.source, set()).update(names.difference(staying))
    return {host: sorted(names) for host, names in stopping.items()}


def plan_data_stages(
    bundle: Bundle,
    states: States,
    data: DataPlan,
    stopping: Mapping[str, Sequence[str]],
    exclude_services: Callable[[str, Collection[str]], Step],
) -> Iterator[Stage]:
    """Yield the stages. ``exclude_services`` takes services out of a host's Compose files, so that nobody
    starts them there meanwhile."""
    remote, stops = bundle.remote, list[Step]()
    for host, names in stopping.items():
        stops.append(StopServices(host, WHY, remote, names, states[host].list_running(names)))
        stops += [exclude_services(host, names)] if states[host].has_files else []
    for host, names in group_by_key(sorted(data.replaced)).items():
        state = states[host]
        if found := [n for n in names if state.list_containers(n) and n not in stopping.get(host, ())]:
            stops.append(RemoveServices(host, "the data changes", remote, found, state.list_running(found)))
    yield Stage("stop", tuple(stops))
    copies = (
        CopyData(move.target, "its service needs it here", remote, move, _make_labels(bundle, move))
        for move in data.moves
        if not move.is_there
    )
    renewals = (
        RenewPlace(host, "you have said so", remote, key, aside) for host, key, aside in data.renewals
    )
    yield Stage("data", (*copies, *renewals))
    handovers = (
        RemoveServices(
            host, WHY, remote, names, (), [m.source_key for m in data.moves if m.source == host], False
        )
        for host, names in stopping.items()
    )
    yield Stage("handover", tuple(handovers))


def _make_labels(bundle: Bundle, move: Move) -> dict[str, str] | None:
    """Return the labels by which Compose takes a renamed volume for its own; None if the source has them."""
    if move.key == move.source_key:
        return None
    mounts = (mount for service in bundle.services.values() for mount in service.mounts.values())
    names = [mount.written["source"] for mount in mounts if mount.key == move.key]
    is_default_name = names and move.key == make_volume_key(f"{bundle.name}_{names[0]}")
    return {f"{LABEL}project": bundle.name, f"{LABEL}volume": names[0]} if is_default_name else {}
