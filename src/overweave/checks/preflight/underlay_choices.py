"""The addresses and the MTU that a deployment takes below the overlay, each with the reason. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.interface.lookup import find_subnet_manager
from overweave.network.planning.network import compute_needed_underlay_mtu, find_matching_overlay
from overweave.network.tunnel.connections import get_recorded_endpoints
from overweave.network.underlay.addresses import INFERRED_REASONS, choose_underlay_addresses
from overweave.network.underlay.private_subnet import REASON_PRIVATE_SUBNET
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

FAILED_PATH_CHECKS = ("pairs.", "route.peer", "addresses.source", "firewall.input", "firewall.output")
"""How the names of the checks begin whose errors say that hosts don't reach each other."""


@frozen
class ChosenAddress:
    """The underlay address chosen for a host, with the reason. ``endpoints`` are the HOST:PORT values at
    which the other hosts reach its tunnel."""

    host: str
    address: str
    interface: str
    why: str
    endpoints: tuple[str, ...]


@frozen
class UnderlayChoices:
    """The addresses and the MTU that a deployment uses, with the reasons.

    ``mtu`` is the underlay's, in bytes; with a tunnel that exists, the tunnel's own.
    """

    addresses: tuple[ChosenAddress, ...]
    mtu: int | None
    mtu_why: str


def collect_underlay_choices(facts: FleetFacts) -> UnderlayChoices:
    """Return the addresses and the MTU that follow from a preflight's ``facts``. Hosts for which no address
    was found are left out."""
    reached = facts.survey.reached if facts.survey else get_recorded_endpoints(facts)
    endpoints = group_by_key((name, endpoint) for (_, name), endpoint in reached.items())
    addresses = tuple(
        ChosenAddress(
            name,
            advertise.address,
            advertise.interface,
            advertise.why,
            tuple(sorted({*endpoints.get(name, ())})),
        )
        for name, advertise in choose_underlay_addresses(facts)[0].items()
    )
    return UnderlayChoices(addresses, *_determine_mtu(facts))


def _determine_mtu(facts: FleetFacts) -> tuple[int | None, str]:
    """Return the underlay's MTU, and the reason for it."""
    underlay = choose_underlay_addresses(facts)[0].values()
    if facts.fleet.network.mtu:
        manager = find_subnet_manager(facts.fleet)
        return facts.fleet.network.mtu, f"{manager} passes it" if manager else "it was given"
    if network := find_matching_overlay(facts):
        return compute_needed_underlay_mtu(network, facts), "the network has it"
    if tunnels := [host.tunnel.settings.mtu for host in facts.hosts.values() if host.tunnel.settings]:
        return min(tunnels), "the tunnel has it"
    if path := facts.bottleneck:
        passes = "passes no more" if path.measured else "could not be measured"
        return path.mtu, f"the path from {path.source} to {path.target} {passes}"
    return min(
        (advertise.mtu for advertise in underlay), default=None
    ), "the smallest of the hosts' interfaces"


def find_failed_private_addresses(facts: FleetFacts, findings: Iterable[Finding]) -> tuple[set[str], str]:
    """Return the private addresses that were preferred to public ones and have not passed a preflight, with
    the reason. ``facts`` and ``findings`` are that preflight's."""
    underlay = choose_underlay_addresses(facts)[0].values()
    if not (preferred := {a.address for a in underlay if a.why == REASON_PRIVATE_SUBNET}):
        return set(), ""
    errors = (f for f in findings if f.severity is Severity.ERROR and f.check.startswith(FAILED_PATH_CHECKS))
    ends = facts.pairs.ends if facts.pairs else {}
    reasons = (
        *(f"{found.where}: {found.seen}" if found.where else found.seen for found in errors),
        *(f"{name}: nothing was measured: {end.lost}" for name, end in ends.items() if end.lost),
    )
    return (preferred, reasons[0]) if reasons else (set(), "")


def explain_underlay_choices(facts: FleetFacts) -> Iterator[str]:
    """Yield messages that explain the automatically chosen addresses, tunnel endpoints and MTU, if these are
    not obvious and not deployed yet."""
    result = collect_underlay_choices(facts)
    new = [
        choice
        for choice in result.addresses
        if choice.why in (*INFERRED_REASONS, REASON_PRIVATE_SUBNET)
        and facts.hosts[choice.host].before is None
    ]
    for why, same_reason in group_by_key((choice.why, choice) for choice in new).items():
        listed = abbreviate_names(
            [f"{choice.host} {choice.address} ({choice.interface})" for choice in same_reason]
        )
        yield f"chose {listed}: ssh reaches each at another address, and this is {why}"
    if endpoint_texts := [
        f"{choice.host} at {' or '.join(choice.endpoints)}" for choice in new if choice.endpoints
    ]:
        yield f"chose the tunnel's endpoints: {abbreviate_names(endpoint_texts)}"
    if facts.bottleneck and facts.bottleneck.mtu == result.mtu and not find_matching_overlay(facts):
        widest = max(choice.mtu for choice in choose_underlay_addresses(facts)[0].values())
        yield f"chose the MTU {result.mtu}, although interfaces have {widest}: {result.mtu_why}"
