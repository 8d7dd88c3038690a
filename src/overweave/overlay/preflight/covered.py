"""Docker's own networks may cover addresses that hosts or containers need, and cut them off."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network

from overweave.core.findings import Finding, error, warning
from overweave.core.ip import ipv4_networks
from overweave.overlay.free_subnets import FIRST_OF_POOL, common, free_bridge_subnet, free_swarm_pool, known
from overweave.overlay.gateway_bridge import command, hosts_that_need_bridge
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.known import NeededSubnet
from overweave.remote.steps.networks import GATEWAY_BRIDGE

EXAMPLE = IPv4Network("10.255.252.0/22")


def gateway_bridges(facts: FleetFacts) -> Iterator[Finding]:
    """Bridges that are needed and can't be created: see `gateway_bridge`."""
    wanted = hosts_that_need_bridge(facts)
    if not wanted or free_bridge_subnet(facts):
        return
    for host, why in wanted.items():
        yield error(
            "covered.no-range",
            f"no private subnet is free for {GATEWAY_BRIDGE}, by which containers leave their host",
            matters=why,
            fix=f"make it with a range that the host does not need: `{command(EXAMPLE)}`",
            host=host,
        )


def covered_by_pools(facts: FleetFacts) -> list[tuple[IPv4Network, NeededSubnet]]:
    """The pools of an existing swarm that cover something that a host reaches, each with that."""
    return covered_by(facts, ipv4_networks(facts.swarm.cluster.pools)) if facts.swarm else []


def covered_by(facts: FleetFacts, subnets: Iterable[IPv4Network]) -> list[tuple[IPv4Network, NeededSubnet]]:
    return list(_covered(subnets, _widest(facts)))


def by_bridges(facts: FleetFacts) -> Iterator[Finding]:
    """Bridges that cut a host off from the administrator or from another host."""
    known_subnets = common(facts)
    for name in facts.fleet.names:
        for network in facts.hosts[name].networks:
            if network.driver != "bridge":
                continue
            for subnet, covered in _covered(ipv4_networks(network.subnets), known_subnets):
                yield warning(
                    "covered.by-a-bridge",
                    f"the docker network {network.name} has {subnet}, and {covered.why}",
                    matters="what the host sends there ends up in that bridge (moby#27890)",
                    fix=_other_bridge(facts)
                    if network.name == GATEWAY_BRIDGE
                    else f"recreate {network.name} with another `--subnet`",
                    host=name,
                )


def _other_bridge(facts: FleetFacts) -> str:
    return (
        "stop the containers there that are on overlays, then `docker network disconnect -f "
        f"{GATEWAY_BRIDGE} gateway_ingress-sbox; docker network rm {GATEWAY_BRIDGE} && "
        f"{command(free_bridge_subnet(facts) or EXAMPLE)} && systemctl restart docker`, and start them again"
    )


def by_overlays(facts: FleetFacts) -> Iterator[Finding]:
    """Overlays that cut their containers off from something that hosts reach."""
    networks = {
        network.name: network
        for host in facts.hosts.values()
        for network in host.networks
        if network.driver == "overlay" and network.subnets and network.name != facts.fleet.network.name
    }
    known_subnets = _widest(facts)
    for name, network in sorted(networks.items()):
        for subnet, covered in _covered(ipv4_networks(network.subnets), known_subnets):
            if network.is_ingress:
                yield warning(
                    "covered.by-ingress",
                    f"the swarm's network {name} has {subnet}, and {covered.why}",
                    matters="containers of services with published ports don't reach it (moby#50011)",
                    fix=_other_ingress(facts, name),
                )
            else:
                yield warning(
                    "covered.by-an-overlay",
                    f"the overlay {name} has {subnet}, and {covered.why}",
                    matters="its containers don't reach it",
                    fix=f"recreate {name} with another `--subnet`",
                )


def _other_ingress(facts: FleetFacts, name: str) -> str:
    pool = free_swarm_pool(facts) or FIRST_OF_POOL
    subnet = next(pool.subnets(new_prefix=max(pool.prefixlen, 24)))
    return (
        "remove the services that publish ports, and wait until `docker ps -a` shows their containers on no "
        f"node: a node with one keeps the old network. Then on a manager `docker network rm {name}`, and "
        "once `docker network ls` no longer lists it, "
        f"`docker network create -d overlay --ingress --subnet {subnet} {name}`"
    )


def _widest(facts: FleetFacts) -> list[NeededSubnet]:
    """Whole networks first: they say more than a single address in them."""
    return sorted(known(facts), key=lambda k: k.subnet.prefixlen)


def _covered(
    subnets: Iterable[IPv4Network], known_subnets: Iterable[NeededSubnet]
) -> Iterator[tuple[IPv4Network, NeededSubnet]]:
    """Each subnet that covers something, with the first thing that it covers."""
    for subnet in subnets:
        if covered := next((k for k in known_subnets if not k.wide and k.subnet.overlaps(subnet)), None):
            yield subnet, covered
