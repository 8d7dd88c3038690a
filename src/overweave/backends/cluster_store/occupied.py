"""Containers on an overlay that only the store knows."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.errors import EngineError, Refused
from overweave.core.protocols import EngineReader
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import NONE_HERE
from overweave.remote.facts.parsing import reading_answer, text
from overweave.remote.steps import Plan, RemoveNetwork, some

OURS = ("overweave-anchor-", "overweave-probe-")


def unreached(facts: FleetFacts, plan: Plan, ask: Callable[[str], EngineReader]) -> list[Refused]:
    """As `in_use`, for containers that only the cluster store knows: an engine that died did not remove its
    records. ``ask`` gives the engine of a host."""
    name = facts.fleet.network.name
    removed_by = next((s.host for s in plan.steps if isinstance(s, RemoveNetwork) and s.name == name), "")
    if not removed_by:
        return []
    try:
        network = ask(removed_by).network(name)
        with reading_answer(
            f"what the engine says of network {name} makes no sense", "`docker network inspect`"
        ):
            containers = network["Containers"].items()
            elsewhere = {text(one["Name"]) for key, one in containers if key.startswith(NONE_HERE)}
    except EngineError:
        return []
    here = {
        c.name
        for host in facts.hosts.values()
        if isinstance(host.engine, Engine)
        for c in host.engine.containers
    }
    left = sorted(container for container in elsewhere - here if not container.startswith(OURS))
    if not left:
        return []
    return [
        Refused(
            f"containers on the overlay are on none of these hosts: {some(left)}",
            hint="name all hosts of the overlay; `fab remove-host NAME --dead` takes out one that is gone "
            "for good, `fab repair` removes what a crash has left",
        )
    ]
