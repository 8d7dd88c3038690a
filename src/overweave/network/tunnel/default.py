"""Encrypts a fleet whose hosts talk over public addresses, unless the user has declined that: with the
tunnel, or over IPv6 with Docker's IPsec. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from overweave.core.findings import Finding, Severity
from overweave.core.model import ENCRYPTED, Fleet, Tunnel
from overweave.fleet.layers import Layer, get_check_layer
from overweave.network.planning.network import find_existing_overlay
from overweave.network.underlay.members import find_member_addresses
from overweave.network.underlay.public_paths import (
    find_public_addresses,
    has_ipsec,
    is_on_public_ipv6,
    is_tunnel_declined,
)
from overweave.network.underlay.tunnel_interface import resolve_tunnel
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RecordBefore, Stage, abbreviate_names, make_plan
from overweave.remote.steps.tunnel_decline import ForgetDecline, RememberDecline

DECLINE_HINT = (
    "the tunnel is the default between public addresses; `overweave deploy-overlay --no-encrypt` declines "
    "it, and sends the containers' traffic in clear"
)
IPSEC_DECLINE_HINT = (
    "IPsec is the default between public IPv6 addresses; `overweave deploy-overlay --no-encrypt` declines "
    "it, and sends the containers' traffic in clear"
)
IPSEC_CHECKS = ("kernel.encryption", "engine.encryption", "network.attributes", "network.in-use")
"""The checks that may fail only because the main network is to have IPsec."""


def needs_default_tunnel(facts: FleetFacts) -> bool:
    """Return whether a deployment is to add the tunnel unasked."""
    return is_in_clear_unasked(facts) and not is_on_public_ipv6(facts)


def is_in_clear_unasked(facts: FleetFacts) -> bool:
    """Return whether the fleet's settings leave public traffic in clear without the user's word. While a
    member's engine is down, its address and its networks are unknown, and the answer waits for the next
    plan."""
    return (
        facts.fleet.tunnel is None
        and bool(find_public_addresses(facts))
        and not is_tunnel_declined(facts)
        and not has_ipsec(facts, facts.fleet.network.options)
        and all(facts.hosts[name].running for name in find_member_addresses(facts))
    )


def add_default_tunnel(facts: FleetFacts) -> Fleet:
    """Return the fleet with the tunnel that nobody has asked for."""
    return resolve_tunnel(replace(facts.fleet, tunnel=Tunnel(is_default=True)), facts.hosts)


def needs_default_ipsec(facts: FleetFacts) -> bool:
    """Return whether a deployment is to ask for IPsec on the main network, although the inventory doesn't."""
    options = facts.fleet.network.options
    return ENCRYPTED not in options and not is_tunnel_declined(facts) and is_on_public_ipv6(facts)


def add_ipsec(fleet: Fleet) -> Fleet:
    """Return the fleet with IPsec on its main network."""
    return replace(fleet, network=replace(fleet.network, options={**fleet.network.options, ENCRYPTED: ""}))


def has_default_ipsec(facts: FleetFacts) -> bool:
    """Return whether the main network has IPsec that the inventory doesn't name, and is to keep it. As with
    the tunnel, a later decline takes no encryption away."""
    main = find_existing_overlay(facts)
    is_unnamed = main is not None and ENCRYPTED in main.options.keys() - facts.fleet.network.options.keys()
    return is_unnamed and is_on_public_ipv6(facts)


def format_addresses(addresses: Mapping[str, str]) -> str:
    """Return the first few hosts with their addresses. A host may be named by its address."""
    return abbreviate_names(name if name == at else f"{name} at {at}" for name, at in addresses.items())


def add_decline_hint(findings: Iterable[Finding], fleet: Fleet, *, added_ipsec: bool) -> Iterator[Finding]:
    """Yield the findings. Each error that the default encryption may have caused also says how to do without
    it. ``added_ipsec``: whether this run has chosen IPsec."""
    is_default = fleet.tunnel is not None and fleet.tunnel.is_default
    hint = IPSEC_DECLINE_HINT if added_ipsec else DECLINE_HINT
    for found in findings:
        is_related = (added_ipsec and found.check in IPSEC_CHECKS) or (
            is_default and get_check_layer(found.check) not in (Layer.HOST, Layer.ENGINE)
        )
        if is_related and found.severity is Severity.ERROR:
            yield replace(found, fix=f"{found.fix}. Or do without: {hint}" if found.fix else hint)
        else:
            yield found


def plan_decline_records(facts: FleetFacts) -> Plan:
    """Plan that all hosts remember a declined tunnel, or forget that once they have one."""
    hosts = [facts.hosts[name] for name in facts.fleet.names]
    if facts.fleet.tunnel is None and is_tunnel_declined(facts):
        return plan_remembering_decline(facts)
    why = "the fleet has the tunnel" if facts.fleet.tunnel else "the fleet has not declined it"
    return make_plan(
        Stage("encryption", tuple(ForgetDecline(h.name, why) for h in hosts if h.declines_tunnel))
    )


def plan_remembering_decline(facts: FleetFacts) -> Plan:
    """Plan that all hosts remember a declined tunnel."""
    names = (name for name in facts.fleet.names if not facts.hosts[name].declines_tunnel)
    why = "later runs add none, even between public addresses"
    return make_plan(Stage("encryption", tuple(RememberDecline(name, why) for name in names)))


def describe_missing_encryption(fleet: Fleet, plan: Plan) -> str:
    """Return the line for the plan of a first deployment whose traffic is not encrypted; else ""."""
    new_hosts = {step.host for step in plan.steps if isinstance(step, RecordBefore)}
    if (
        fleet.tunnel
        or ENCRYPTED in fleet.network.options
        or len(fleet.names) < 2
        or new_hosts != {*fleet.names}
    ):
        return ""
    return "traffic between the hosts is not encrypted; --encrypt puts it into a tunnel"
