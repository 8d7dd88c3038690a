"""`fab store-rebuild`: write the store's lost records again, from what the hosts know."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from overweave.backends.cluster_store.connection import store_client
from overweave.backends.cluster_store.deploy import start_store
from overweave.backends.cluster_store.gather import gather_for_store, remember
from overweave.backends.cluster_store.lost_records import data_are_gone
from overweave.backends.cluster_store.preflight import store
from overweave.core.errors import Refused, refuse
from overweave.core.findings import refusals
from overweave.core.frozen import frozen
from overweave.overlay.addresses import addresses
from overweave.overlay.converge import converge
from overweave.overlay.session import Session
from overweave.remote.apply.fleet_context import Done, StepContext
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.remembered import Remembered
from overweave.remote.steps import Plan

from .plan import rebuild

ROUNDS = 3
"""The most plans in a row: the store first if it is down, then records that changed in between."""


@frozen
class Rebuilt:
    """``plan`` has everything that was done, and is empty if nothing was missing."""

    plan: Plan
    facts: FleetFacts


def make_rebuild(session: Session) -> tuple[Plan, FleetFacts]:
    """The plan that writes what the store lacks now. Raises `Refused`, or `FleetError` with several of them,
    for everything that prevents it."""
    facts = gather_for_store(session)
    _, refused = addresses(facts)
    findings = [*store.elsewhere(facts), *store.place(facts)]
    refuse([*refused, *refusals(findings)])
    session.progress("", "reading what the hosts know about their overlays")
    first = remember(session, facts, session.fleet.names)
    if facts.led_store:
        tree = store_client(session).tree(store_records.ROOT)
        if session.fleet.store.in_etcd:
            # Engines write their keys with a trailing slash, which only Consul keeps.
            tree = {f"{key}/": value for key, value in tree.items()}
        # A container that has ended meanwhile has removed its own records.
        lasting = {
            host: replace(known, joined=tuple(j for j in known.joined if j in first[host].joined))
            for host, known in remember(session, facts, session.fleet.names).items()
        }
        plan, refused = rebuild(facts, lasting, tree)
        refuse(refused)
        return plan, facts
    return with_store(facts, first), facts


def with_store(facts: FleetFacts, hosts: Mapping[str, Remembered]) -> Plan:
    """The plan if no store answers: it has to run first. If it still has data, the next plan compares them.
    Raises `Refused`."""
    start = start_store(facts)
    if not start:
        raise Refused(
            "no store runs, and the engine that would run it is down",
            host=facts.fleet.store_host.name,
            hint="start the engine: `systemctl start docker`",
        )
    if not data_are_gone(facts):
        return start
    plan, refused = rebuild(facts, hosts, {})
    refuse(refused)
    return Plan(start.stages + plan.stages) if plan else plan


def write_lost_records(session: Session, context: StepContext, confirm: Callable[[Plan], bool]) -> Rebuilt:
    """Write missing records until none are left. ``confirm`` is that of `converge`."""
    plan, facts = make_rebuild(session)
    done = Done()

    def plan_again() -> Plan:
        nonlocal facts
        plan, facts = make_rebuild(session)
        return plan

    written = converge(
        plan,
        lambda plan: apply(plan, context, done),
        plan_again,
        confirm=confirm,
        rounds=ROUNDS,
        left="the store still lacks records",
        hint="run the same command again: containers come and go",
    )
    return Rebuilt(written, facts)
