"""Where the nodes of a swarm reach each other, as its engines say. Hosts that join do as the others. Pure."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.model import MANAGER_PORT
from overweave.fleet.interface.advertise import Advertise
from overweave.network.underlay.addresses import choose_addresses, choose_advertise_addresses
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.fleet import FleetFacts


def find_manager_ports(facts: FleetFacts) -> dict[str, int]:
    """Return each host's TCP port for swarm management; for a worker, the port that it would use as a
    manager."""
    members = {name: facts.hosts[name].member for name in facts.fleet.names}
    by_address = {a: port for member in members.values() for a, port in member.managers.items()}
    default_port = min(by_address.values(), default=MANAGER_PORT)
    return {name: by_address.get(member.address, default_port) for name, member in members.items()}


def choose_control_addresses(facts: FleetFacts) -> dict[str, Advertise]:
    """Return each host's address for swarm management traffic and gossip. It is the host's VXLAN address,
    unless the swarm separates the two with ``--data-path-addr``."""
    data_addresses, _ = choose_advertise_addresses(facts)
    hosts = {name: facts.hosts[name] for name in data_addresses}
    nodes = {
        name: normalize_ip(member.address) for name, host in hosts.items() if (member := host.member).active
    }
    if all(address == hosts[name].advertised for name, address in nodes.items()):
        return data_addresses
    # The inventory's `advertise:` is the address for containers.
    candidates = {
        name: (replace(facts.fleet.host(name), advertise=None), host.interfaces, host.reached_at)
        for name, host in hosts.items()
    }
    return data_addresses | choose_addresses(candidates, nodes)[0]


def find_nat_addresses(facts: FleetFacts, *, control: bool = False) -> dict[str, str]:
    """Return, by host, the external address of each swarm node that is behind NAT, as in clouds.

    ``control`` selects the address for management traffic instead of the one for VXLAN.
    """
    nodes = {name: host for name, host in facts.hosts.items() if host.member.active}
    known_addresses = {
        n: normalize_ip(host.member.address) if control else host.advertised for n, host in nodes.items()
    }
    return {name: address for name, address in known_addresses.items() if nodes[name].is_behind(address)}
