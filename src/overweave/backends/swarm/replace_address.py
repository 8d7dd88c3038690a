"""`overweave replace-address`: a host of a swarm gets another address."""

from __future__ import annotations

from dataclasses import replace
from shlex import quote

from overweave.checks.gather import gather_facts
from overweave.checks.gather_details import gather_details
from overweave.checks.preflight import firewall, paths, tunnel
from overweave.core.errors import OverweaveError, Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.waiting import holds_within
from overweave.deploy import changes
from overweave.deploy.open_firewalls import open_firewalls_first
from overweave.fleet.session import Session
from overweave.network.firewall.plans import plan_firewall_closing, plan_firewall_opening
from overweave.network.guard.plans import plan_guard
from overweave.network.tunnel.default import is_in_clear_unasked, plan_decline_records
from overweave.network.underlay.members import find_member_addresses
from overweave.network.underlay.public_paths import select_public_addresses
from overweave.network.units import monitor
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed import boot_unit
from overweave.remote.steps import Plan

from . import rejoin
from .managers import require_manager
from .rejoin_record import gather_connections, read_rejoin_record

CONTAINER_START_SECONDS = 120.0
REJOIN_COST = (
    "its containers run on, and are off the swarm's networks for some seconds; tasks of services restart"
)


def plan_address_change(session: Session, facts: FleetFacts, name: str) -> Plan:
    """Plan that the host ``name`` leaves the swarm and rejoins with its new address.

    If the swarm already has that address, the plan only updates the addresses in the settings of
    Overweave's monitoring service. Raises `Refused` if the host could not rejoin.
    """
    if not facts.fleet.in_swarm:
        raise Refused(
            "these hosts are not in a swarm",
            hint="without a swarm, `overweave deploy-overlay` gives a host its new address",
        )
    require_manager(facts)
    host = facts.hosts[name]
    if not host.running:
        raise Refused("its engine is down", host=name, hint="`systemctl start docker` there")
    if host.rejoining:
        record = read_rejoin_record(session.hosts[name])
    elif host.advertised == rejoin.choose_new_address(facts, name):
        return monitor.plan_monitor_readdress(facts)
    else:
        _refuse_first_public_address(facts, name)
        record = rejoin.make_rejoin_record(
            facts, name, gather_connections(session.hosts[name], facts.engines[name])
        )
    # A host that has left must be able to come back.
    future_facts = gather_details(session, rejoin.simulate_host_left(facts, name))
    problems = [
        f
        for check in (
            firewall.check_firewall_rules,
            paths.check_path_reachability,
            tunnel.check_tunnel_reachability,
        )
        for f in check(future_facts)
    ]
    raise_refusals(
        findings_to_refusals(
            firewall.apply_open_firewall_option(problems, future_facts)
            if facts.fleet.open_firewall
            else problems
        )
    )
    plan = rejoin.plan_rejoin(replace(facts, survey=future_facts.survey), name, record)
    opened = plan_firewall_opening(future_facts)
    parts = (
        opened,
        plan_guard(future_facts, plan),
        plan,
        monitor.plan_monitor_readdress(future_facts),
        plan_firewall_closing(future_facts, opened, gone=[host.advertised]),
        plan_decline_records(facts),
    )
    return Plan(tuple(stage for part in parts for stage in part.stages))


def _refuse_first_public_address(facts: FleetFacts, name: str) -> None:
    """Raise `Refused` if the host's new address would take a private fleet's traffic onto a public network,
    in clear. A fleet that is there already must be able to get a moved host back before it is encrypted."""
    is_private = not select_public_addresses(facts, find_member_addresses(facts))
    if is_private and is_in_clear_unasked(rejoin.simulate_host_left(facts, name)):
        raise Refused(
            "its new address is public, and the overlay is not encrypted",
            host=name,
            hint="run `overweave deploy-overlay --encrypt` first. If its old address is gone already: "
            f"`overweave replace-address {quote(name)} --no-encrypt`, and encrypt afterwards",
        )


def apply_address_change(session: Session, plan: Plan, name: str) -> None:
    """Open the firewalls, apply the plan that changes the address of host ``name``, and wait for its
    containers."""
    former_address = session.found.hosts[name].advertised
    plan, _ = open_firewalls_first(
        session, plan, lambda: plan_address_change(session, gather_facts(session), name)
    )
    try:
        changes.apply_plan(session, plan)
    except OverweaveError as e:
        e.also.append("the same command resumes from here")
        raise
    changes.update_guards(session, gone=[former_address])
    _await_containers(session, name)


def _await_containers(session: Session, name: str) -> None:
    """Wait until the boot unit has started the containers that could not start without the swarm.
    If that takes too long, the run fails at its end."""

    def have_started() -> bool:
        host = gather_facts(session).hosts[name]
        return not host.boot.running or all(container.running for container in host.containers)

    if not holds_within(CONTAINER_START_SECONDS, have_started, session.clock, interval=1):
        hint = f"`journalctl -u {boot_unit.UNIT}` there says which, and why"
        session.unstarted.append(OverweaveError("some containers have not started yet", host=name, hint=hint))
