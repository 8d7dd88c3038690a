"""How many hosts run a control plane, and which ones. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from overweave.core.errors import UsageError
from overweave.core.model import Fleet, Host

MIN_HOSTS_FOR_FIVE_SERVERS = 10
"""A fleet of this size gets five servers, and two of them may fail at once."""


def choose_server_count(host_count: int) -> int:
    """Return how many control-plane servers a fleet of this size gets.

    Two would be worse than one, because both would have to run.
    """
    if host_count < 3:
        return 1
    return 3 if host_count < MIN_HOSTS_FOR_FIVE_SERVERS else 5


def pick_hosts_across_zones(hosts: Sequence[Host], chosen: Collection[str], count: int) -> list[str]:
    """Pick ``count`` more hosts in their order, each from the zone with the fewest chosen so far."""
    added: list[str] = []
    zones = Counter(host.zone or host.name for host in hosts if host.name in chosen)
    candidates = [host for host in hosts if host.name not in chosen]
    while candidates and len(added) < count:
        best = min(candidates, key=lambda host: zones[host.zone or host.name])
        candidates.remove(best)
        added.append(best.name)
        zones[best.zone or best.name] += 1
    return added


def require_host_in_fleet(fleet: Fleet, host: str) -> None:
    if host not in fleet.names:
        given = ", ".join(fleet.names)
        raise UsageError(f"{host} is not one of the hosts given", hint=f"the hosts given are {given}")
