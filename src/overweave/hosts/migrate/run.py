"""`fab migrate`: move a fleet from its cluster store to a swarm in place, host by host, with a proof after
each one. A rollback works as long as the store exists."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from overweave.backends.cluster_store.preflight import store
from overweave.backends.swarm.gather import ask_managers
from overweave.core.errors import OverweaveError, Refused, refuse
from overweave.core.findings import Finding, refusals
from overweave.core.frozen import frozen
from overweave.core.model import CONSUL, SWARM
from overweave.overlay import changes
from overweave.overlay.converge import converge
from overweave.overlay.firewall.findings import once_opened
from overweave.overlay.firewall.plans import closing, opening
from overweave.overlay.gather import gather_facts
from overweave.overlay.gather_details import gather_details
from overweave.overlay.preflight.checks import findings
from overweave.overlay.proof import proof_record
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.remote.facts.swarm import migration as facts_of_move
from overweave.remote.steps import Plan

from . import preflight as migration_preflight
from .to_store import refusals_for_losses, to_store
from .to_swarm import finish, to_swarm
from .turn import Site, Turn

BETWEEN = ("pairs.", "kernel.", "firewall.", "resources.", "identity.", "travel.")
"""The preflight checks that hosts need before their engines join a swarm."""
ROUNDS = 3


@frozen
class Migration:
    """``to``: `SWARM` or `CONSUL`. ``turns`` is empty if nothing is left to do."""

    to: str
    findings: tuple[Finding, ...]
    turns: tuple[Turn, ...]


def gather_site(session: Session) -> Site:
    """Like `gather_facts` for a fleet with a store, whichever hosts have already moved."""
    session.continue_with(replace(session.fleet, backend=CONSUL))
    facts = gather_facts(session)
    state = session.each(
        session.fleet.names,
        lambda name: facts_of_move.gather_migration(session.hosts[name], facts.hosts[name]),
    ).all()
    return Site(facts, state)


def make_migration(session: Session, to: str) -> Migration:
    """Raises `Refused`, or `FleetError` with several of them, for everything that can't move."""
    site = gather_site(session)
    if to == CONSUL:
        refuse(refusals_for_losses(site, ask_managers(session, filter(site.joined, site.fleet.names))))
        return Migration(to, (), to_store(site))
    problems, opened = _check(session, site)
    refuse(refusals(problems))
    first = (Turn("", opened),) if opened else ()
    return Migration(to, tuple(problems), (*first, *_turns_to_swarm(site)))


def apply_migration(session: Session, migration: Migration, before: Callable[[Turn], None]) -> Matrix | None:
    """The last proof; None if there was nothing to do. ``before`` is called with each turn.

    Raises `OverweaveError` if a proof fails: the hosts whose turn had not come are unchanged.
    """
    matrix, turns = None, migration.turns

    def whole() -> Plan:
        return Plan(tuple(stage for turn in turns for stage in turn.plan.stages))

    def take_turns(_: Plan) -> None:
        nonlocal matrix
        for turn in turns:
            before(turn)
            changes.apply_plan(session, turn.plan)
            if turn.proves:
                matrix = _proven(session, migration.to, turn)

    def plan_again() -> Plan:
        nonlocal turns
        site = gather_site(session)
        turns = to_store(site) if migration.to == CONSUL else _turns_to_swarm(site)
        return whole()

    converge(whole(), take_turns, plan_again, rounds=ROUNDS)
    if migration.to == CONSUL and migration.turns:
        proof_record.forget_proof(_among(session, SWARM, session.fleet.names))
    return matrix


def make_finish(session: Session) -> Plan:
    """Raises `Refused` unless all hosts have moved."""
    site = gather_site(session)
    if not site.has_begun:
        return Plan()
    left = [turn.host for turn in _turns_to_swarm(site) if turn.host]
    if left:
        raise Refused(
            f"these hosts have not moved yet: {', '.join(left)}",
            hint="run `fab migrate --to swarm` to continue, or `fab migrate --to consul` to roll back",
        )
    refuse(refusals([] if site.fleet.store.external else store.others(site.facts, site.nodes)))
    return finish(site)


def finish_migration(session: Session, plan: Plan) -> Matrix:
    changes.apply_plan(session, plan)
    if session.fleet.open_firewall:
        facts = gather_facts(_among(session, SWARM, session.fleet.names))
        changes.apply_plan(session, closing(facts, Plan()))
    return _prove(session, SWARM, session.fleet.names)


def _check(session: Session, site: Site) -> tuple[list[Finding], Plan]:
    """The findings, and the plan that opens the firewalls for the swarm."""
    problems, opened = migration_preflight.findings(site), Plan()
    if any(map(site.has_flags, site.fleet.names)) and not refusals(problems):
        hosts = tuple(replace(host, manager=host.name in site.managers) for host in site.fleet.hosts)
        wanted = replace(site.fleet, backend=SWARM, hosts=hosts)
        facts = gather_details(session.with_fleet(wanted), site.facts.with_fleet(wanted))
        between = [finding for finding in findings(facts) if finding.check.startswith(BETWEEN)]
        problems += once_opened(between, facts) if wanted.open_firewall else between
        opened = opening(facts)
    return problems, opened


def _turns_to_swarm(site: Site) -> tuple[Turn, ...]:
    return to_swarm(site, pool=migration_preflight.pool(site))


def _proven(session: Session, to: str, turn: Turn) -> Matrix:
    matrix = _prove(session, to, turn.proves)
    if not matrix.green:
        causes = "".join(f"\n    {cause.summary}" for cause in matrix.causes[:3])
        raise OverweaveError(
            f"after {turn.host} had moved, the proof failed for {changes.red_pairs(matrix.red)}: "
            f"the other hosts were not touched{causes}",
            hint="fix that and run the same command again, or go back: `fab migrate --to consul`",
        )
    return matrix


def _prove(session: Session, to: str, names: Collection[str]) -> Matrix:
    part = _among(session, to, names)
    return changes.proven(part, gather_facts(part))


def _among(session: Session, backend: str, names: Collection[str]) -> Session:
    """A session for only these hosts, which all have the same backend by now."""
    return session.with_fleet(replace(session.fleet.only(names), backend=backend))
