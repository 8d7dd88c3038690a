"""Says what the user may not expect of a placement. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.redundancy import describe_crowding, find_crowded_hosts
from overweave.projects.hosts.doubling import describe_doubling
from overweave.projects.hosts.host_calls import describe_lost_calls
from overweave.projects.hosts.placement import NEW, TIED
from overweave.projects.hosts.replicas import describe_extra_replicas
from overweave.projects.hosts.spreading import spread_services
from overweave.projects.survey.facts import find_placement

from .decisions import Decisions


class EmptyHosts(NamedTuple):
    """The ``hosts`` that get no service of a project, and those of them that `--spread` ``would_use``."""

    hosts: Sequence[str] = ()
    would_use: Sequence[str] = ()


def describe_placement(decided: Decisions) -> Iterator[str]:
    """Yield the warnings for the plan."""
    yield from map(describe_doubling, decided.doublings)
    yield from describe_extra_replicas(decided.bundle, _list_all_hosts(decided))
    yield from _describe_tied_ports(decided)
    yield from describe_lost_calls(decided.bundle, decided.states, decided.hosts)
    yield from _describe_departing_readers(decided)
    yield from _describe_crowded_hosts(decided)


def _list_all_hosts(decided: Decisions) -> dict[str, list[str]]:
    return {name: [*hosts, *decided.kept.get(name, ())] for name, hosts in decided.hosts.items()}


def _list_usable_hosts(decided: Decisions) -> list[str]:
    return [host for host, state in decided.states.items() if not state.is_drained]


def _describe_tied_ports(decided: Decisions) -> Iterator[str]:
    """Yield a note for each new service with a port that a tie keeps from being on the first host alone."""
    states, first = decided.states, tuple(_list_usable_hosts(decided)[:1])
    recorded = find_placement(states)["services"]
    for name, place in decided.places.items():
        ports = decided.bundle.services[name].ports
        is_new = name not in recorded and not any(state.list_containers(name) for state in states.values())
        if ports and is_new and place.why.startswith(TIED) and place.hosts != first:
            numbers = ", ".join(dict.fromkeys(str(found.first) for found in ports))
            yield f"{name} publishes port {numbers} on {', '.join(place.hosts)}, because {place.why}"


def _describe_departing_readers(decided: Decisions) -> Iterator[str]:
    """Yield a warning for each service that leaves a host on which it has read the data of others."""
    recorded = find_placement(decided.states)["services"]
    for name, hosts in _list_all_hosts(decided).items():
        for host in recorded.get(name, ()):
            if host in decided.states and host not in hosts and (top := _find_view(decided, name, host)):
                yield f"{name} mounts {top}, and no longer sees the data that stays on {host}"


def _find_view(decided: Decisions, service: str, host: str) -> str:
    """Return a service's mount of all of Docker's volumes, or of a folder around other data of its project
    that stays on a host; "" if it has none."""
    staying = [
        decided.states[host].get_data(key).path
        for key, place in decided.data.places.items()
        if host in (place["next"] or place["hosts"]) and all(name != service for name, _ in place["mounts"])
    ]
    paths = (mount.path for mount in decided.bundle.services[service].mounts.values())
    for top in (path for path in paths if path.startswith("/")):
        if top.endswith("/docker/volumes") or any(
            is_within(path, top.rstrip("/")) for path in staying if path
        ):
            return top
    return ""


def _describe_crowded_hosts(decided: Decisions) -> Iterator[str]:
    placed = {**find_placement(decided.states)["services"], **_list_all_hosts(decided)}
    for services in decided.members:
        for host, names in find_crowded_hosts(services, placed, _list_usable_hosts(decided)).items():
            are_new = any(name in decided.places and decided.places[name].why == NEW for name in names)
            advice = "; `--spread` places them apart" if are_new and not decided.intent.spreads else ""
            yield f"{describe_crowding(decided.bundle.name, host, names)}, so they fail together{advice}"


def find_empty_hosts(decided: Decisions) -> EmptyHosts:
    """Return the hosts that `up` leaves empty, if `--spread` would change that, or has been given."""
    bundle, states, intent = decided.bundle, decided.states, decided.intent
    placed = {**find_placement(states)["services"], **decided.hosts}
    usable = _list_usable_hosts(decided)
    empty = [host for host in usable if not any(host in hosts for hosts in placed.values())]
    if intent.target or not empty:
        return EmptyHosts()
    if intent.spreads:
        return EmptyHosts(empty)
    drained = states.keys() - {*usable}
    spread = spread_services(
        bundle, states, decided.places, intent.wishes, decided.members, drained, decided.kept_data
    )
    would_use = [host for host in empty if any(host in place.hosts for place in spread.places.values())]
    is_first_run = not any(state.has_record for state in states.values())
    return EmptyHosts(empty, would_use) if would_use or is_first_run else EmptyHosts()
