"""Says where the services are that an unfinished change has placed on other hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.grouping import group_by_key
from overweave.projects.survey.facts import States, find_placement

from .history import find_history, get_attempt


def find_former_hosts(states: States, *, has_started: bool) -> dict[str, list[str]]:
    """Return the former hosts of the services on their way to new ones, of those that may have started there
    or of the others. Services of which a former host does not answer are left out."""
    history, placed, found = find_history(states), find_placement(states)["services"], {}
    for name in history["running"].keys() & history["unfinished"]:
        former = get_attempt(history, name)["former"]
        added = {*placed.get(name, ())} - {*former}
        is_on_its_way = former and added and {*former} <= states.keys()
        if is_on_its_way and _may_have_started(states, name, added) == has_started:
            found[name] = former
    return found


def list_former_hosts(states: States) -> dict[str, list[str]]:
    """Return the hosts of each service before a change. One that is not placed yet has those of its
    containers."""
    pairs = dict.fromkeys((c.service, host) for host, state in states.items() for c in state.containers)
    return group_by_key(pairs) | find_placement(states)["services"]


def _may_have_started(states: States, service: str, hosts: Collection[str]) -> bool:
    return any(host not in states or service in states[host].record["started"] for host in hosts)


def list_present_hosts(states: States, service: str) -> list[str]:
    """Return the hosts whose containers are the service: those on which it is placed, or else those that an
    unfinished move has not taken it from yet. A source loses its containers before the target starts."""
    placement = find_placement(states)
    placed = placement["services"].get(service, [])
    having = [host for host, state in states.items() if state.list_containers(service)]
    former = get_attempt(find_history(states), service)["former"]
    remaining = [
        host
        for host in having
        if host in former
        and service in states[host].record["started"]
        and host not in placement["abandoned"].get(service, ())
    ]
    return remaining if remaining and not {*having} & {*placed} else placed
