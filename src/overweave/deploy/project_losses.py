"""Says what the projects lose by a task that takes a host or the network away. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import quote

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.placement import ROOT, Placement
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.remote.facts.fleet import FleetFacts


def list_services(placement: Placement, host: str) -> list[str]:
    return [name for name, hosts in placement["services"].items() if host in hosts]


def list_data(placement: Placement, host: str) -> list[str]:
    """Return the volumes and paths to which services write, and of which a host has a valid copy."""
    written = ((key, place) for key, place in placement["data"].items() if place["mounts"])
    return [key.partition(":")[2] for key, place in written if host in place["hosts"]]


def list_abandoned_hosts(facts: FleetFacts) -> set[str]:
    """Return the hosts from which a service with data has failed over, and that may still have it."""
    return {
        host for found in facts.placements.values() for hosts in found["abandoned"].values() for host in hosts
    }


def has_services(facts: FleetFacts, names: Collection[str]) -> bool:
    """Return whether a host with one of these names has services of some project, or their old copies.
    The source of an unfinished move has only their data, and starts them again by itself."""
    placed = {
        host for found in facts.placements.values() for hosts in found["services"].values() for host in hosts
    }
    has_data = any(list_data(found, name) for found in facts.placements.values() for name in names)
    return has_data or not (placed | list_abandoned_hosts(facts)).isdisjoint(names)


def _list_running_projects(facts: FleetFacts) -> list[str]:
    return [name for name, placement in facts.placements.items() if not placement["is_down"]]


def require_empty_host(facts: FleetFacts, host: str) -> None:
    """Raise `Refused` if a project runs services on a host, or if that can't be told."""
    for name in facts.hosts[host].projects.unreadable:
        raise Refused(
            f"its record of the project {to_safe_line(name)} can't be read",
            host=host,
            hint="use the Overweave that has written it; --disconnect goes on without it",
        )
    running = _list_running_projects(facts)
    if names := [f"{name}/{s}" for name in running for s in list_services(facts.placements[name], host)]:
        raise Refused(
            f"these services are placed here: {to_safe_line(join_first_items(names, 10), 500)}",
            host=host,
            hint=f"`overweave drain {quote(host)} --move-data --move-published` moves them to the other "
            "hosts, where a published port has another address",
        )


def describe_departure(facts: FleetFacts, host: str, *, is_dead: bool) -> Iterator[str]:
    """Yield a sentence on each project that leaves data behind on a host, or that loses services there."""
    for name, placement in facts.placements.items():
        data, services = list_data(placement, host), list_services(placement, host)
        if data and is_dead:
            yield f"The data of {name} was on {host}: {join_first_items(data, 5)}. Restore it from a backup."
        elif data:
            yield (
                f"The data of {name} stays on {host}, and no other host has it: {join_first_items(data, 5)}."
            )
        elif not is_dead and (record := facts.hosts[host].projects.records.get(name)) and record["data"]:
            yield f"Outdated copies of the data of {name} stay on {host}."
        if services and is_dead and not placement["is_down"]:
            yield (
                f"{name} lacks its {join_first_items(services, 5)} of {host} until `overweave up` "
                "places them."
            )


def advise_teardown(facts: FleetFacts) -> Iterator[str]:
    """Yield the way to remove the containers of each project that still has some."""
    present = {c.labels.get(PROJECT_LABEL) for host in facts.hosts.values() for c in host.containers}
    for name in (name for name in _list_running_projects(facts) if name in present):
        yield (
            f"`overweave down -p {quote(name)}` removes the containers of {name} on all hosts, and "
            "keeps its data"
        )


def describe_leftovers(facts: FleetFacts) -> Iterator[str]:
    """Yield a sentence on each project that outlasts the network."""
    for name in facts.placements:
        yield (
            f"the data of {name} stays, and so do its files and secrets in {ROOT}: "
            f"`overweave down -p {quote(name)} --files` removes those, and keeps the data"
        )


def describe_interruption(facts: FleetFacts) -> Iterator[str]:
    """Yield a sentence on the projects whose services can't reach each other while the hosts move in turn."""
    spread = [
        name
        for name in _list_running_projects(facts)
        if len({host for hosts in facts.placements[name]["services"].values() for host in hosts}) > 1
    ]
    if spread:
        yield (
            f"Until all hosts have moved, the services of {join_first_items(spread, 5)} can't all "
            "reach each other."
        )
