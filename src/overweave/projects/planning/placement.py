"""Chooses the hosts of each service. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from shlex import quote
from typing import NamedTuple

from overweave.core.errors import Refused, UsageError
from overweave.core.grouping import group_by_key
from overweave.core.model import Fleet
from overweave.core.wording import join_first_items, split_comma_list
from overweave.inventory.hosts_option import parse_host
from overweave.projects.data.choices import Choices
from overweave.projects.data.memory import find_unused_copies, recall_places
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States, find_placement

Wishes = Mapping[str, Sequence[str]]
"""The hosts that the user names, by service."""


class Place(NamedTuple):
    hosts: tuple[str, ...]
    why: str


def find_service(option: str, word: str, bundles: Sequence[Bundle]) -> tuple[str, str]:
    """Return the project and the service for SERVICE or PROJECT/SERVICE. Raises `UsageError`."""
    project, _, service = word.rpartition("/")
    owners = [b.name for b in bundles if service in b.services and project in ("", b.name)]
    if len(owners) != 1:
        known = [
            f"{b.name}/{name}" if bundles[1:] else name
            for b in bundles
            for name in (*b.services, *b.unselected)
        ]
        problem = "several projects have" if owners else "there is no active service"
        raise UsageError(f"{option}: {problem} {word!r}", hint=f"take one of {join_first_items(known, 30)}")
    return owners[0], service


def parse_socket_users(options: Sequence[str], bundles: Sequence[Bundle]) -> dict[str, list[str]]:
    """Return the services of --fleet-socket by project. Raises `UsageError`."""
    if list(options) == ["none"]:
        return {bundle.name: [] for bundle in bundles}
    return group_by_key(find_service("--fleet-socket", word, bundles) for word in split_comma_list(*options))


def parse_places(options: Sequence[str], bundles: Sequence[Bundle], fleet: Fleet) -> dict[str, Wishes]:
    """Return the values of --place by project. Raises `UsageError`."""
    wishes: dict[str, dict[str, list[str]]] = {bundle.name: {} for bundle in bundles}
    names = {host.access.address: host.name for host in fleet.hosts} | {name: name for name in fleet.names}
    for option in options:
        target, _, listed = option.partition("=")
        project, service = find_service("--place", target, bundles)
        if not (hosts := split_comma_list(listed)):
            raise UsageError(f"--place {option!r} names no host", hint="as in --place api=web1,web2")
        for host in hosts:
            if not (name := names.get(host) or names.get(parse_host(host).name)):
                raise UsageError(
                    f"--place: {host!r} is no host",
                    hint=f"take one of {join_first_items(fleet.names, 30)}; "
                    "to add a host, also name it in `-H` or in the inventory",
                )
            wishes[project].setdefault(service, []).append(name)
    return dict(wishes)


def drop_drained(
    bundle: Bundle, states: States, wishes: Wishes, drained: Collection[str], typed: Collection[str]
) -> Wishes:
    """Leave out the inventory's wishes that would bring a service back to a drained host. Raises `Refused`
    for one that the user has ``typed``, or that is for a new service."""
    recorded, kept = find_placement(states)["services"], dict[str, Sequence[str]]()
    for name, hosts in wishes.items():
        barred = [host for host in hosts if host in drained and host not in recorded.get(name, ())]
        if barred and name in bundle.services and (name in typed or name not in recorded):
            raise Refused(
                f"service {name} can't be placed on {barred[0]}, which is drained",
                hint=f"take another host; `overweave drain {quote(barred[0])} --undo` ends the drain",
            )
        kept |= {} if barred else {name: hosts}
    return kept


def place_services(
    bundle: Bundle,
    states: States,
    wishes: Wishes,
    choices: Choices,
    drained: Collection[str] = (),
    away: Collection[str] = (),
) -> dict[str, Place]:
    """Return each service's hosts, in the order in which the services start, without those that are ``away``.
    Raises `Refused`."""
    recorded, remembered = find_placement(states)["services"], recall_places(states, bundle.storage)
    for name in sorted(wishes.keys() - {*bundle.services, *bundle.inactive}):
        raise UsageError(
            f"`place:` names {name}, which is no service of {bundle.name}", hint="correct the inventory"
        )
    places: dict[str, Place] = {}
    for name in bundle.services:
        given_up = name in wishes and choices.gives_up_host(name)
        if absent := [
            host
            for host in (*wishes.get(name, ()), *(() if given_up else recorded.get(name, ())))
            if host not in states and host not in away
        ]:
            word = choices.qualify(name)
            raise Refused(
                f"service {name} is placed on {absent[0]}, which is not among these hosts",
                hint=f"name all hosts, and add `--skip-unreachable` if that one is down. If it is gone "
                f"for good: `--place {word}=HOST` with "
                f"`--start-empty {word}`, or with `--use-data {word}` once you have restored its data there",
            )
        keys = [key for key, storage in bundle.storage.items() if name in storage.services]
        reasons = {
            "you placed it there": wishes.get(name, ()),
            "it was placed there before": recorded.get(name, ()),
            "it runs there": [host for host, state in states.items() if state.runs(name)],
            "its containers are there": [
                host for host, state in states.items() if state.list_containers(name)
            ],
            "its data is there": [
                host
                for key in keys
                if bundle.storage[key].services == (name,) or not recorded
                for host in remembered[key]["hosts"] or find_unused_copies(states, key)
                if host in states and states[host].get_data(key).has_data
            ],
        }
        if why := next((why for why, hosts in reasons.items() if states.keys() & hosts), ""):
            places[name] = Place(tuple(host for host in states if host in reasons[why]), why)
    for group in bundle.summary.groups:
        for name in (name for name in group.services if name in bundle.unselected and name in recorded):
            places[name] = Place(tuple(host for host in states if host in recorded[name]), "")
        placed = sorted(
            (name for name in group.services if name in places), key=lambda name: name not in wishes
        )
        hosts = places[placed[0]].hosts if placed else (min(states, key=lambda host: host in drained),)
        if apart := [name for name in placed if places[name].hosts != hosts]:
            raise Refused(
                f"{placed[0]} and {apart[0]} need the same host: {'; '.join(group.reasons)}",
                hint="place them together: "
                + " ".join(f"--place {name}={','.join(hosts)}" for name in placed),
            )
        why = f"it is tied to {placed[0]}" if placed else "it is new, and that is the first host"
        places = dict.fromkeys(group.services, Place(hosts, why)) | places
    for name, service in bundle.services.items():
        if service.has_fixed_address and places[name].hosts[1:]:
            raise Refused(f"service {name} has a fixed address", hint="place it on one host")
    return {name: places[name] for wave in bundle.waves for name in wave}
