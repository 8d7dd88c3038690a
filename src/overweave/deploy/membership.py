"""The parts from which operations/hosts.py adds, removes and replaces hosts.

The planners raise `Refused`, or `FleetError` with several of them, for everything that prevents the change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial

from overweave.checks.doctor.examine import examine, gather_live
from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_record import find_unproven_networks
from overweave.core.errors import Refused, raise_refusals
from overweave.core.model import ALL_AT_ONCE, Host
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.converge import converge
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import list_anchored_networks
from overweave.fleet.session import Session
from overweave.network.engines import python
from overweave.network.firewall import plans as firewall
from overweave.network.guard.plans import plan_guard_narrowing, plan_guard_removal
from overweave.network.planning.abandoned import plan_readmission
from overweave.network.planning.fence import list_fenced_hosts
from overweave.network.planning.leaving import LEAVE_REASON
from overweave.network.tunnel import phases as tunnel
from overweave.network.tunnel.connections import find_lost_host_address
from overweave.network.units import monitor, mtu_probing
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.docker import networks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import Plan, Stage

from . import changes
from .declared.plan import has_declared_networks, plan_departing_host_cleanup
from .model import DeploymentRequest
from .open_firewalls import gather_firewall_rules
from .preflight import run_preflight
from .project_losses import has_services, list_abandoned_hosts, require_empty_host
from .run import plan_main_network

MAX_REMOVAL_ROUNDS = 4
"""How many plans may follow each other until no host knows the removed one: a late packet can bring FDB
entries back."""

BeforeApply = Callable[[Plan], object]
"""Called with the plan before anything changes. It may raise to stop there."""


def plan_successor(session: Session, name: str, removal: Plan) -> Plan:
    """Plan the main network for a new machine, from the state that the dead one's ``removal`` will leave."""
    checked, facts = run_preflight(session)
    facts = backend_of(facts.fleet).removal.facts_after(facts, removal)
    # The dead host seems to be left out of a change of all members. The next plan judges that anew.
    findings = tuple(found for found in checked.findings if not found.fix.startswith(NAME_ALL_HOSTS))
    checked = replace(checked, findings=findings)
    return plan_main_network(session, DeploymentRequest(about=(name,)), facts, checked).plan


def list_shut_out_hosts(facts: FleetFacts, names: Collection[str]) -> set[str]:
    """Return those of the named hosts that a fail-over has shut out."""
    return (list_abandoned_hosts(facts) | list_fenced_hosts(facts)) & {*names}


def plan_next_readmission(session: Session, names: Collection[str], done: Done | None = None) -> Plan:
    """Plan the next steps that let shut-out hosts join again, if they still take themselves for members."""
    backend = backend_of(session.fleet)
    if not any(backend.removal.is_forgotten(session.found, name) for name in names):
        return Plan()
    checkup, live = examine(session)
    own = [fault for fault in checkup.faults if fault.finding.host in names]
    steps = done.steps if done else []
    return plan_readmission(live.facts) or backend.checks.first_repair(session, live.facts, own, steps)


def readmit_hosts(
    session: Session, names: Collection[str], plan: Plan, before_apply: Callable[[Plan], object]
) -> Plan:
    """Apply the first ``plan`` of a readmission, and those that follow it. Return all applied stages."""
    stages: list[Stage] = []
    done = Done()
    while plan and plan.stages[0] not in stages:
        before_apply(plan)
        changes.apply_plan(session, plan, done)
        stages += plan.stages
        gather_facts(session)
        plan = plan_next_readmission(session, names, done)
    return Plan(tuple(stages))


def plan_remove_live_host(
    session: Session, name: str, *, disconnect: bool = False, address: str = ""
) -> tuple[Plan, str]:
    """Return the plan that removes a reachable host from the network, and the host's address, which is looked
    up unless given.

    ``disconnect`` allows taking the users' containers on that host off the network.
    """
    if session.fleet.names == (name,):
        hint = "to remove the overlay from it, run `overweave destroy-overlay`"
        raise Refused("it is the only host", host=name, hint=hint)
    live = gather_live(session)
    if not disconnect:
        require_empty_host(live.facts, name)
    address = address or live.vteps.get(name, "")
    removal = backend_of(session.fleet).removal
    plan, address = removal.plan_leave(session, live, name, address, disconnect=disconnect)
    out_of_tunnel = tunnel.plan_host_leaving_tunnel(live.facts, name, address)
    vacated = python.list_vacated_hosts(live.facts, (name,), plan)
    cleanup = Plan(
        _plan_guards_without(live.facts, name, address).stages
        + plan_guard_removal(live.facts, (name,), vacated, plan).stages
        + mtu_probing.plan_mtu_probing_removal(live.facts, vacated).stages
        + python.plan_python_removal(live.facts, vacated, plan).stages
    )
    first_stages = monitor.plan_monitor_host_removal(
        live.facts, name, address
    ).stages + _plan_declared_networks_removal(session, live, name)
    plan = Plan(first_stages + plan.stages + out_of_tunnel.stages + cleanup.stages)
    return _add_firewall_stages(session, live.facts, plan, name, address), address


def _plan_guards_without(facts: FleetFacts, name: str, *addresses: str) -> Plan:
    """Plan that the other hosts' guards no longer admit the host ``name``, which has these ``addresses``."""
    others = facts.with_fleet(facts.fleet.only({*facts.fleet.names} - {name}))
    return plan_guard_narrowing(others, firewall.collect_host_addresses(facts, name, addresses))


def _add_firewall_stages(session: Session, facts: FleetFacts, plan: Plan, name: str, *addresses: str) -> Plan:
    """Add the firewall changes to a plan that removes the host ``name``, which has these ``addresses``.

    A host that takes over as manager or store server gets its rules first. The rules for the removed host are
    deleted last.
    """
    if facts.fleet.open_firewall:
        staying = {*facts.fleet.names} - {name}
        fleet = backend_of(facts.fleet).roles_after(facts.fleet, plan).only(staying)
        facts_after = gather_firewall_rules(session, facts.with_fleet(fleet))
        opened = firewall.plan_firewall_opening(facts_after)
        closed = firewall.plan_firewall_closing(
            facts_after, opened, gone=firewall.collect_host_addresses(facts, name, addresses)
        )
        plan = Plan(opened.stages + plan.stages + closed.stages)
    return Plan(plan.stages + firewall.plan_firewall_removal(facts, {name} & facts.hosts.keys()).stages)


def _plan_declared_networks_removal(session: Session, live: Live, name: str) -> tuple[Stage, ...]:
    """Return the stages that remove the inventory's networks from a host.

    Raises `Refused` if these networks have containers that Overweave did not connect.
    """
    if not has_declared_networks(live.facts.hosts[name]):
        return ()
    host_networks = networks.gather_networks(session.hosts[name], devices=False)
    reconciliation = plan_departing_host_cleanup(live.facts, host_networks, LEAVE_REASON)
    raise_refusals(reconciliation.refused)
    return reconciliation.plan.stages


def plan_remove_dead_host(
    session: Session, name: str, host: Host | None, *, address: str = ""
) -> tuple[Plan, str]:
    """Plan removing a dead host from the overlay and from the remaining hosts' monitors and firewalls.
    Return the plan and the dead host's address.

    ``host`` is the dead host's inventory entry, if any; ``address`` is its old address, if the user named
    it.
    """
    plan, address = plan_forgetting(session, name, host, address=address)
    plan = Plan(plan.stages + monitor.plan_monitor_host_removal(session.found, name, address).stages)
    addresses = (address, host.access.address if host else name)
    if not backend_of(session.fleet).traits.tells_dead_hosts:
        plan = Plan(plan.stages + _plan_guards_without(session.found, name, *addresses).stages)
    return _add_firewall_stages(session, session.found, plan, name, *addresses), address


def plan_forgetting(session: Session, name: str, host: Host | None, *, address: str = "") -> tuple[Plan, str]:
    """Like `plan_remove_traces`, but first shut the host out if it may return with services of projects."""
    plan, address = plan_remove_traces(session, name, host, address=address)
    if not has_services(session.found, {name, address, host.name if host else name}):
        return plan, address
    shutting_out = backend_of(session.fleet).removal.plan_shut_out(session.found, address)
    return Plan(shutting_out.stages + plan.stages), address


def plan_remove_traces(
    session: Session, name: str, host: Host | None, *, address: str = ""
) -> tuple[Plan, str]:
    """Return the plan that removes a dead host from the overlay, and the address that the host had.

    If the session has a host of that name, it is a new machine, and only the old machine's traces are
    removed. ``host`` is the inventory's entry; ``address`` is the old address, if the user named it.
    """
    live = gather_live(session)
    overlay_address = find_lost_host_address(
        live.facts, {name, address, host.access.address if host else name} - {""}
    )
    plan, address = backend_of(session.fleet).removal.plan_forget(
        session, live, name, host, overlay_address or address
    )
    if not overlay_address:
        return plan, address
    others = live.facts.with_fleet(live.fleet.only({*live.fleet.names} - {name}))
    return Plan(plan.stages + tunnel.plan_tunnel_peer_removal(others, overlay_address).stages), address


def remove_dead_host(session: Session, name: str, host: Host | None, before_apply: BeforeApply) -> None:
    """Make the other hosts forget a lost host during a fail-over, and prove their networks. ``host`` is its
    inventory entry, if any."""
    replan = partial(plan_remove_dead_host, session, name, host)
    plan, address = replan()
    before_apply(plan)
    prove_remaining_hosts(session, session.fleet.names, apply_until_removed(session, plan, address, replan))


def apply_until_removed(
    session: Session, plan: Plan, address: str, replan: Callable[..., tuple[Plan, str]]
) -> Plan:
    """Apply a host's removal plan, then further plans from ``replan``, until nothing of the host at
    ``address`` is left. Return all applied stages."""
    done = Done()
    return converge(
        plan,
        lambda next_plan: changes.apply_plan(session, next_plan, done),
        lambda: replan(address=address)[0],
        rounds=MAX_REMOVAL_ROUNDS,
        failure_message="the host has left traces",
        hint="run the same command again; `overweave doctor` shows what else is wrong",
    )


def prove_remaining_hosts(session: Session, names: Collection[str], applied: Plan) -> Matrix | None:
    """Test connectivity between the remaining hosts after a removal was ``applied``.

    The test is skipped if a network is missing, or if nothing changed and this state has passed before.
    """
    backend = backend_of(session.fleet)
    remaining = session.with_fleet(backend.roles_after(session.fleet, applied).only(names))
    facts = gather_facts(remaining)
    if backend.plan_deploy(facts, ALL_AT_ONCE):
        session.progress(
            "", "`overweave deploy-overlay` has work on the other hosts: see `overweave plan-overlay`"
        )
    networks = list_anchored_networks(facts)
    for network in networks:
        if not all(host.network(network.name) for host in facts.hosts.values()):
            session.progress("", f"no proof: network {network.name} is missing on some of the other hosts")
            return None
    if not applied and not find_unproven_networks(remaining, facts, networks):
        return None
    return changes.proven(remaining, facts)
