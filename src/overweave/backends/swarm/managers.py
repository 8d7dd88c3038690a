"""A swarm's managers: choosing them, asking one, unlocking them, and replacing one that leaves. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay.roles import default_servers, spread
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import LOCKED, Node, SwarmFacts
from overweave.remote.steps import ChangeRole, Plan, RenewUnlockKey, Stage, UnlockSwarm, make_plan, some

WHY = "it was locked since its engine started"
NOT_KEPT = "also name a manager that is not locked: only that one can give the key"


def locked_managers(facts: FleetFacts) -> list[str]:
    return [name for name in facts.fleet.names if facts.hosts[name].member.state == LOCKED]


def plan_unlock(facts: FleetFacts, key: Secret | None = None) -> Plan:
    """Unlock all locked managers; empty if there are none. Without a ``key``, another manager gives it.
    Raises `Refused` if none can."""
    waiting = locked_managers(facts)
    via = "" if key else _unlocked_manager(facts)
    if waiting and not via and not key:
        raise Refused(
            f"the managers on {some(waiting)} are locked, and no other manager here can give their key",
            hint="`fab unlock-swarm --key FILE` with the key that was kept; or name one that is not locked",
        )
    return make_plan(Stage("locked managers", tuple(UnlockSwarm(name, WHY, via, key) for name in waiting)))


def plan_key_renewal(facts: FleetFacts) -> Plan:
    """Create a new unlock key. Raises `Refused` if managers don't lock themselves, or there is no leader."""
    return make_plan(Stage("key", (RenewUnlockKey(host_that_knows_key(facts), ASKED),)))


def host_that_knows_key(facts: FleetFacts) -> str:
    """The host of a manager that knows the unlock key. Raises `Refused` if there is no key or no such
    manager."""
    if (waiting := locked_managers(facts)) and not _unlocked_manager(facts):
        raise Refused(
            f"the managers on {some(waiting)} are locked, and no other manager was named", hint=NOT_KEPT
        )
    manager, swarm = manager_of(facts)
    if not swarm.cluster.autolock:
        raise Refused(
            "this swarm has no autolock, so there is no unlock key",
            hint="`swarm: autolock: true` in the inventory, and `fab deploy-overlay`",
        )
    return manager


def _unlocked_manager(facts: FleetFacts) -> str:
    """The host of a manager that is not locked, in a swarm with a leader; "" for none."""
    return manager_of(facts)[0] if facts.led_swarm else ""


ASKED = "it was asked for"


def manager_of(facts: FleetFacts) -> tuple[str, SwarmFacts]:
    """A host that can change the swarm, and the facts of the swarm. Raises `Refused` if there is none."""
    swarm = facts.swarm
    if swarm is None:
        raise Refused(
            "none of the hosts given is a running manager of a swarm",
            hint="`fab status` shows the managers: add one to -H",
        )
    if not swarm.leader:
        raise Refused(
            "the swarm has no leader: it can't be changed",
            hint="`fab doctor` shows what is wrong with the managers",
        )
    return facts.manager(facts.fleet.names) or active_managers(facts)[0], swarm


def active_managers(facts: FleetFacts) -> list[str]:
    """Hosts whose engines say that they are working managers."""
    return [name for name in facts.fleet.names if (own := facts.hosts[name].member).active and own.manager]


def with_managers(fleet: Fleet, names: Collection[str]) -> Fleet:
    return replace(fleet, hosts=tuple(replace(h, manager=h.manager or h.name in names) for h in fleet.hosts))


def mark_managers(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """Mark the managers: those of the inventory, else the managers now. Others are added only if the
    inventory wants more, or if there is no swarm yet."""
    chosen = [host.name for host in fleet.hosts if host.manager]
    wanted = fleet.swarm.managers
    if not chosen:
        engines = {n: e for n in fleet.names if isinstance(e := hosts[n].engine, Engine)}
        if not all(engine.running for engine in engines.values()):
            return fleet  # An engine that is down may be a manager: we see that when it runs.
        members = {name: engine.member for name, engine in engines.items()}
        chosen = [n for n, member in members.items() if member.manager]
        has_swarm = any(member.there for member in members.values())
        wanted = wanted or (len(chosen) if has_swarm else default_servers(len(fleet.hosts)))
        chosen = chosen[:wanted] if fleet.swarm.managers else chosen
    chosen += spread(fleet.hosts, chosen, (wanted or 0) - len(chosen))
    return with_managers(fleet, chosen)


@frozen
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
    workers = [n for n, node in nodes.items() if not node.manager and node.ready and facts.hosts[n].running]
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
    return [step.name for step in plan.steps if isinstance(step, ChangeRole) and step.manager]
