"""Where the nodes of a swarm reach each other, as its engines say. Hosts that join do as the others. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.model import MANAGER_PORT
from overweave.overlay.addresses import Advertise, addresses, choose_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.parsing import ip


def manager_ports(facts: FleetFacts) -> dict[str, int]:
    """The TCP port at which each host manages the swarm, or would."""
    members = {name: facts.hosts[name].member for name in facts.fleet.names}
    by_address = {a: port for member in members.values() for a, port in member.managers.items()}
    usual = min(by_address.values(), default=MANAGER_PORT)
    return {name: by_address.get(member.address, usual) for name, member in members.items()}


def control_addresses(facts: FleetFacts) -> dict[str, Advertise]:
    """The address of each host for the gossip and the managers. It is the one for VXLAN, unless the swarm
    keeps the two apart (``--data-path-addr``)."""
    data, _ = addresses(facts)
    hosts = {name: facts.hosts[name] for name in data}
    nodes = {name: ip(member.address) for name, host in hosts.items() if (member := host.member).active}
    if all(address == hosts[name].advertised for name, address in nodes.items()):
        return data
    # The inventory's `advertise:` is the address for containers.
    given = {
        name: (replace(facts.fleet.host(name), advertise=None), host.interfaces, host.reached_at)
        for name, host in hosts.items()
    }
    return data | choose_addresses(given, nodes)[0]


def routers(facts: FleetFacts, *, control: bool = False) -> dict[str, str]:
    """Nodes that are known by the address of a router in front of them, as in clouds, with that address."""
    nodes = {name: host for name, host in facts.hosts.items() if host.member.active}
    known = {n: ip(host.member.address) if control else host.advertised for n, host in nodes.items()}
    return {name: address for name, address in known.items() if nodes[name].is_behind(address)}
