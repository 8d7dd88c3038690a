"""The part of the rule for projects that looks at a whole set, or at all replicas of a service. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .compose_insides import name_first_replica
from .host_health import REDUNDANCY, Ailment, is_served_on
from .members import find_set, list_members

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Mapping, Sequence

    from .placement import Placement


def list_redundant_groups(placement: Placement) -> list[list[str]]:
    """Return the services of each set, and each other service that is placed on several hosts."""
    if placement["is_down"]:
        return []
    sets = placement["members"]
    replicated = [[name] for name in placement["services"] if not find_set(sets, name)]
    servers = ([name for name in group if name not in placement["jobs"]] for group in (*sets, *replicated))
    return [group for group in servers if len(list_members(placement, group)) > 1]


def list_group_hosts(placement: Placement, services: Sequence[str]) -> list[str]:
    return [*dict.fromkeys(host for _, host in list_members(placement, services))]


def _name_group(project: str, services: Sequence[str]) -> str:
    return f"{'the set' if services[1:] else 'service'} {', '.join(services)} of project {project}"


def judge_redundancy(
    project: str,
    placement: Placement,
    services: Sequence[str],
    serving: Mapping[str, Container[str]],
    cut_off: Container[str] = (),
) -> Ailment | None:
    """Return a warning if one of `list_redundant_groups` has lost a member or a replica. ``serving`` has the
    `HostHealth.serving` of all its hosts that answer. What runs on the hosts that are ``cut_off`` from the
    others is lost to those."""
    members = list_members(placement, services)
    reached = {host: own for host, own in serving.items() if host not in cut_off}
    left = [(name, host) for name, host in members if is_served_on(reached.get(host, ()), project, name)]
    lost = [member for member in members if member not in left]
    # If all have failed on hosts that answer, each has its own error.
    if not lost or (not left and all(host in serving for _, host in lost)):
        return None
    is_set = bool(find_set(placement["members"], services[0]))
    count = f"{len(left)} of its {len(members)} {'members' if is_set else 'replicas'}"
    absences = {
        host: " (cut off)" if host in serving else " (no answer)" for _, host in lost if host not in reached
    }
    names = ", ".join(f"{name} on {host}{absences.get(host, '')}" for name, host in lost)
    problem = (
        f"{_name_group(project, services)} has lost {names}: {count} serve{'s' * (len(left) == 1)}; "
        + _describe_next_loss([host for _, host in left], len(members), is_set=is_set)
    )
    return Ailment(REDUNDANCY, False, project, "", problem, name_first_replica(project, services[0]))


def _describe_next_loss(hosts: Sequence[str], total: int, *, is_set: bool) -> str:
    """Return what the loss of one more host would mean, given the host of each that serves. Nobody tells us
    whether a set needs a majority."""
    if not hosts:
        return "it is down"
    worst = max(hosts, key=hosts.count)
    rest = len(hosts) - hosts.count(worst)
    if is_set and total > 2 and 2 * len(hosts) <= total:
        return "that is no majority" + ("" if rest else f", and the loss of {worst} would leave none")
    if not rest:
        return f"it is no longer redundant, and the loss of {worst} would leave none"
    if is_set and 2 * rest <= total:
        return "it is no longer redundant if it needs a majority, which the next loss would end"
    return f"the loss of another host would leave {rest}"


def find_crowded_hosts(
    services: Sequence[str], placed: Mapping[str, Sequence[str]], fleet: Collection[str]
) -> dict[str, list[str]]:
    """Return the hosts that have several services of a set, with these; none unless a host of the ``fleet``
    has no member."""
    by_host: dict[str, list[str]] = {}
    for name in services:
        for host in placed.get(name, ()):
            by_host.setdefault(host, []).append(name)
    if by_host.keys() >= {*fleet}:
        return {}
    return {host: names for host, names in by_host.items() if len(names) > 1}


def describe_crowding(project: str, host: str, services: Sequence[str]) -> str:
    return f"{', '.join(services)} of project {project} are members of one set, and share {host}"
