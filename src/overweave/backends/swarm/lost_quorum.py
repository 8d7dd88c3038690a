"""Bring back a swarm that has lost most of its managers for good."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import raise_refusals
from overweave.core.findings import Finding, error, findings_to_refusals, warning
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.protocols import Wait
from overweave.core.waiting import holds_within
from overweave.deploy import changes
from overweave.fleet.session import Session
from overweave.network.engines import restarts
from overweave.network.planning.leaving import list_reachable_addresses
from overweave.network.planning.roles import choose_server_count, require_host_in_fleet
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.nodes import REACHABLE, READY, SwarmFacts
from overweave.remote.steps import PassGate, Plan, Stage, make_plan

from .deploy import plan_node_removal
from .endpoints import find_manager_ports
from .gather import gather_for_swarm
from .overlay_state import gather_engine_overlay_state
from .steps.nodes import ChangeRole, TakeOverSwarm

REJOIN_SECONDS = 70
"""An engine that has lost all its first managers in the gossip calls them again once a minute."""


@frozen
class Planned:
    """A checked plan that recovers a swarm's quorum.

    - ``plan``: the recovery steps; empty if the swarm already has a leader, as after an interrupted run.
    - ``gone``: the addresses of the managers that are treated as gone for good.
    """

    findings: Sequence[Finding]
    plan: Plan
    gone: tuple[str, ...] = ()


def wanted(fleet: Fleet) -> Fleet:
    """Return the fleet with ``swarm.managers`` set to the number of managers that it should have: the
    inventory's number, or else the default for this many hosts."""
    marked_count = sum(host.manager for host in fleet.hosts)
    managers = fleet.swarm.managers or marked_count or choose_server_count(len(fleet.hosts))
    return replace(fleet, swarm=replace(fleet.swarm, managers=managers))


def make_recovery(session: Session, host: str) -> Planned:
    """Gather facts, then check and plan the swarm's recovery from the manager on ``host``.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents the recovery.
    """
    require_host_in_fleet(session.fleet, host)
    facts = gather_for_swarm(session)
    if is_sole_manager(facts, host):
        return Planned((), Plan())
    missing_managers = find_missing_managers(facts)
    engine = facts.hosts[host].engine
    has_autolock = isinstance(engine, Engine) and swarm.is_autolock_enabled(session.hosts[host], engine.root)
    problems = check_recovery_preconditions(
        facts, host, list_reachable_addresses(session, host, missing_managers), has_autolock=has_autolock
    )
    raise_refusals(findings_to_refusals(problems))
    return Planned(problems, plan_recovery(facts, host), tuple(missing_managers))


def forget(session: Session, gone: Sequence[str]) -> None:
    """Remove the nodes at these addresses from the recovered swarm."""
    changes.apply_plan(session, plan_dead_node_removal(gather_facts(session), gone))


def rejoin_gossip(session: Session, host: str) -> Plan:
    """Wait until the other hosts have found the recovered manager in the gossip, or else make it call one of
    them. Return the applied plan."""
    facts = gather_facts(session)
    others = [name for name in facts.fleet.names if name != host and facts.node(name)]

    def has_peers() -> bool:
        manager = facts.hosts[host]
        state = gather_engine_overlay_state(session.hosts[host].engine, manager.engine, manager.advertised)
        return not state.peers or any(len(peers) > 1 for peers in state.peers.values())

    if not others or not is_sole_manager(facts, host) or has_peers():
        return Plan()
    session.progress(host, Wait("waiting for the other hosts to find it in the gossip"))
    if holds_within(REJOIN_SECONDS, has_peers, session.clock, interval=2):
        return Plan()
    if plan := plan_gossip_call(gather_facts(session), host):
        changes.apply_plan(session, plan)
    return plan


def plan_gossip_call(facts: FleetFacts, host: str) -> Plan:
    """Plan that the only manager joins the gossip of the workers, without restarting any of theirs.

    An engine calls only the managers that it knew when it started. So no worker calls a manager that is
    younger than that, and the manager calls nobody. For one restart, it gets a second manager to call.
    """
    workers = {name: facts.node(name) for name in facts.fleet.names if name != host}
    for name, node in workers.items():
        if node and node.ready:
            why = f"no other host calls {host} in the gossip"
            return make_plan(
                Stage("stand-in", (ChangeRole(host, why, node.id, name, True),)),
                *plan_engine_restart(facts, host),
                Stage("fewer managers", (ChangeRole(host, "it was a worker before", node.id, name, False),)),
            )
    return Plan()


def proven(session: Session, host: str, *, again: bool) -> Matrix:
    """Test connectivity between all hosts after a quorum recovery, and return the results.

    If the test fails and ``again`` is set, restart Docker on ``host`` and test once more: an interrupted
    recovery may have skipped that restart.
    """
    facts = gather_facts(session)
    matrix = changes.proven(session, facts)
    if not matrix.failed or not again:
        return matrix
    session.progress(host, "some pairs fail: restarting the engine, so that it announces its containers")
    changes.apply_plan(session, make_plan(*plan_engine_restart(facts, host)))
    return changes.proven(session, gather_facts(session))


def find_surviving_managers(facts: FleetFacts) -> dict[str, str]:
    """Return the address of each running swarm manager, by host name.

    This includes managers that restarted while there was no leader: Docker no longer reports the manager
    role for them, but still has their address in its list of managers.
    """
    managers, workers = {}, _find_worker_addresses(facts)
    for name in facts.fleet.names:
        member = facts.hosts[name].member
        is_listed = member.address in member.managers and member.address not in workers
        if member.there and (member.manager or is_listed):
            managers[name] = member.address
    return managers


def _find_worker_addresses(facts: FleetFacts) -> set[str]:
    """Return the addresses of the hosts whose swarm certificate has the worker role.

    The certificate decides because a host demoted just as the quorum was lost may still be listed as a
    manager, though it never votes again.
    """
    hosts = facts.hosts.values()
    return {h.member.address for h in hosts if h.node_certificate and not h.node_certificate.manager}


def find_missing_managers(facts: FleetFacts) -> dict[str, int]:
    """Return the address and port of each manager that the surviving managers list, but that is not among
    them."""
    surviving = find_surviving_managers(facts)
    known_ports = {
        address: port for name in surviving for address, port in facts.hosts[name].member.managers.items()
    }
    return {address: known_ports[address] for address in sorted(known_ports.keys() - surviving.values())}


def is_sole_manager(facts: FleetFacts, host: str) -> bool:
    """Whether the host is the swarm's only manager and its leader, as after a recovery."""
    managers = [node for node in facts.nodes.values() if node.manager]
    return [(n.id, n.leader) for n in managers] == [(facts.hosts[host].member.node, True)]


def check_recovery_preconditions(
    facts: FleetFacts, host: str, answering: Collection[str], *, has_autolock: bool
) -> list[Finding]:
    """Check that the quorum is lost and can be recovered from ``host``.

    Errors prevent the recovery. ``answering``: addresses from `find_missing_managers` where a manager's port
    is open; ``has_autolock``: the swarm has autolock.
    """
    if facts.led_swarm and _has_majority(facts.led_swarm):
        message = f"the swarm has a leader, {facts.led_swarm.leader}: the quorum is not lost"
        fix = "`doctor` on all hosts says what to do about a manager that is away"
        return [error("recover.leader", message, fix=fix)]
    surviving = find_surviving_managers(facts)
    if host not in surviving:
        message, matters = (
            "no manager of a swarm runs on this host",
            "the recovery needs the state of a manager",
        )
        start_hint = "start the engine of a manager: `systemctl start docker`"
        fix = f"name a manager: --from {' or '.join(surviving)}" if surviving else start_hint
        return [error("recover.manager", message, matters=matters, fix=fix, host=host)]
    return [
        *_check_autolock_and_engines(facts, host, has_autolock=has_autolock),
        *_check_missing_managers(facts, surviving, answering),
    ]


def _check_autolock_and_engines(facts: FleetFacts, host: str, *, has_autolock: bool) -> Iterator[Finding]:
    """Yield the errors that block a recovery if the swarm has autolock, or if a host's Docker is down."""
    if has_autolock:
        yield error(
            "recover.autolock",
            "this swarm has autolock, so no manager can go on alone",
            host=host,
            matters="the engine would start without the key and leave the swarm (measured on 20.10.5)",
            fix="bring lost managers back; if you can't, run `docker swarm leave --force` on all hosts, then "
            "`overweave deploy-overlay`",
        )
    for name in facts.fleet.names:
        if not facts.hosts[name].running:
            matters = "it may be the manager that the others wait for"
            fix = "start it: `systemctl start docker`; or leave the host out if it is gone for good"
            yield error("recover.down", "the engine is down", matters=matters, fix=fix, host=name)


def _check_missing_managers(
    facts: FleetFacts, surviving: dict[str, str], answering: Collection[str]
) -> Iterator[Finding]:
    """Yield errors if enough managers are alive for a quorum or a missing one still answers, and warn of each
    that will be treated as lost."""
    missing = find_missing_managers(facts)
    alive, total = len(surviving) + len(answering), len(surviving) + len(missing)
    if alive > total // 2:
        yield error(
            "recover.alive",
            f"enough managers are alive for a quorum: {alive} of {total}",
            matters="they elect a leader by themselves within seconds",
            fix="run `overweave doctor`; if there is still no leader, `journalctl -u docker` on a manager "
            "says why",
        )
        return
    workers = _find_worker_addresses(facts)
    for address in missing:
        if address in answering:
            yield error(
                "recover.elsewhere",
                f"a manager at {address} answers, and is not one of the hosts given",
                matters="it would stay in the old swarm, beside the recovered one",
                fix="name its host, too",
            )
        elif address not in workers:
            yield warning(
                "recover.gone",
                f"the manager at {address} is treated as gone for good",
                matters="if it comes back, it is still in the old swarm, and no host reaches its containers",
                fix="if it comes back, run `docker swarm leave --force` on it, then `overweave add-host`",
            )


def plan_recovery(facts: FleetFacts, host: str) -> Plan:
    """Plan recovering a swarm's lost quorum by making ``host`` its only manager.

    The other surviving managers become workers by themselves, and their containers keep running
    (measured).

    Docker on ``host`` is then restarted. The recovery gives it a new gossip name without announcing its
    running containers, so the other hosts lose those containers' names and FDB entries until a restart
    (measured on 20.10.5; moby#36860). An engine that started without a leader has no such containers, and
    is not restarted.
    """
    restart_stages = plan_engine_restart(facts, host) if facts.hosts[host].member.active else ()
    why, certificate = "too few managers are left for a quorum", facts.hosts[host].node_certificate
    endpoint = (
        find_surviving_managers(facts)[host],
        find_manager_ports(facts)[host],
        certificate.data_path if certificate else "",
    )
    return make_plan(Stage("recovery", (TakeOverSwarm(host, why, *endpoint),)), *restart_stages)


def plan_engine_restart(facts: FleetFacts, host: str) -> tuple[Stage, ...]:
    """Plan a restart of Docker on ``host`` and a health check, so that it announces its containers to the
    other nodes."""
    engine = facts.hosts[host].engine
    step = restarts.make_restart_step(
        host, "it has not announced the containers that already ran", engine, same=True
    )
    gate = PassGate("", "the engine restarts", (host,), {}, {}, {host: step.stops}, started=True)
    return Stage("engine", (step,), guarded=True), Stage("gate", (gate,))


def plan_dead_node_removal(facts: FleetFacts, gone: Collection[str]) -> Plan:
    """Plan the removal of the nodes at the addresses ``gone``, after the recovery."""
    manager = next(name for name in facts.fleet.names if facts.hosts[name].member.manager)
    fleet_node_ids = {facts.hosts[name].member.node for name in facts.fleet.names}
    nodes = [
        n
        for n in facts.nodes.values()
        if n.address in gone and n.state != READY and n.id not in fleet_node_ids
    ]
    steps = (step for node in nodes for step in plan_node_removal(node, manager, "the host is gone for good"))
    return make_plan(Stage("nodes that are gone", tuple(steps)))


def _has_majority(swarm: SwarmFacts) -> bool:
    """Return whether most of the managers are reachable. Having a leader does not prove that, because a
    leader takes a while to notice a lost quorum."""
    managers = [node.manager for node in swarm.nodes.values() if node.manager]
    return managers.count(REACHABLE) > len(managers) // 2
