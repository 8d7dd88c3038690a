"""Bring back a swarm that has lost most of its managers for good."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from overweave.core.errors import UsageError, refuse
from overweave.core.findings import Finding, error, refusals, warning
from overweave.core.model import Fleet
from overweave.overlay import changes, restarts
from overweave.overlay.gather import gather_facts
from overweave.overlay.leaving import answering
from overweave.overlay.network import users_containers
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.roles import default_servers
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.nodes import REACHABLE, READY, Member, SwarmFacts
from overweave.remote.steps import PassGate, Plan, Stage, Step, TakeOverSwarm, make_plan

from .deploy import remove_node
from .endpoints import manager_ports
from .gather import gather_for_swarm


@dataclass(frozen=True)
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
    if host not in session.fleet.names:
        raise UsageError(
            f"{host} is not one of the hosts given",
            hint=f"the hosts given are {', '.join(session.fleet.names)}",
        )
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
    """Remove the nodes of managers that are gone."""
    apply(forgetting(gather_facts(session), gone), changes.world(session))


def proven(session: Session, host: str, *, again: bool) -> Matrix:
    """Prove the overlay. If the proof fails and ``again`` is set, restart the engine of ``host`` and prove
    once more: an interrupted run may have left that restart undone."""
    facts = gather_facts(session)
    matrix = changes.proven(session, facts)
    if not matrix.failed or not again:
        return matrix
    session.progress(host, "some pairs fail: restarting the engine, so that it announces its containers")
    apply(make_plan(*restart(facts, host)), changes.world(session))
    return changes.proven(session, gather_facts(session))


ALONE = "too few managers are left for a quorum"


def survivors(facts: FleetFacts) -> dict[str, str]:
    """Hosts whose engines run and are managers, with their addresses. A manager that restarts while there is
    no leader no longer calls itself one, but still lists itself among the managers."""
    managers, workers = {}, _workers(facts)
    for name in facts.fleet.names:
        member = _member(facts, name)
        is_listed = member.address in member.managers and member.address not in workers
        if member.there and (member.manager or is_listed):
            managers[name] = member.address
    return managers


def _workers(facts: FleetFacts) -> set[str]:
    """The addresses of hosts with a worker's certificate. One that was demoted just as the quorum was lost
    may still be listed as a manager, but never votes again."""
    return {
        _member(facts, name).address
        for name, host in facts.hosts.items()
        if host.node_certificate and not host.node_certificate.manager
    }


def elsewhere(facts: FleetFacts) -> dict[str, int]:
    """The ports of the swarm's other managers by address, as the remaining ones know them."""
    left = survivors(facts)
    known = {address: port for name in left for address, port in _member(facts, name).managers.items()}
    return {address: known[address] for address in sorted(known.keys() - left.values())}


def alone(facts: FleetFacts, host: str) -> bool:
    """Whether the host is the swarm's only manager and its leader, as after a recovery."""
    swarm = facts.swarm
    managers = [node for node in swarm.nodes.values() if node.manager] if swarm else []
    return [(n.id, n.leader) for n in managers] == [(_member(facts, host).node, True)]


def findings(facts: FleetFacts, host: str, answering: Collection[str], *, locks: bool) -> list[Finding]:
    """Errors prevent the recovery. ``answering``: addresses from `elsewhere` where a manager's port is open;
    ``locks``: the swarm has autolock."""
    if facts.swarm is not None and facts.swarm.leader and _agree(facts.swarm):
        return [
            error(
                "recover.leader",
                f"the swarm has a leader, {facts.swarm.leader}: the quorum is not lost",
                fix="to remove a manager that is gone: `fab remove-host HOST --dead`",
            )
        ]
    left = survivors(facts)
    if host not in left:
        return [
            error(
                "recover.manager",
                "no manager of a swarm runs on this host",
                host=host,
                matters="the recovery needs the state of a manager",
                fix=f"name a manager: --from {' or '.join(left)}"
                if left
                else "start the engine of a manager: `systemctl start docker`",
            )
        ]
    return [
        *([_locks(host)] if locks else []),
        *_down(facts),
        *_others(facts, left, answering),
    ]


def _locks(host: str) -> Finding:
    return error(
        "recover.autolock",
        "this swarm has autolock, so no manager can go on alone",
        host=host,
        matters="the engine would start without the key and leave the swarm (measured on 20.10.5)",
        fix="bring lost managers back; if you can't, run `docker swarm leave --force` on all hosts, then "
        "`fab deploy-overlay`",
    )


def _down(facts: FleetFacts) -> Iterator[Finding]:
    """An engine that is down can't be asked, and may be the manager that the others wait for."""
    for name in facts.fleet.names:
        engine = facts.hosts[name].engine
        if not isinstance(engine, Engine) or not engine.running:
            yield error(
                "recover.down",
                "the engine is down",
                host=name,
                matters="it may be the manager that the others wait for",
                fix="start it: `systemctl start docker`; or leave the host out if it is gone for good",
            )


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
    already ran. The other hosts lose their names and rows until this engine restarts (measured on 20.10.5;
    moby#36860). An engine that came up without a leader has no running containers.
    """
    engine = facts.hosts[host].engine
    assert isinstance(engine, Engine)
    again: tuple[Stage, ...] = ()
    if engine.member.active:
        again = restart(facts, host)
    kept = facts.hosts[host].node_certificate
    at = survivors(facts)[host], manager_ports(facts)[host], kept.data_path if kept else ""
    return make_plan(Stage("recovery", (TakeOverSwarm(host, ALONE, *at),)), *again)


def restart(facts: FleetFacts, host: str) -> tuple[Stage, ...]:
    """Restarts an engine so that it announces its containers to the others."""
    engine = facts.hosts[host].engine
    stops = users_containers(engine) if isinstance(engine, Engine) else ()
    gate = PassGate("", "the engine restarts", (host,), {}, {}, {host: stops}, started=True)
    step = restarts.restart(host, "it has not announced the containers that already ran", engine, same=True)
    return Stage("engine", (step,), guarded=True), Stage("gate", (gate,))


def forgetting(facts: FleetFacts, gone: Collection[str]) -> Plan:
    """After the recovery: removes the nodes at addresses that are ``gone``."""
    swarm = facts.swarm
    assert swarm is not None
    at = next(name for name in facts.fleet.names if _member(facts, name).manager)
    ours = {_member(facts, name).node for name in facts.fleet.names}
    nodes = [n for n in swarm.nodes.values() if n.address in gone and n.state != READY and n.id not in ours]
    steps: list[Step] = [
        step for node in nodes for step in remove_node(node, at, "the host is gone for good")
    ]
    return make_plan(Stage("nodes that are gone", tuple(steps)))


def _agree(swarm: SwarmFacts) -> bool:
    """Whether a majority of the managers is reachable. A leader takes a while to notice that it has lost
    it."""
    managers = [node.manager for node in swarm.nodes.values() if node.manager]
    return managers.count(REACHABLE) > len(managers) // 2


def _member(facts: FleetFacts, name: str) -> Member:
    engine = facts.hosts[name].engine
    return engine.member if isinstance(engine, Engine) and engine.running else Member()
