"""`overweave migrate`: move a fleet from its cluster store to a swarm in place, host by host, with a proof
after each one. A rollback works as long as the store exists."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from overweave.backends.cluster_store.preflight import store
from overweave.backends.swarm.gather import ask_managers
from overweave.checks.gather import gather_facts
from overweave.checks.gather_details import gather_details
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.proof import proof_record
from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import OverweaveError, Refused, raise_refusals
from overweave.core.findings import Finding, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.model import CONSUL, SWARM
from overweave.deploy import changes
from overweave.fleet.converge import converge
from overweave.fleet.session import Session
from overweave.network.firewall.findings import replace_fixable_findings
from overweave.network.firewall.plans import plan_firewall_closing, plan_firewall_opening
from overweave.remote.facts.swarm import migration as facts_of_move
from overweave.remote.steps import Plan

from . import preflight as migration_preflight
from .to_store import check_rollback_losses, plan_turns_to_store
from .to_swarm import plan_store_removal, plan_turns_to_swarm
from .turn import MigrationState, MigrationTurn

SWARM_CHECK_PREFIXES = ("pairs.", "kernel.", "firewall.", "resources.", "identity.", "travel.")
"""The preflight checks that hosts need before their engines join a swarm."""
MAX_ROUNDS = 3


@frozen
class Migration:
    """A planned migration of the fleet between a Consul cluster store and a swarm.

    - ``to``: the target backend, `SWARM` or `CONSUL`.
    - ``turns``: the remaining parts of the migration in order, mostly one per host; empty if nothing is left
      to do.
    """

    to: str
    findings: tuple[Finding, ...]
    turns: tuple[MigrationTurn, ...]


def gather_migration_state(session: Session) -> MigrationState:
    """Read each host's state and migration progress. This switches the session to the Consul backend, even if
    some hosts are in the swarm already."""
    session.continue_with(replace(session.fleet, backend=CONSUL))
    facts = gather_facts(session)
    state = session.each(
        session.fleet.names,
        lambda name: facts_of_move.gather_migration(session.hosts[name], facts.hosts[name]),
    ).all()
    return MigrationState(facts, state)


def plan_migration(session: Session, to: str) -> Migration:
    """Plan what is left of a host-by-host migration to the backend ``to``: a swarm, or back to Consul.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents it.
    """
    site = gather_migration_state(session)
    if to == CONSUL:
        raise_refusals(
            check_rollback_losses(site, ask_managers(session, filter(site.joined, site.fleet.names)))
        )
        return Migration(to, (), plan_turns_to_store(site))
    problems, firewall_plan = _run_preflight(session, site)
    raise_refusals(findings_to_refusals(problems))
    firewall_turn = (MigrationTurn("", firewall_plan),) if firewall_plan else ()
    return Migration(to, tuple(problems), (*firewall_turn, *_plan_remaining_turns(site)))


def apply_migration(session: Session, migration: Migration) -> Matrix | None:
    """Migrate the hosts one by one, testing connectivity in between. Return the last test's result, or None
    if no test ran.

    Raises `OverweaveError` if a test fails, and then migrates no further host.
    """
    matrix, turns = None, migration.turns
    hosts = [turn.host for turn in turns if turn.host]

    def merge_turn_plans() -> Plan:
        """Join the plans of the migration's remaining parts into one."""
        return Plan(tuple(stage for turn in turns for stage in turn.plan.stages))

    def apply_turns(_: Plan) -> None:
        """Apply each remaining part of the migration, followed by its connectivity test if it has one."""
        nonlocal matrix
        for turn in turns:
            if turn.host in hosts:
                session.progress(turn.host, f"moving this host: {hosts.index(turn.host) + 1} of {len(hosts)}")
            changes.apply_plan(session, turn.plan)
            if turn.proves:
                matrix = _require_green_proof(session, migration.to, turn)

    def plan_again() -> Plan:
        """Read the hosts' state again, and return the plan for what is still left to migrate."""
        nonlocal turns
        site = gather_migration_state(session)
        turns = plan_turns_to_store(site) if migration.to == CONSUL else _plan_remaining_turns(site)
        return merge_turn_plans()

    converge(merge_turn_plans(), apply_turns, plan_again, rounds=MAX_ROUNDS)
    if migration.to == CONSUL and migration.turns:
        in_swarm = _narrow_session(session, SWARM, session.fleet.names)
        proof_record.forget_proofs(in_swarm, [in_swarm.fleet.network.name])
    return matrix


def plan_finish_migration(session: Session) -> Plan:
    """Plan the removal of the Consul cluster store, which ends a migration. Raises `Refused` unless all hosts
    have migrated to the swarm."""
    site = gather_migration_state(session)
    if not site.has_begun:
        return Plan()
    unmoved = [turn.host for turn in _plan_remaining_turns(site) if turn.host]
    if unmoved:
        raise Refused(
            f"these hosts have not moved yet: {', '.join(unmoved)}",
            hint="run `overweave migrate --to swarm` to continue, or `overweave migrate --to consul` to "
            "roll back",
        )
    raise_refusals(
        findings_to_refusals(
            [] if site.fleet.store.external else store.check_no_foreign_engines(site.facts, site.nodes)
        )
    )
    return plan_store_removal(site)


def finish_migration(session: Session, plan: Plan) -> None:
    """Apply the plan that removes the old cluster store, and close the firewall ports that it needed. The
    session goes on with the swarm as its backend."""
    changes.apply_plan(session, plan)
    session.continue_with(replace(session.fleet, backend=SWARM))
    facts = changes.update_guards(session)
    if session.fleet.open_firewall:
        changes.apply_plan(session, plan_firewall_closing(facts, Plan()))


def _run_preflight(session: Session, site: MigrationState) -> tuple[list[Finding], Plan]:
    """Return the preflight findings, and the plan that opens the firewalls for the swarm."""
    problems, firewall_plan = migration_preflight.check_migration_preconditions(site), Plan()
    if any(map(site.has_store_flags, site.fleet.names)) and not findings_to_refusals(problems):
        hosts = tuple(replace(host, manager=host.name in site.managers) for host in site.fleet.hosts)
        wanted = replace(site.fleet, backend=SWARM, hosts=hosts)
        facts = gather_details(session.with_fleet(wanted), site.facts.with_fleet(wanted))
        swarm_findings = [
            finding
            for finding in run_preflight_checks(facts)
            if finding.check.startswith(SWARM_CHECK_PREFIXES)
        ]
        problems += (
            replace_fixable_findings(swarm_findings, facts) if wanted.open_firewall else swarm_findings
        )
        firewall_plan = plan_firewall_opening(facts)
    return problems, firewall_plan


def _plan_remaining_turns(site: MigrationState) -> tuple[MigrationTurn, ...]:
    """Plan the per-host parts of the migration to a swarm that are not done yet."""
    return plan_turns_to_swarm(site, pool=migration_preflight.choose_swarm_pool(site))


def _require_green_proof(session: Session, to: str, turn: MigrationTurn) -> Matrix:
    """Test connectivity after one host's migration to the backend ``to``, and return the result. Raises
    `OverweaveError` if the test fails."""
    matrix = _prove_hosts(session, to, turn.proves)
    if not matrix.green:
        causes = "".join(f"\n    {cause.summary}" for cause in matrix.causes[:3])
        raise OverweaveError(
            f"after {turn.host} had moved, the proof failed for {changes.format_failed_pairs(matrix.red)}: "
            f"the other hosts were not touched{causes}",
            hint="fix that and run the same command again, or go back: `overweave migrate --to consul`",
        )
    return matrix


def _prove_hosts(session: Session, backend: str, names: Collection[str]) -> Matrix:
    """Prove the fleet's networks between the named hosts, which all use ``backend``. Return the first proof
    that failed, or else the main network's."""
    narrowed = _narrow_session(session, backend, names)
    return changes.proven(narrowed, gather_facts(narrowed))


def _narrow_session(session: Session, backend: str, names: Collection[str]) -> Session:
    """Return a copy of the session that covers only the named hosts, with ``backend`` as their backend."""
    return session.with_fleet(replace(session.fleet.only(names), backend=backend))
