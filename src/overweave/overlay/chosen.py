"""The addresses and the MTU that a deployment takes below the overlay, each with the reason. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import some

from .addresses import INFERRED, underlay_addresses
from .interface.lookup import find_subnet_manager
from .network import kept_overlay, underlay_mtu
from .tunnel.connections import recorded_endpoints


@frozen
class Address:
    """``endpoints``: the HOST:PORT at which the other hosts reach its tunnel."""

    host: str
    address: str
    interface: str
    why: str
    endpoints: tuple[str, ...]


@frozen
class Chosen:
    """``mtu`` is the underlay's, in bytes; with a tunnel that exists, the tunnel's own."""

    addresses: tuple[Address, ...]
    mtu: int | None
    mtu_why: str


def choices(facts: FleetFacts) -> Chosen:
    """``facts`` are those of a preflight. Hosts for which no address was found are left out."""
    reached = facts.survey.reached if facts.survey else recorded_endpoints(facts)
    endpoints = grouped((name, at) for (_, name), at in reached.items())
    addresses = tuple(
        Address(name, own.address, own.interface, own.why, tuple(sorted({*endpoints.get(name, ())})))
        for name, own in underlay_addresses(facts)[0].items()
    )
    return Chosen(addresses, *_mtu(facts))


def _mtu(facts: FleetFacts) -> tuple[int | None, str]:
    own = underlay_addresses(facts)[0].values()
    if facts.fleet.network.mtu:
        manager = find_subnet_manager(facts.fleet)
        return facts.fleet.network.mtu, f"{manager} passes it" if manager else "it was given"
    if network := kept_overlay(facts):
        return underlay_mtu(network, (one.address for one in own)), "the network has it"
    if tunnels := [host.tunnel.settings.mtu for host in facts.hosts.values() if host.tunnel.settings]:
        return min(tunnels), "the tunnel has it"
    if path := facts.bottleneck:
        passes = "passes no more" if path.measured else "could not be measured"
        return path.mtu, f"the path from {path.source} to {path.target} {passes}"
    return min((one.mtu for one in own), default=None), "the smallest of the hosts' interfaces"


def explanations(facts: FleetFacts) -> Iterator[str]:
    """A line for each choice that the user can't foresee, as long as it is still to be applied."""
    result = choices(facts)
    new = [one for one in result.addresses if one.why in INFERRED and facts.hosts[one.host].before is None]
    for why, alike in grouped((one.why, one) for one in new).items():
        listed = some([f"{one.host} {one.address} ({one.interface})" for one in alike])
        yield f"chose {listed}: ssh reaches each at another address, and this is {why}"
    if at := [f"{one.host} at {' or '.join(one.endpoints)}" for one in new if one.endpoints]:
        yield f"chose the tunnel's endpoints: {some(at)}"
    if facts.bottleneck and facts.bottleneck.mtu == result.mtu and not kept_overlay(facts):
        widest = max(one.mtu for one in underlay_addresses(facts)[0].values())
        yield f"chose the MTU {result.mtu}, although interfaces have {widest}: {result.mtu_why}"
