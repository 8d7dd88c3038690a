"""Which worker takes the place of a manager that leaves its swarm. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from overweave.overlay.roles import spread
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import Node
from overweave.remote.steps import ChangeRole, Plan

from .managers import running_engine


@dataclass(frozen=True)
class Succession:
    """The ``host`` that becomes a manager, and the id of its ``node``; "" for none. If one is needed and
    there is none, ``cost`` says what the swarm loses."""

    host: str = ""
    node: str = ""
    cost: str = ""


def succession(facts: FleetFacts, leaving: Node | None, name: str) -> Succession:
    """``name`` is the host of the node that is ``leaving``.

    An even number of managers tolerates no more failures than one fewer, so it needs no successor. That also
    keeps a run that was interrupted after the promotion from promoting a second worker.
    """
    if facts.swarm is None or leaving is None or not leaving.manager:
        return Succession()
    left = sum(bool(node.manager) for node in facts.swarm.nodes.values()) - 1
    wanted = facts.fleet.swarm.managers
    if left >= wanted if wanted else left % 2:
        return Succession()
    nodes = {other: node for other in facts.fleet.names if other != name and (node := facts.node(other))}
    managers = [other for other, node in nodes.items() if node.manager]
    workers = [
        other
        for other, node in nodes.items()
        if not node.manager and node.ready and running_engine(facts, other)
    ]
    # One whose promotion has begun comes first, then one that the inventory wants.
    preferred = [other for other in workers if nodes[other].role == "manager"]
    preferred += [other for other in workers if facts.fleet.host(other).manager]
    hosts = [host for host in facts.fleet.hosts if host.name in {*managers, *workers}]
    if chosen := preferred or spread(hosts, managers, 1):
        return Succession(chosen[0], nodes[chosen[0]].id)
    fatal = (left + 1) // 2
    return Succession(
        cost=f"no worker can take its place: with {left} manager{'s' * (left != 1)}, the swarm has no leader "
        f"as soon as {fatal} fail{'s' * (fatal == 1)}"
    )


def promoted(plan: Plan) -> list[str]:
    """The hosts that a plan makes managers."""
    return [step.name for step in plan.steps if isinstance(step, ChangeRole) and step.manager]
