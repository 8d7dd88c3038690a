"""Says what becomes of the services of hosts that a run skips. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from overweave.agent.model.placement import OWN, Placement, keeps_data
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States

Hosts = Mapping[str, Sequence[str]]
"""Hosts by service."""


def _find_wanted_hosts(bundle: Bundle, last: Placement, wishes: Hosts) -> Hosts:
    """Return where the services belong, unless they are new. Tied ones follow the one that the user
    places."""
    wanted: dict[str, Sequence[str]] = {}
    for group in bundle.summary.groups:
        known = (
            hosts[name] for hosts in (wishes, last["services"]) for name in group.services if name in hosts
        )
        if found := next(known, None):
            wanted |= {name: found for name in group.services if name in bundle.services}
    return wanted


def list_stale_places(last: Placement, places: Hosts, away: Collection[str]) -> list[str]:
    """Return the services whose ``places`` have a skipped host that they have left, as after a fail-over."""
    return [
        name
        for name, hosts in places.items()
        if name in last["services"] and any(h in away and h not in last["services"][name] for h in hosts)
    ]


def list_absent_services(bundle: Bundle, last: Placement, wishes: Hosts, away: Collection[str]) -> list[str]:
    """Return the services all of whose hosts are ``away``."""
    return [name for name, hosts in _find_wanted_hosts(bundle, last, wishes).items() if {*hosts} <= {*away}]


def find_kept_hosts(bundle: Bundle, last: Placement, wishes: Hosts, away: Collection[str]) -> Hosts:
    """Return the skipped hosts on which each service stays placed."""
    return {
        name: [host for host in hosts if host in away and host in last["services"].get(name, ())]
        for name, hosts in _find_wanted_hosts(bundle, last, wishes).items()
    }


def find_hosts_behind(
    last: Placement, placed: Hosts, updated: Hosts, away: Collection[str]
) -> dict[str, list[str]]:
    """Return the hosts of each service that have missed a run, and that this one has not ``updated``."""
    behind = {
        name: sorted({*last["behind"].get(name, ()), *away}.intersection(hosts) - {*updated.get(name, ())})
        for name, hosts in placed.items()
    }
    return {name: hosts for name, hosts in behind.items() if hosts}


def find_abandoned_hosts(
    last: Placement, placed: Hosts, updated: Collection[str], states: States
) -> dict[str, list[str]]:
    """Return the hosts that each service has left while they were away, until they are seen without its
    containers, and likewise those on which it is held. An ``updated`` service also leaves the source of its
    unfinished move."""
    abandoned = {}
    for name in sorted({*last["services"], *last["abandoned"]}):
        cleared = {host for host, state in states.items() if not state.list_containers(name)}
        earlier = {*last["abandoned"].get(name, ())} - cleared
        sources = _list_sources(last, name, states) if name in updated else ()
        missing = {*last["services"].get(name, ()), *sources} - states.keys()
        stopped = earlier if name in last["held"] else earlier - states.keys()
        if hosts := stopped | ((earlier | missing) - {*placed.get(name, ())}):
            abandoned[name] = sorted(hosts)
    return abandoned


def _list_sources(last: Placement, service: str, states: States) -> Iterator[str]:
    """Yield the hosts from which a service's data is on its way. They start it again by themselves, unless it
    has started on a target."""
    for key, place in last["data"].items():
        marks = (states[host].record["data"].get(key) for host in place["next"] if host in states)
        if place["next"] and OWN not in marks and any(name == service for name, _ in place["mounts"]):
            yield from place["hosts"]


def _find_harmful_copies(placement: Placement) -> Hosts:
    """Return the abandoned hosts of the services with data, and of those that must never run twice."""
    return {
        name: hosts
        for name, hosts in placement["abandoned"].items()
        if keeps_data(placement, name) or name in placement["exclusive"]
    }


def list_lost_hosts(placement: Placement) -> set[str]:
    """Return the hosts that must be shut out, because they may still run an old copy that does harm."""
    return {host for hosts in _find_harmful_copies(placement).values() for host in hosts}


def describe_abandonment(last: Placement, placement: Placement, away: Collection[str]) -> Iterator[str]:
    """Yield a note on each harmful copy that this run leaves on a host which may still run it."""
    for name, hosts in _find_harmful_copies(placement).items():
        for host in (host for host in hosts if host not in last["abandoned"].get(name, ())):
            if host in away:
                yield f"{host} is removed from the networks as dead, because it has the old {name}"
            else:
                yield (
                    f"if {host} returns, clients reach its old {name}, too: name it, and add "
                    "--skip-unreachable"
                )
