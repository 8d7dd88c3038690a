"""`overweave leave-tunnel`: take a running overlay out of its encrypted tunnel."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from overweave.backends.routed.removal import plan_switch_to_vxlan
from overweave.backends.swarm.replace_address import apply_address_change, plan_address_change
from overweave.checks.gather import gather_facts
from overweave.checks.preflight.migration import check_no_migration_running
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_target import refuse_without_network
from overweave.core.errors import Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.model import Batch, Fleet
from overweave.deploy import changes
from overweave.deploy.model import DeploymentRequest
from overweave.deploy.open_firewalls import gather_firewall_rules
from overweave.deploy.run import deploy_main_network
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.session import Session
from overweave.network.firewall.plans import plan_firewall_closing, plan_firewall_opening
from overweave.network.planning.network import compute_needed_underlay_mtu, find_existing_overlay
from overweave.network.tunnel.connections import add_recorded_survey, require_all_peers_named
from overweave.network.tunnel.default import plan_remembering_decline
from overweave.network.tunnel.move import plan_move_out_of_tunnel
from overweave.network.tunnel.phases import plan_tunnel_removal
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.underlay.members import find_member_addresses
from overweave.network.underlay.public_paths import has_ipsec, select_public_addresses
from overweave.network.underlay.tunnel_interface import get_tunnel_ips
from overweave.network.units import monitor
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, abbreviate_names


@frozen
class TunnelExit:
    """The plans that take the overlay out of its tunnel, in order, and the ``facts`` behind them."""

    facts: FleetFacts
    phases: tuple[Plan, ...]

    @property
    def plan(self) -> Plan:
        return Plan(tuple(stage for phase in self.phases for stage in phase.stages))


def list_hosts_to_readdress(facts: FleetFacts) -> list[str]:
    """Return the hosts that must switch from advertising their WireGuard address to their ordinary address,
    in the order of switching.

    A host whose switch has begun comes first, and swarm managers or store servers come last.
    """
    fleet = facts.fleet
    keeping = fleet.tunnel.keeping if fleet.tunnel else fleet.names
    inside = [
        name for name in fleet.names if name not in keeping or (fleet.tunnel and facts.hosts[name].rejoining)
    ]
    return sorted(inside, key=lambda name: (not facts.hosts[name].rejoining, name in fleet.control_plane))


def describe_new_addresses(facts: FleetFacts) -> str:
    """Return a notice that says which hosts must stop advertising their WireGuard address, and what that
    interrupts. Return "" if no host must."""
    inside = list_hosts_to_readdress(facts)
    cost = backend_of(facts.fleet).removal.readdress_cost
    introduction = (
        f"The overlay knows {abbreviate_names(inside)} by addresses in the tunnel, "
        "so first each gets its own."
    )
    return f"{introduction} {cost}." if inside else ""


def plan_leave_tunnel(session: Session, facts: FleetFacts, batch: Batch) -> TunnelExit:
    """Plan taking the overlay's traffic out of the WireGuard tunnel and removing the tunnel.

    The plan applies once no host advertises a tunnel address. ``batch`` limits how many engines restart at
    once. Raises `Refused` for everything that prevents the change.
    """
    if not facts.fleet.tunnel:
        main = find_existing_overlay(facts)
        decline = _plan_decline(facts) if main and not has_ipsec(facts, main.options) else Plan()
        return TunnelExit(facts, (decline, plan_tunnel_removal(facts, facts.fleet.names)))
    raise_refusals(findings_to_refusals(check_no_migration_running(facts)))
    require_all_peers_named(facts)
    if not any(host.rejoining for host in facts.hosts.values()):
        refuse_without_network(session, facts)
    if list_hosts_to_readdress(facts):
        raise_refusals(_check_direct_reachability(facts))
    return TunnelExit(facts, _plan_phases(session, facts, batch))


def _plan_phases(session: Session, facts: FleetFacts, batch: Batch) -> tuple[Plan, ...]:
    """Return the plans, in order, that take traffic out of the WireGuard tunnel and then remove it.

    They are separate because the traffic change can be rolled back only while the tunnel exists.
    """
    monitors = monitor.plan_monitor_readdress(facts, leaves_tunnel=True)
    move = plan_move_out_of_tunnel(facts, batch, plan_switch_to_vxlan(facts))
    parts = (move, monitors, _plan_decline(facts), plan_tunnel_removal(facts, facts.fleet.names))
    if not facts.fleet.open_firewall:
        return parts
    facts_without_tunnel = gather_firewall_rules(session, facts.with_fleet(replace(facts.fleet, tunnel=None)))
    opened = plan_firewall_opening(facts_without_tunnel)
    return opened, *parts, plan_firewall_closing(facts_without_tunnel, opened)


def _plan_decline(facts: FleetFacts) -> Plan:
    """Plan that the hosts remember a declined tunnel, if the overlay's members have public addresses.

    On a private network there is no default to decline, and a first public host is a new question.
    """
    members, underlay = find_member_addresses(facts), choose_underlay_addresses(facts)[0]
    addresses = {name: own.address for name, own in underlay.items() if name in members}
    return plan_remembering_decline(facts) if select_public_addresses(facts, addresses) else Plan()


def _check_direct_reachability(facts: FleetFacts) -> list[Refused]:
    """Return a refusal for each host that other hosts can reach only through the tunnel."""
    survey, underlay = add_recorded_survey(facts).survey, choose_underlay_addresses(facts)[0]
    assert survey is not None
    refused = []
    for name, advertise in underlay.items():
        reached_at = {
            other: survey.reached.get((other, name), "").rpartition(":")[0]
            for other in underlay
            if other != name
        }
        if others := [other for other, address in reached_at.items() if address != advertise.address]:
            refused.append(
                Refused(
                    f"without the tunnel, {abbreviate_names(others)} would not reach it at "
                    f"{advertise.address}",
                    host=name,
                    hint=f"keep the tunnel, or run `overweave remove-host {name}` first",
                )
            )
    return refused


def leave_tunnel(
    session: Session, planned: TunnelExit, batch: Batch, before_apply: Callable[[Plan], object]
) -> tuple[Plan, Matrix | None]:
    """Take the overlay out of its WireGuard tunnel, and return the applied plan with the proof that has
    failed on the way, if any. The overlay is then still in the tunnel.

    ``before_apply`` is called with the plan of each host that gets a new address.
    """
    facts = planned.facts
    network, existing = session.fleet.network, find_existing_overlay(facts)
    if network.mtu and existing and (mtu := compute_needed_underlay_mtu(existing)) != network.mtu:
        session.progress("", f"the network keeps its size: write `mtu: {mtu}` into the inventory afterwards")
        session.continue_with(replace(session.fleet, network=replace(network, mtu=mtu)))
    stages: list[Stage] = []
    moves_at_once = facts.fleet.tunnel and plan_switch_to_vxlan(facts)
    for name in () if moves_at_once else list_hosts_to_readdress(facts):
        session.continue_with(_with_own_address(session.fleet, name))
        plan, matrix = _readdress_host(session, name, before_apply)
        stages += plan.stages
        if matrix.failed:
            return Plan(tuple(stages)), matrix
    phases = _plan_phases(session, gather_facts(session), batch) if stages else planned.phases
    for plan in filter(None, phases):
        changes.apply_plan(session, plan)
        stages += plan.stages
    session.continue_with(replace(session.fleet, tunnel=None))
    changes.update_guards(session, gone=get_tunnel_ips(facts).values() if facts.fleet.tunnel else ())
    return Plan(tuple(stages)), None


def _readdress_host(
    session: Session, name: str, before_apply: Callable[[Plan], object]
) -> tuple[Plan, Matrix]:
    """Give a host the address that a deployment would choose now, and return the plan with its proof. A
    swarm's node has to join again for that."""
    if not session.fleet.in_swarm:
        done = deploy_main_network(session, DeploymentRequest(), before_apply)
        return done.plan, done.matrix or changes.proven(session, done.facts)
    plan = plan_address_change(session, gather_facts(session), name)
    before_apply(plan)
    apply_address_change(session, plan, name)
    return plan, changes.proven(session, session.found)


def _with_own_address(fleet: Fleet, name: str) -> Fleet:
    """Return a copy of the fleet's settings in which host ``name`` advertises its ordinary address instead
    of its WireGuard address."""
    assert fleet.tunnel is not None
    return replace(fleet, tunnel=replace(fleet.tunnel, keeping=fleet.tunnel.keeping | {name}))
