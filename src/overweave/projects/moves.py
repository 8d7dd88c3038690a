"""Decides what a placement means for a project's data. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from overweave.agent.model.placement import ARRIVED, LEFT, OWN, PARTIAL, is_host_path
from overweave.core.errors import Refused, raise_refusals

from .facts import DataState, States
from .model import Bundle, Storage

LEAVE_HINT = "--leave-data goes on without the data, and keeps it where it is"


class Move(NamedTuple):
    key: str
    source: str
    target: str


@dataclass
class DataPlan:
    """What happens to the data. The lists after ``moves`` have pairs of a host and a key.

    - ``left``: the copies that stop being valid.
    - ``superseded``: the copies of an unfinished move whose source is still valid.
    - ``cleared``: the copies that are not valid, and that a service would find.
    - ``used``: the copies that services go on with, or begin.
    """

    storage: dict[str, Storage]
    moves: list[Move] = field(default_factory=list)
    left: list[tuple[str, str]] = field(default_factory=list)
    superseded: list[tuple[str, str]] = field(default_factory=list)
    cleared: list[tuple[str, str]] = field(default_factory=list)
    used: list[tuple[str, str]] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def describe_data(key: str) -> str:
    kind, _, name = key.partition(":")
    if kind == "anonymous":
        return f"the anonymous volume at {name.partition(':')[2]}"
    return (
        f"the volume {name}"
        if kind == "volume"
        else name
        if name.startswith(("/", "~", "../"))
        else f"./{name}"
    )


def find_holders(states: States, key: str, services: Sequence[str], *, or_empty: bool = False) -> list[str]:
    """Return the hosts with a valid copy of some data."""
    found = {host: state.data.get(key, DataState()) for host, state in states.items()}
    marks = {
        host: states[host].record["data"].get(key)
        for host, data in found.items()
        if data.has_data or (or_empty and data.exists)
    }
    in_use = [
        host
        for host, mark in marks.items()
        if mark == OWN or (not mark and states[host].list_containers(*services))
    ]
    unused = [host for host, mark in marks.items() if not mark and not is_host_path(key)]
    return in_use or [host for host, mark in marks.items() if mark == ARRIVED] or unused


def plan_data(
    bundle: Bundle, states: States, places: Mapping[str, Sequence[str]], *, moves: bool, leaves: bool
) -> DataPlan:
    """Plan the moves that the placement needs. Raises `Refused` if data would stay behind without
    ``leaves``."""
    plan = DataPlan(dict(bundle.storage) | _find_anonymous_volumes(bundle, states))
    refusals = [
        Refused(
            f"service {service} runs with {source} at {target}, and your files mount something else there",
            host=host,
            hint=f"use the files and variables that it was started with; {LEAVE_HINT}",
        )
        for host, state in states.items()
        for service, source, target in (() if leaves else state.conflicts)
    ]
    for key, storage in plan.storage.items():
        services = storage.services
        wanted = [host for host in states if any(host in places[name] for name in services)]
        holders = find_holders(states, key, services)
        # A folder that is empty now may get data before its service stops.
        sources = holders or (
            find_holders(states, key, services, or_empty=True) if moves and storage.is_writable else []
        )
        leaving, lacking = (
            [host for host in sources if host not in wanted],
            [host for host in wanted if host not in sources],
        )
        obstacle = _find_obstacle(states, key, services, leaving, lacking) if leaving else ""
        subject = f"{describe_data(key)} of {', '.join(services)}"
        if is_moved := bool(leaving and moves and not obstacle):
            plan.moves.append(Move(key, leaving[0], lacking[0]))
        elif leaving and holders and not leaves:
            hint = (
                f"it can't move, because {obstacle}"
                if obstacle
                else "--move-data stops the service and copies it"
            )
            refusals.append(
                Refused(f"{subject} would stay behind on {', '.join(leaving)}", hint=f"{hint}; {LEAVE_HINT}")
            )
        elif holders and (new := [host for host in lacking if not states[host].list_containers(*services)]):
            plan.notes.append(
                f"{subject} has data on {', '.join(holders)}, which {', '.join(new)} does not get"
            )
        plan.left += ((host, key) for host in leaving)
        for host, state in states.items():
            mark, is_target = state.record["data"].get(key), is_moved and host in lacking
            if mark == ARRIVED and sources and host not in sources:
                plan.superseded.append((host, key))
                mark = PARTIAL
            has_data = state.data.get(key, DataState()).has_data
            if host in wanted and not is_target and mark == PARTIAL and has_data and not (leaves or leaving):
                refusals.append(Refused(f"{subject} may be an unfinished copy", host=host, hint=LEAVE_HINT))
            if (
                host in wanted
                and not is_target
                and (mark == PARTIAL or (mark == LEFT and not is_host_path(key)))
            ):
                plan.cleared.append((host, key))
            # An anonymous volume that has not moved is Compose's affair.
            if host in wanted and (key in bundle.storage or is_target or mark in (OWN, ARRIVED)):
                plan.used.append((host, key))
    raise_refusals(refusals)
    return plan


def _find_anonymous_volumes(bundle: Bundle, states: States) -> dict[str, Storage]:
    found = {}
    for key in sorted(
        {key for state in states.values() for key in state.data if key.startswith("anonymous:")}
    ):
        _, name, target = key.split(":", 2)
        if (service := bundle.services.get(name)) and not (
            target in service.mounts and service.mounts[target].key
        ):
            found[key] = Storage((name,))
    return found


def _find_obstacle(
    states: States, key: str, services: Sequence[str], leaving: list[str], lacking: list[str]
) -> str:
    """Return why data can't move from the hosts that its services leave to those that lack it."""
    if leaving[1:] or len(lacking) != 1:
        return "data moves from one host to one that has no copy"
    target = states[lacking[0]]
    mark, found = target.record["data"].get(key), target.data.get(key, DataState())
    if target.runs(*services):
        return f"the service runs on {lacking[0]} already"
    if found.has_data and mark not in (PARTIAL, ARRIVED) and (mark != LEFT or is_host_path(key)):
        return f"{lacking[0]} has other data in its place, which you would have to remove"
    return states[leaving[0]].data[key].obstacle or found.obstacle
