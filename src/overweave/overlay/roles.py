"""How many hosts run a control plane, and which ones. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from overweave.core.errors import UsageError
from overweave.core.model import Fleet, Host

MANY_HOSTS = 10
"""A fleet of this size gets five servers, and two of them may fail at once."""


def default_servers(hosts: int) -> int:
    """How many servers a fleet of this size gets. Two would be worse than one, because both would have to
    run."""
    if hosts < 3:
        return 1
    return 3 if hosts < MANY_HOSTS else 5


def spread(hosts: Sequence[Host], chosen: Collection[str], count: int) -> list[str]:
    """``count`` more hosts in their order, each from the zone with the fewest so far."""
    added: list[str] = []
    zones = Counter(host.zone or host.name for host in hosts if host.name in chosen)
    left = [host for host in hosts if host.name not in chosen]
    while left and len(added) < count:
        best = min(left, key=lambda host: zones[host.zone or host.name])
        left.remove(best)
        added.append(best.name)
        zones[best.zone or best.name] += 1
    return added


def check_host(fleet: Fleet, host: str) -> None:
    if host not in fleet.names:
        given = ", ".join(fleet.names)
        raise UsageError(f"{host} is not one of the hosts given", hint=f"the hosts given are {given}")
