"""Bring back a swarm that has lost most of its managers for good."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from overweave.core.errors import refuse
from overweave.core.findings import Finding, error, refusals, warning
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay import changes, restarts
from overweave.overlay.gather import gather_facts
from overweave.overlay.leaving import answering
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.roles import check_host, default_servers
from overweave.overlay.session import Session
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.nodes import REACHABLE, READY, SwarmFacts
from overweave.remote.steps import PassGate, Plan, Stage, TakeOverSwarm, make_plan

from .deploy import remove_node
from .endpoints import manager_ports
from .gather import gather_for_swarm


@frozen
class Planned:
    """``plan`` is empty if the swarm already has a leader, as after an interrupted run. ``gone`` are the
    addresses of managers that are treated as gone for good."""

    findings: Sequence[Finding]
    plan: Plan
    gone: tuple[str, ...] = ()


def wanted(fleet: Fleet) -> Fleet:
    """The inventory's fleet with as many managers as a new fleet of its size would have."""
    marks = sum(host.manager for host in fleet.hosts)
    managers = fleet.swarm.managers or marks or default_servers(len(fleet.hosts))
    return replace(fleet, swarm=replace(fleet.swarm, managers=managers))


def make_recovery(session: Session, host: str) -> Planned:
    """Raises `Refused`, or `FleetError` with several of them, for everything that prevents the recovery."""
    check_host(session.fleet, host)
    facts = gather_for_swarm(session)
    if alone(facts, host):
        return Planned((), Plan())
    others = elsewhere(facts)
    engine = facts.hosts[host].engine
    locks = isinstance(engine, Engine) and swarm.locks(session.hosts[host], engine.root)
    problems = findings(facts, host, answering(session, host, others), locks=locks)
    refuse(refusals(problems))
    return Planned(problems, plan(facts, host), tuple(others))


def forget(session: Session, gone: Sequence[str]) -> None:
    changes.apply_plan(session, forgetting(gather_facts(session), gone))


def proven(session: Session, host: str, *, again: bool) -> Matrix:
    """Prove the overlay. If the proof fails and ``again`` is set, restart the engine of ``host`` and prove
    once more: an interrupted run may have left that restart undone."""
    facts = gather_facts(session)
    matrix = changes.proven(session, facts)
    if not matrix.failed or not again:
        return matrix
    session.progress(host, "some pairs fail: restarting the engine, so that it announces its containers")
    changes.apply_plan(session, make_plan(*restart(facts, host)))
    return changes.proven(session, gather_facts(session))


def survivors(facts: FleetFacts) -> dict[str, str]:
    """Hosts whose engines run and are managers, with their addresses. A manager that restarts while there is
    no leader no longer calls itself one, but still lists itself among the managers."""
    managers, workers = {}, _workers(facts)
    for name in facts.fleet.names:
        member = facts.hosts[name].member
        is_listed = member.address in member.managers and member.address not in workers
        if member.there and (member.manager or is_listed):
            managers[name] = member.address
    return managers


def _workers(facts: FleetFacts) -> set[str]:
    """The addresses of hosts with a worker's certificate. One that was demoted just as the quorum was lost
    may still be listed as a manager, but never votes again."""
    hosts = facts.hosts.values()
    return {h.member.address for h in hosts if h.node_certificate and not h.node_certificate.manager}


def elsewhere(facts: FleetFacts) -> dict[str, int]:
    """The ports of the swarm's other managers by address, as the remaining ones know them."""
    left = survivors(facts)
    known = {address: port for name in left for address, port in facts.hosts[name].member.managers.items()}
    return {address: known[address] for address in sorted(known.keys() - left.values())}


def alone(facts: FleetFacts, host: str) -> bool:
    """Whether the host is the swarm's only manager and its leader, as after a recovery."""
    managers = [node for node in facts.nodes.values() if node.manager]
    return [(n.id, n.leader) for n in managers] == [(facts.hosts[host].member.node, True)]


def findings(facts: FleetFacts, host: str, answering: Collection[str], *, locks: bool) -> list[Finding]:
    """Errors prevent the recovery. ``answering``: addresses from `elsewhere` where a manager's port is open;
    ``locks``: the swarm has autolock."""
    if facts.led_swarm and _has_majority(facts.led_swarm):
        seen = f"the swarm has a leader, {facts.led_swarm.leader}: the quorum is not lost"
        fix = "to remove a manager that is gone: `fab remove-host HOST --dead`"
        return [error("recover.leader", seen, fix=fix)]
    left = survivors(facts)
    if host not in left:
        seen, matters = "no manager of a swarm runs on this host", "the recovery needs the state of a manager"
        start = "start the engine of a manager: `systemctl start docker`"
        fix = f"name a manager: --from {' or '.join(left)}" if left else start
        return [error("recover.manager", seen, matters=matters, fix=fix, host=host)]
    return [*_of_hosts(facts, host, locks=locks), *_others(facts, left, answering)]


def _of_hosts(facts: FleetFacts, host: str, *, locks: bool) -> Iterator[Finding]:
    if locks:
        yield error(
            "recover.autolock",
            "this swarm has autolock, so no manager can go on alone",
            host=host,
            matters="the engine would start without the key and leave the swarm (measured on 20.10.5)",
            fix="bring lost managers back; if you can't, run `docker swarm leave --force` on all hosts, then "
            "`fab deploy-overlay`",
        )
    for name in facts.fleet.names:
        if not facts.hosts[name].running:
            matters = "it may be the manager that the others wait for"
            fix = "start it: `systemctl start docker`; or leave the host out if it is gone for good"
            yield error("recover.down", "the engine is down", matters=matters, fix=fix, host=name)


def _others(facts: FleetFacts, left: dict[str, str], answering: Collection[str]) -> Iterator[Finding]:
    others = elsewhere(facts)
    alive, total = len(left) + len(answering), len(left) + len(others)
    if alive > total // 2:
        yield error(
            "recover.alive",
            f"enough managers are alive for a quorum: {alive} of {total}",
            matters="they elect a leader by themselves within seconds",
            fix="run `fab doctor`; if there is still no leader, `journalctl -u docker` on a manager says why",
        )
        return
    workers = _workers(facts)
    for address in others:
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
                fix="if it comes back, run `docker swarm leave --force` on it, then `fab add-host`",
            )


def plan(facts: FleetFacts, host: str) -> Plan:
    """The host becomes the only manager. The other remaining managers become workers by themselves, and their
    containers keep running (measured).

    The host's own engine restarts its gossip under another name and does not announce the containers that
    already ran. The other hosts lose their names and FDB entries until this engine restarts (measured on
    20.10.5; moby#36860). An engine that came up without a leader has no running containers.
    """
    again = restart(facts, host) if facts.hosts[host].member.active else ()
    why, kept = "too few managers are left for a quorum", facts.hosts[host].node_certificate
    at = survivors(facts)[host], manager_ports(facts)[host], kept.data_path if kept else ""
    return make_plan(Stage("recovery", (TakeOverSwarm(host, why, *at),)), *again)


def restart(facts: FleetFacts, host: str) -> tuple[Stage, ...]:
    """Restarts an engine so that it announces its containers to the others."""
    engine = facts.hosts[host].engine
    step = restarts.restart(host, "it has not announced the containers that already ran", engine, same=True)
    gate = PassGate("", "the engine restarts", (host,), {}, {}, {host: step.stops}, started=True)
    return Stage("engine", (step,), guarded=True), Stage("gate", (gate,))


def forgetting(facts: FleetFacts, gone: Collection[str]) -> Plan:
    """After the recovery: removes the nodes at addresses that are ``gone``."""
    at = next(name for name in facts.fleet.names if facts.hosts[name].member.manager)
    ours = {facts.hosts[name].member.node for name in facts.fleet.names}
    nodes = [n for n in facts.nodes.values() if n.address in gone and n.state != READY and n.id not in ours]
    steps = (step for node in nodes for step in remove_node(node, at, "the host is gone for good"))
    return make_plan(Stage("nodes that are gone", tuple(steps)))


def _has_majority(swarm: SwarmFacts) -> bool:
    """Whether a majority of the managers is reachable. A leader takes a while to notice that it has lost
    it."""
    managers = [node.manager for node in swarm.nodes.values() if node.manager]
    return managers.count(REACHABLE) > len(managers) // 2
