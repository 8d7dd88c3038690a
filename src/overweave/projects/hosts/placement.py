"""Chooses the hosts of each service. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from shlex import quote
from typing import NamedTuple

from overweave.core.compose import ServiceGroup
from overweave.core.errors import Refused, UsageError
from overweave.projects.data.choices import Choices
from overweave.projects.data.memory import Places, find_unused_copies, recall_places
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States, find_placement

PLACED = "you placed it there"
NEW = "it is new, and that is the first host"
TIED = "it is tied to"
Wishes = Mapping[str, Sequence[str]]
"""The hosts that the user names, by service."""


class Place(NamedTuple):
    hosts: tuple[str, ...]
    why: str


def drop_drained(
    bundle: Bundle, states: States, wishes: Wishes, typed: Collection[str], drained: Collection[str]
) -> Wishes:
    """Leave out the wishes that would bring a service back to a drained host. Raises `Refused` for one that
    the user has ``typed``, or that is for a new service."""
    recorded, kept = find_placement(states)["services"], dict[str, Sequence[str]]()
    for name, hosts in wishes.items():
        added = (host for host in hosts if host not in recorded.get(name, ()))
        barred = [host for host in added if host in drained and not _has_remained(states, name, host)]
        if not barred:
            kept[name] = hosts
        elif name in bundle.services and (name in typed or name not in recorded):
            raise Refused(
                f"service {name} can't be placed on {barred[0]}, which is drained",
                hint=f"take another host; `overweave drain {quote(barred[0])} --undo` ends the drain",
            )
    return kept


def require_undrained(
    states: States, hosts: Mapping[str, Sequence[str]], choices: Choices, drained: Collection[str]
) -> None:
    """Raise `Refused` if a project that is down would start on a drained host. The drain has not moved it."""
    usable = [host for host in states if host not in drained]
    for host in drained if find_placement(states)["is_down"] else ():
        if names := [name for name, own in hosts.items() if host in own]:
            ways = [f"`overweave drain {quote(host)} --undo` ends the drain"]
            if usable:
                others = {n: [h for h in hosts[n] if h not in drained] or usable[:1] for n in names}
                options = " ".join(f"--place {choices.qualify(n)}={','.join(others[n])}" for n in names)
                ways.insert(0, f"`{options}` takes another host")
            raise Refused(
                f"{', '.join(names)} would start on {host}, which is drained", hint="\n  -> ".join(ways)
            )


def _has_remained(states: States, service: str, host: str) -> bool:
    """Return whether a host still has the valid copy of a service's data, as after an interrupted drain."""
    return any(
        host in place["hosts"] and any(name == service for name, _ in place["mounts"])
        for place in recall_places(states, {}).values()
    )


def place_services(
    bundle: Bundle,
    states: States,
    wishes: Wishes,
    choices: Choices,
    drained: Collection[str] = (),
    away: Collection[str] = (),
    former: Wishes | None = None,
) -> dict[str, Place]:
    """Return each service's hosts, in the order in which the services start, without those that are ``away``.
    A service that has no other reason returns to its ``former`` hosts. Raises `Refused`."""
    if unknown := sorted(wishes.keys() - {*bundle.services, *bundle.inactive}):
        raise UsageError(
            f"`place:` names {unknown[0]}, which is no service of {bundle.name}", hint="correct the inventory"
        )
    recorded, remembered = find_placement(states)["services"], recall_places(states, bundle.storage)
    settled = {*recorded, *wishes} if recorded else set()
    places: dict[str, Place] = {}
    for name in bundle.services:
        may_leave = name in wishes and choices.gives_up_host(name)
        needed = [*wishes.get(name, ()), *([] if may_leave else recorded.get(name, ()))]
        _require_named_hosts(name, needed, [*states, *away], choices)
        claims = {
            PLACED: wishes.get(name, ()),
            "it was placed there before": recorded.get(name, ()),
            "it runs there": [host for host, state in states.items() if state.runs(name)],
            "its containers are there": [h for h, state in states.items() if state.list_containers(name)],
            "its data is there": _list_data_hosts(bundle, states, remembered, name, settled),
        }
        if why := next((why for why, hosts in claims.items() if states.keys() & hosts), ""):
            places[name] = Place(tuple(host for host in states if host in claims[why]), why)
    for name in recorded.keys() & bundle.unselected:
        places[name] = Place(tuple(host for host in states if host in recorded[name]), "")
    usable = [host for host in states if host not in drained] or list(states)
    for group in bundle.summary.groups:
        earlier = tuple(host for host in usable if host in (former or {}).get(group.services[0], ()))
        default = Place(earlier, "it ran there") if earlier else Place((usable[0],), NEW)
        defaults = dict.fromkeys(group.services, default)
        # The run may leave out the service that the user has placed.
        for name in (name for name in group.services if states.keys() & wishes.get(name, ())):
            hosts = tuple(host for host in states if host in wishes[name])
            defaults = {other: Place(hosts, describe_tie(group, other, name)) for other in group.services}
        is_placed = places.keys() & group.services
        places |= _place_group(bundle, group, places, wishes, choices) if is_placed else defaults
    for name, service in bundle.services.items():
        if service.has_fixed_address and places[name].hosts[1:]:
            raise Refused(f"service {name} has a fixed address", hint="place it on one host")
    return {name: places[name] for wave in bundle.waves for name in wave}


def explain_choices(places: Mapping[str, Place], typed: Collection[str], why: str) -> dict[str, Place]:
    """Give this reason for the hosts that a task has wished for, unless the user has ``typed`` them."""
    return {
        name: place._replace(why=why) if place.why == PLACED and name not in typed else place
        for name, place in places.items()
    }


def place_one_off(
    bundle: Bundle, states: States, places: Mapping[str, Place], service: str, on: str
) -> dict[str, Place]:
    """Return the one host of a service on which its one-off container runs. Raises `Refused` if that is not
    ``on``, unless the user has named none."""
    hosts, why = places[service]
    if on and on not in hosts:
        raise Refused(f"service {service} belongs on {', '.join(hosts)}: {why}", hint="leave --on out")
    keys = [key for key, storage in bundle.storage.items() if service in storage.services]
    having = (host for host in hosts if any(states[host].get_data(key).has_data for key in keys))
    return {service: Place((on or next(having, hosts[0]),), why)}


def _require_named_hosts(
    service: str, needed: Sequence[str], named: Collection[str], choices: Choices
) -> None:
    if absent := [host for host in needed if host not in named]:
        word = choices.qualify(service)
        raise Refused(
            f"service {service} is placed on {absent[0]}, which is not among these hosts",
            hint=f"name all hosts, and add `--skip-unreachable` if that one is down. If it is gone for good: "
            f"`--place {word}=HOST` with `--use-data {word}` once you have restored its data there (an old "
            f"copy lacks all since the time that `overweave data` gives), or with `--start-empty {word}`, "
            "without any of its data",
        )


def _list_data_hosts(
    bundle: Bundle, states: States, remembered: Places, service: str, placed: Collection[str]
) -> list[str]:
    """Return the hosts that have a service's data. What it shares with a ``placed`` one does not count."""
    return [
        host
        for key, storage in bundle.storage.items()
        if service in storage.services and {*storage.services}.intersection(placed) <= {service}
        for host in remembered[key]["hosts"] or find_unused_copies(states, key)
        if host in states and states[host].get_data(key).has_data
    ]


def describe_tie(group: ServiceGroup, service: str, leader: str) -> str:
    """Say that a service follows another of its group, and what ties it."""

    def names(reason: str, name: str) -> bool:
        return name in re.split(r",? ", reason)

    own = [reason for reason in group.reasons if names(reason, service)]
    causes = [reason for reason in own if names(reason, leader)] or own
    return f"{TIED} {leader}: {causes[0]}" if causes else f"{TIED} {leader}"


def _place_group(
    bundle: Bundle, group: ServiceGroup, places: Mapping[str, Place], wishes: Wishes, choices: Choices
) -> dict[str, Place]:
    """Return the places of the tied services that have none yet. Raises `Refused` if the others are apart."""
    placed = sorted((name for name in group.services if name in places), key=lambda name: name not in wishes)
    leader, hosts = placed[0], places[placed[0]].hosts
    if apart := [name for name in placed if places[name].hosts != hosts]:
        options = " ".join(f"--place {choices.qualify(name)}={','.join(hosts)}" for name in placed)
        with_ports = [name for name in apart if name in bundle.services and bundle.services[name].ports]
        moved_ports = f", which moves the published ports of {', '.join(with_ports)}" if with_ports else ""
        raise Refused(
            f"{leader} and {apart[0]} need the same host: {'; '.join(group.reasons)}",
            hint=f"`{options}` places them together{moved_ports}",
        )
    unplaced = (name for name in group.services if name not in places)
    return {name: Place(hosts, describe_tie(group, name, leader)) for name in unplaced}
