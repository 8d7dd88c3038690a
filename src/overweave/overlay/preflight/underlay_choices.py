"""The addresses and the MTU that a deployment takes below the overlay, each with the reason. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.overlay.interface.lookup import find_subnet_manager
from overweave.overlay.planning.network import compute_needed_underlay_mtu, find_matching_overlay
from overweave.overlay.tunnel.connections import get_recorded_endpoints
from overweave.overlay.underlay.addresses import INFERRED_REASONS, choose_underlay_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names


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
        return compute_needed_underlay_mtu(
            network, (advertise.address for advertise in underlay)
        ), "the network has it"
    if tunnels := [host.tunnel.settings.mtu for host in facts.hosts.values() if host.tunnel.settings]:
        return min(tunnels), "the tunnel has it"
    if path := facts.bottleneck:
        passes = "passes no more" if path.measured else "could not be measured"
        return path.mtu, f"the path from {path.source} to {path.target} {passes}"
    return min(
        (advertise.mtu for advertise in underlay), default=None
    ), "the smallest of the hosts' interfaces"


def explain_underlay_choices(facts: FleetFacts) -> Iterator[str]:
    """Yield messages that explain the automatically chosen addresses, tunnel endpoints and MTU, if these are
    not obvious and not deployed yet."""
    result = collect_underlay_choices(facts)
    new = [
        choice
        for choice in result.addresses
        if choice.why in INFERRED_REASONS and facts.hosts[choice.host].before is None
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
