"""`overweave store-rebuild`: write the store's lost records again, from what the hosts know."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

from overweave.backends.cluster_store.connection import make_store_client
from overweave.backends.cluster_store.deploy import plan_store_start
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.facts.local_overlays import LocalOverlayState
from overweave.backends.cluster_store.gather import gather_for_store, gather_host_overlay_state
from overweave.backends.cluster_store.lost_records import is_store_data_gone
from overweave.backends.cluster_store.preflight import store
from overweave.core.errors import Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.deploy.changes import step_context
from overweave.fleet.converge import converge
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.apply.fleet_context import Done
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import records as store_records
from overweave.remote.steps import Plan

from .plan import plan_missing_records

MAX_ROUNDS = 3
"""The maximum number of plans in a row: the store first if it is down, then records that changed in
between."""


def gather_and_plan_rebuild(session: Session) -> Plan:
    """Gather facts and return the plan that writes what the store lacks now. Raises `Refused`, or
    `FleetError` with several of them, for everything that prevents the rebuild."""
    facts = gather_for_store(session)
    _, refused = choose_advertise_addresses(facts)
    findings = [*store.check_servers_in_fleet(facts), *store.check_store_placement(facts)]
    raise_refusals([*refused, *findings_to_refusals(findings)])
    session.progress("", "reading what the hosts know about their overlays")
    first_pass = gather_host_overlay_state(session, facts, session.fleet.names)
    if facts.part(ClusterFacts).led_store:
        tree = make_store_client(session).tree(store_records.ROOT_PREFIX)
        if session.fleet.store.is_etcd:
            # Engines write their keys with a trailing slash, which only Consul keeps.
            tree = {f"{key}/": value for key, value in tree.items()}
        # A container that has ended meanwhile has removed its own records.
        confirmed = {
            host: replace(
                remembered, joined=tuple(j for j in remembered.joined if j in first_pass[host].joined)
            )
            for host, remembered in gather_host_overlay_state(session, facts, session.fleet.names).items()
        }
        plan, refused = plan_missing_records(facts, confirmed, tree)
        raise_refusals(refused)
        return plan
    return plan_start_and_rebuild(facts, first_pass)


def plan_start_and_rebuild(facts: FleetFacts, hosts: Mapping[str, LocalOverlayState]) -> Plan:
    """Plan starting a store that does not answer, and rebuilding its records from the local state of
    ``hosts``.

    If the store may still have data, the plan only starts it, and a later plan adds what is missing.
    Raises `Refused` if the store can't start, or the records can't safely be rebuilt.
    """
    start = plan_store_start(facts)
    if not start:
        raise Refused(
            "no store runs, and the engine that would run it is down",
            host=facts.fleet.store_host.name,
            hint="start the engine: `systemctl start docker`",
        )
    if not is_store_data_gone(facts):
        return start
    plan, refused = plan_missing_records(facts, hosts, {})
    raise_refusals(refused)
    return Plan(start.stages + plan.stages) if plan else plan


def write_lost_records(
    session: Session, plan: Plan, confirm: Callable[[Plan], bool] = lambda plan: False
) -> Plan:
    """Apply a rebuild's ``plan``, and further ones until the store lacks no record. Return all that was done.

    ``confirm`` gets each plan first, may raise to stop, and returns whether it asked a person (see
    `converge`).
    """
    return converge(
        plan,
        partial(apply, context=step_context(session), done=Done()),
        partial(gather_and_plan_rebuild, session),
        confirm=confirm,
        rounds=MAX_ROUNDS,
        failure_message="the store still lacks records",
        hint="run the same command again: containers come and go",
    )
