"""`fab store-rebuild`: write the store's lost records again, from what the hosts know."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from overweave.backends.cluster_store.connection import store_client
from overweave.backends.cluster_store.deploy import start_store
from overweave.backends.cluster_store.gather import gather_for_store
from overweave.backends.cluster_store.lost_records import data_are_gone
from overweave.backends.cluster_store.preflight import store
from overweave.core.errors import OverweaveError, Refused, refuse
from overweave.core.findings import refusals
from overweave.core.parallel import each
from overweave.overlay.addresses import addresses
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.apply.world import Done, World
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store import remembered
from overweave.remote.facts.store.remembered import Remembered
from overweave.remote.steps import Plan

from .plan import rebuild

ROUNDS = 3
"""The most plans in a row: the store first if it is down, then records that changed in between."""


@dataclass(frozen=True)
class Rebuilt:
    """``plan`` has everything that was done, and is empty if nothing was missing."""

    plan: Plan
    done: Done
    facts: FleetFacts


def make_rebuild(session: Session) -> tuple[Plan, FleetFacts]:
    """The plan that writes what the store lacks now. Raises `Refused`, or `FleetError` with several of them,
    for everything that prevents it."""
    facts = gather_for_store(session)
    _, refused = addresses(facts)
    findings = [*store.elsewhere(facts), *store.place(facts)]
    refuse([*refused, *refusals(findings)])
    session.progress("", "reading what the hosts know about their overlays")
    first = _know(session, facts)
    if facts.store is not None and facts.store.leader:
        tree = store_client(session).tree(store_records.ROOT)
        if session.fleet.store.in_etcd:
            # Engines write their keys with a trailing slash, which only Consul keeps.
            tree = {f"{key}/": value for key, value in tree.items()}
        # A container that has ended meanwhile has removed its own records.
        again = _know(session, facts)
        plan, refused = rebuild(facts, _both(first, again), tree)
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


def write_lost_records(session: Session, world: World, before: Callable[[Plan], bool]) -> Rebuilt:
    """Write missing records until none are left: see `until_whole`."""
    return until_whole(lambda: make_rebuild(session), lambda plan, done: apply(plan, world, done), before)


def until_whole(
    look_and_plan: Callable[[], tuple[Plan, FleetFacts]],
    act: Callable[[Plan, Done], object],
    before: Callable[[Plan], bool],
) -> Rebuilt:
    """``before`` is called with each plan and may raise to stop there. It returns whether a person had to
    answer. That takes time, so the plan is made again, and carried out only if it is still the same;
    otherwise the new plan is shown."""
    done, steps = Done(), Plan()
    plan, facts = look_and_plan()
    for _ in range(ROUNDS):
        while plan and before(plan):
            shown = plan
            plan, facts = look_and_plan()
            if plan == shown:
                break
        if not plan:
            return Rebuilt(steps, done, facts)
        act(plan, done)
        steps = Plan(steps.stages + plan.stages)
        plan, facts = look_and_plan()
    if plan:
        raise OverweaveError(
            "after the changes the store still lacks records:\n"
            + "\n".join(f"    {step}" for step in plan.steps),
            hint="run the same command again: containers come and go",
        )
    return Rebuilt(steps, done, facts)


def _know(session: Session, facts: FleetFacts) -> dict[str, Remembered]:
    return each(
        session.fleet.names,
        lambda name: remembered.gather_remembered(session.hosts[name], facts.hosts[name]),
        cancel=session.cancel,
    ).all()


def _both(first: dict[str, Remembered], again: dict[str, Remembered]) -> dict[str, Remembered]:
    """Only the containers that were there both times."""
    return {
        host: replace(known, joined=tuple(j for j in known.joined if j in first[host].joined))
        for host, known in again.items()
    }
