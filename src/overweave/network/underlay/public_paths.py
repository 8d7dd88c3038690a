"""Whether hosts talk over a public network, and whether anything protects their packets there. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.ip import is_ipv6, is_private_address
from overweave.core.model import ENCRYPTED
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import find_fleet_networks
from overweave.remote.facts.fleet import FleetFacts

from .addresses import choose_underlay_addresses
from .members import find_member_addresses
from .private_subnet import is_public_address


def select_public_addresses(facts: FleetFacts, addresses: Mapping[str, str]) -> dict[str, str]:
    """Return those of the hosts' addresses that are public. A single host talks to nobody, and has none."""
    if len(addresses) < 2:
        return {}
    return {
        name: address
        for name, address in addresses.items()
        if address and is_public_address(address, facts.hosts[name].interfaces)
    }


def find_public_addresses(facts: FleetFacts) -> dict[str, str]:
    """Return the public addresses over which the hosts would talk after a deployment without a tunnel."""
    return select_public_addresses(facts, _list_future_addresses(facts))


def is_on_public_ipv6(facts: FleetFacts) -> bool:
    """Return whether a deployment would put the overlay on public IPv6, where only IPsec can protect it.

    A single host counts too, because a network can't get IPsec later, when the second host joins.
    """
    if facts.fleet.tunnel or not backend_of(facts.fleet).traits.encrypts_networks:
        return False
    addresses = _list_future_addresses(facts).values()
    return any(is_ipv6(address) and not is_private_address(address) for address in addresses)


def _list_future_addresses(facts: FleetFacts) -> dict[str, str]:
    addresses = {name: chosen.address for name, chosen in choose_underlay_addresses(facts)[0].items()}
    if backend_of(facts.fleet).traits.keeps_addresses:
        # A node behind NAT may be known by its router's address.
        addresses |= {name: known for name, known in find_member_addresses(facts).items() if known}
    return addresses


def find_public_sides(facts: FleetFacts) -> dict[str, str]:
    """Return a public IPv4 address of each host that advertises a private one, if other hosts advertise
    public ones. The tunnel's packets from and to those may pass only there."""
    underlay = {name: chosen.address for name, chosen in choose_underlay_addresses(facts)[0].items()}
    public, sides = select_public_addresses(facts, underlay), {}
    for host in (facts.hosts[name] for name in underlay if public and name not in public):
        own = (str(a.ip) for i in host.interfaces.all if not i.is_dockers for a in i.addresses)
        if candidates := [address for address in own if not is_private_address(address)]:
            sides[host.name] = host.reached_at if host.reached_at in candidates else candidates[0]
    return sides


def is_tunnel_declined(facts: FleetFacts) -> bool:
    """Return whether the user has declined the tunnel, now or earlier. What a new host remembers may be
    about another fleet, and does not count."""
    members = find_member_addresses(facts)
    return facts.fleet.declines_tunnel or any(facts.hosts[name].declines_tunnel for name in members)


def has_ipsec(facts: FleetFacts, main_options: Mapping[str, str]) -> bool:
    """Return whether the engines encrypt all of the fleet's networks, given the options of the main one."""
    return (
        ENCRYPTED in main_options
        and backend_of(facts.fleet).traits.encrypts_networks
        and all(ENCRYPTED in network.options for network in find_fleet_networks(facts).values())
    )


def inherits_ipsec(facts: FleetFacts, existing_options: Mapping[str, str] | None) -> bool:
    """Return whether a further network gets the main one's IPsec, because nothing else would protect it on a
    public network. ``existing_options`` are its own, if it exists: then it stays as it is."""
    if not any(ENCRYPTED in options for options in _list_main_options(facts)):
        return False
    is_public = bool(find_public_addresses(facts)) or is_on_public_ipv6(facts)
    if existing_options is not None:
        return ENCRYPTED in existing_options and is_public
    return not (facts.fleet.tunnel or is_tunnel_declined(facts)) and is_public


def _list_main_options(facts: FleetFacts) -> list[Mapping[str, str]]:
    """Return the main network's options as they are wanted, and as each host has them."""
    main = facts.fleet.network
    return [main.options, *(found.options for h in facts.hosts.values() if (found := h.network(main.name)))]
