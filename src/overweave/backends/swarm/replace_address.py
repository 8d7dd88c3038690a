"""`fab replace-address`: a host of a swarm gets another address."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.errors import OverweaveError, Refused, refuse
from overweave.core.findings import refusals
from overweave.overlay import changes, monitor
from overweave.overlay.firewall.plans import closing, opening
from overweave.overlay.firewall.run import open_first
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import gather_details
from overweave.overlay.preflight import firewall, paths, tunnel
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.rejoin import gather_connections, read_record
from overweave.remote.steps import Plan

from . import rejoin
from .managers import manager_of

COST = "its containers run on, and are off the swarm's networks for some seconds; tasks of services restart"


def make_plan(session: Session, facts: FleetFacts, name: str) -> Plan:
    """What it takes; empty if the swarm knows the host by the address that it would get. Raises `Refused`."""
    if not facts.fleet.in_swarm:
        raise Refused(
            "these hosts are not in a swarm",
            hint="without a swarm, `fab deploy-overlay` gives a host its new address",
        )
    manager_of(facts)
    host = facts.hosts[name]
    if not host.running:
        raise Refused("its engine is down", host=name, hint="`systemctl start docker` there")
    if host.rejoining:
        note = read_record(session.hosts[name])
    elif host.advertised == rejoin.new_address(facts, name):
        return monitor.readdress(facts)
    else:
        note = rejoin.make_note(facts, name, gather_connections(session.hosts[name], facts.engines[name]))
    # A host that has left must be able to come back.
    then = gather_details(session, rejoin.as_left(facts, name))
    problems = [f for check in (firewall.rules, paths.paths, tunnel.reachability) for f in check(then)]
    refuse(refusals(firewall.with_option(problems, then) if facts.fleet.open_firewall else problems))
    plan = rejoin.rejoin(replace(facts, survey=then.survey), name, note)
    opened = opening(then)
    parts = (opened, plan, monitor.readdress(then), closing(then, opened, gone=[host.advertised]))
    return Plan(tuple(stage for part in parts for stage in part.stages))


def carry_out(session: Session, plan: Plan, name: str) -> Matrix:
    plan, _ = open_first(session, plan, lambda: make_plan(session, gather_facts(session), name))
    try:
        changes.apply_plan(session, plan)
    except OverweaveError as e:
        e.also.append("the same command resumes from here")
        raise
    return changes.proven(session, gather_facts(session))
