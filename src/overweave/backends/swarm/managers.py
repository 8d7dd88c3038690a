"""A swarm's managers: choosing them, asking one, unlocking them, and replacing one that leaves. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from shlex import quote

from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.findings import Finding, warning
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.network.planning.roles import choose_server_count, pick_hosts_across_zones
from overweave.remote.facts.docker.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import LOCKED, Node, SwarmFacts
from overweave.remote.steps import JoinSwarm, Plan, Stage, abbreviate_names, make_plan

from .nodes import is_removed_node
from .steps.nodes import ChangeRole
from .steps.swarm_secrets import RenewUnlockKey, UnlockSwarm

UNLOCK_REASON = "it was locked since its engine started"
NAME_UNLOCKED_MANAGER_HINT = "also name a manager that is not locked: only that one can give the key"


def list_locked_managers(facts: FleetFacts) -> list[str]:
    return [name for name in facts.fleet.names if facts.hosts[name].member.state == LOCKED]


def plan_unlock(facts: FleetFacts, key: Secret | None = None) -> Plan:
    """Plan to unlock all autolocked managers; the plan is empty if there are none.

    Without ``key``, the unlock key is fetched from an unlocked manager. Raises `Refused` if there is no such
    manager.
    """
    locked_hosts = list_locked_managers(facts)
    key_source = "" if key else _find_unlocked_manager(facts)
    if locked_hosts and not key_source and not key:
        raise Refused(
            f"the managers on {abbreviate_names(locked_hosts)} are locked, "
            "and no other manager here can give their key",
            hint="`overweave unlock-swarm --key FILE` with the key that was kept; or name one that is not "
            "locked",
        )
    return make_plan(
        Stage(
            "locked managers",
            tuple(UnlockSwarm(name, UNLOCK_REASON, key_source, key) for name in locked_hosts),
        )
    )


def plan_key_renewal(facts: FleetFacts) -> Plan:
    """Plan the rotation of the swarm's unlock key. Raises `Refused` if autolock is off, or there is no
    leader."""
    return make_plan(Stage("key", (RenewUnlockKey(find_unlock_key_holder(facts), REQUESTED_REASON),)))


def find_unlock_key_holder(facts: FleetFacts) -> str:
    """The host of a manager that knows the unlock key. Raises `Refused` if there is no key or no such
    manager."""
    if (locked_hosts := list_locked_managers(facts)) and not _find_unlocked_manager(facts):
        raise Refused(
            f"the managers on {abbreviate_names(locked_hosts)} are locked, and no other manager was named",
            hint=NAME_UNLOCKED_MANAGER_HINT,
        )
    manager, swarm = require_manager(facts)
    if not swarm.cluster.autolock:
        raise Refused(
            "this swarm has no autolock, so there is no unlock key",
            hint="`swarm: autolock: true` in the inventory, and `overweave deploy-overlay`",
        )
    return manager


def _find_unlocked_manager(facts: FleetFacts) -> str:
    """The host of a manager that is not locked, in a swarm with a leader; "" for none."""
    return require_manager(facts)[0] if facts.led_swarm else ""


REQUESTED_REASON = "it was asked for"


def require_manager(facts: FleetFacts) -> tuple[str, SwarmFacts]:
    """Return a host that can change the swarm, and the swarm's facts. Raises `Refused` if there is none."""
    swarm = facts.swarm
    if swarm is None:
        raise Refused(
            "none of the hosts given is a running manager of a swarm",
            hint="`overweave status` shows the managers: add one to -H",
        )
    if not swarm.leader:
        raise Refused(
            "the swarm has no leader: it can't be changed",
            hint="`overweave doctor` shows what is wrong with the managers",
        )
    return facts.manager(facts.fleet.names) or list_active_managers(facts)[0], swarm


def list_active_managers(facts: FleetFacts) -> list[str]:
    """Hosts whose engines say that they are working managers, unless the swarm has removed them."""
    members = {name: facts.hosts[name].member for name in facts.fleet.names}
    return [
        name for name, m in members.items() if m.active and m.manager and not is_removed_node(facts, name)
    ]


def list_swarm_networks(facts: FleetFacts) -> list[NetworkFact]:
    """Return the networks that the managers in touch with the leader list. Any other engine lists its own
    copies, also of networks that were removed while it was away."""
    managers = (facts.hosts[name] for name in list_active_managers(facts) if facts.manager((name,)))
    return [network for host in managers for network in host.networks]


def is_electing(facts: FleetFacts) -> bool:
    """Return whether some manager knew no leader, although a majority of the managers is running."""
    members = [facts.hosts[name].member for name in list_active_managers(facts)]
    known = {address for member in members for address in member.managers}
    has_majority = len(members) > len(known) // 2
    return has_majority and (not facts.led_swarm or any(member.error for member in members))


def add_manager_marks(fleet: Fleet, names: Collection[str]) -> Fleet:
    """Return the fleet with these hosts marked as managers, in addition to those already marked."""
    return replace(fleet, hosts=tuple(replace(h, manager=h.manager or h.name in names) for h in fleet.hosts))


def mark_new_managers(fleet: Fleet, plan: Plan) -> Fleet:
    """Return the fleet with each host marked that ``plan`` promotes, or joins to the swarm as a manager."""
    joined = (step.host for step in plan.steps if isinstance(step, JoinSwarm) and step.manager)
    return add_manager_marks(fleet, {*joined, *list_promoted_hosts(plan)})


def mark_managers(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """Return the fleet with the hosts marked that are to be swarm managers: the inventory's choice, or else
    the current managers.

    More hosts are marked only if the inventory wants more, if there is no swarm yet, or if our own grows.
    """
    chosen = [host.name for host in fleet.hosts if host.manager]
    wanted_count = fleet.swarm.managers
    if not chosen:
        engines = {n: e for n in fleet.names if isinstance(e := hosts[n].engine, Engine)}
        if not all(engine.running for engine in engines.values()):
            return fleet  # An engine that is down may be a manager: we see that when it runs.
        members = {name: engine.member for name, engine in engines.items()}
        chosen = [n for n, member in members.items() if member.manager]
        has_swarm = any(member.there for member in members.values())
        keeps_count = has_swarm and not _is_own_swarm_growing(fleet, hosts)
        wanted_count = wanted_count or (len(chosen) if keeps_count else choose_server_count(len(fleet.hosts)))
        chosen = chosen[:wanted_count] if fleet.swarm.managers else chosen
    chosen += pick_hosts_across_zones(fleet.hosts, chosen, (wanted_count or 0) - len(chosen))
    return add_manager_marks(fleet, chosen)


def _is_own_swarm_growing(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> bool:
    """Return whether a host joins a swarm that a deployment has made, and all of whose managers are here.

    With an even number of managers, an earlier growth was interrupted.
    """
    nodes = [hosts[name] for name in fleet.names if hosts[name].member.there]
    managers = [node for node in nodes if node.member.manager]
    is_own = all(node.before and not node.before.swarm and node.member.active for node in nodes)
    known = {address for manager in managers for address in manager.member.managers}
    is_growing = len(nodes) < len(fleet.names) or len(managers) % 2 == 0
    return (
        is_own
        and is_growing
        and bool(managers)
        and len(known) <= len(managers)
        and not fleet.skip_unreachable
    )


def describe_single_manager(facts: FleetFacts) -> Finding | None:
    """Return a warning if a swarm could have three managers and has one, unless the inventory wants that."""
    nodes = facts.led_swarm.nodes.values() if facts.led_swarm else ()
    workers = [node for node in nodes if node.role != "manager" and node.ready]
    if facts.fleet.swarm.managers or sum(node.role == "manager" for node in nodes) != 1 or len(workers) < 2:
        return None
    assert facts.swarm is not None
    names = " ".join(quote(facts.swarm.called(node)) for node in sorted(workers, key=lambda n: n.name)[:2])
    return warning(
        "swarm.managers",
        f"the swarm has {len(nodes)} nodes, and a single manager",
        matters="while that is down, no container can start on the swarm's networks",
        fix=f"`docker node promote {names}` on it; if the inventory marks managers, mark these, too. "
        "`swarm: managers: 1` accepts it",
    )


@frozen
class ManagerSuccessor:
    """The worker chosen to replace a manager that leaves the swarm.

    - ``host``, ``node``: the worker's host name and swarm node ID; both "" if no worker is chosen.
    - ``cost``: a description of the fault tolerance that the swarm loses if a replacement is needed and there
      is none; otherwise "".
    """

    host: str = ""
    node: str = ""
    cost: str = ""


def choose_successor(facts: FleetFacts, leaving: Node | None, name: str) -> ManagerSuccessor:
    """Choose the worker to promote when the manager ``leaving``, on the host ``name``, is removed.

    No worker is chosen if the inventory's number of managers remains or, without such a setting, if an odd
    number remains: one more would tolerate no more failures. So a rerun after an interruption does not
    promote a second worker.
    """
    if facts.swarm is None or leaving is None or not leaving.manager:
        return ManagerSuccessor()
    remaining = sum(bool(node.manager) for node in facts.swarm.nodes.values()) - 1
    wanted = facts.fleet.swarm.managers
    if remaining >= wanted if wanted else remaining % 2:
        return ManagerSuccessor()
    nodes = {other: node for other in facts.fleet.names if other != name and (node := facts.node(other))}
    managers = [other for other, node in nodes.items() if node.manager]
    workers = [n for n, node in nodes.items() if not node.manager and node.ready and facts.hosts[n].running]
    # One whose promotion has begun comes first, then one that the inventory wants.
    preferred = [other for other in workers if nodes[other].role == "manager"]
    preferred += [other for other in workers if facts.fleet.host(other).manager]
    hosts = [host for host in facts.fleet.hosts if host.name in {*managers, *workers}]
    if chosen := preferred or pick_hosts_across_zones(hosts, managers, 1):
        return ManagerSuccessor(chosen[0], nodes[chosen[0]].id)
    fatal_failures = (remaining + 1) // 2
    return ManagerSuccessor(
        cost=f"no worker can take its place: with {remaining} manager{'s' if remaining != 1 else ''}, the "
        f"swarm has no leader as soon as {fatal_failures} fail{'s' if fatal_failures == 1 else ''}"
    )


def list_promoted_hosts(plan: Plan) -> list[str]:
    return [step.name for step in plan.steps if isinstance(step, ChangeRole) and step.manager]
