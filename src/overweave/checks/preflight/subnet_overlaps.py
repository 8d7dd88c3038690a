"""Docker's own networks may cover addresses that hosts or containers need, and cut them off."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE, GATEWAY_ENDPOINT_PREFIX, INGRESS_SANDBOX
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Finding, error, warning
from overweave.core.ip import parse_ipv4_subnets
from overweave.network.planning.gateway_bridge import find_hosts_needing_bridge, format_create_command
from overweave.network.underlay.free_subnets import (
    ENGINES_POOL_START,
    find_free_bridge_subnet,
    find_free_swarm_pool,
    list_common_subnets,
    list_needed_subnets,
)
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.needed_subnets import NeededSubnet

EXAMPLE_BRIDGE_SUBNET = IPv4Network("10.255.252.0/22")


def check_gateway_bridge_subnet(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts on which Overweave has to create docker_gwbridge, if no private subnet is free for it.
    The module `gateway_bridge` has the background."""
    wanted = find_hosts_needing_bridge(facts)
    if not wanted or find_free_bridge_subnet(facts):
        return
    for host, why in wanted.items():
        yield error(
            "covered.no-range",
            f"no private subnet is free for {GATEWAY_BRIDGE}, by which containers leave their host",
            matters=why,
            fix="make it with a range that the host does not need: "
            f"`{format_create_command(EXAMPLE_BRIDGE_SUBNET)}`",
            host=host,
        )


def find_swarm_pool_overlaps(facts: FleetFacts) -> list[tuple[IPv4Network, NeededSubnet]]:
    """Return each address pool of the existing swarm that overlaps a subnet that a host needs, with that
    subnet."""
    return (
        find_needed_subnet_overlaps(facts, parse_ipv4_subnets(facts.swarm.cluster.pools))
        if facts.swarm
        else []
    )


def find_needed_subnet_overlaps(
    facts: FleetFacts, subnets: Iterable[IPv4Network]
) -> list[tuple[IPv4Network, NeededSubnet]]:
    """Return each of ``subnets`` that overlaps an address range which the hosts must still reach, paired with
    that range."""
    return list(_find_overlaps(subnets, _list_needed_widest_first(facts)))


def check_bridge_overlaps(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of bridge networks whose subnets cut a host off from the administrator or from another host."""
    known_subnets = list_common_subnets(facts)
    for name in facts.fleet.names:
        for network in facts.hosts[name].networks:
            if network.driver != "bridge":
                continue
            for subnet, covered in _find_overlaps(parse_ipv4_subnets(network.subnets), known_subnets):
                yield warning(
                    "covered.by-a-bridge",
                    f"the docker network {network.name} has {subnet}, and {covered.why}",
                    matters="what the host sends there ends up in that bridge (moby#27890)",
                    fix=_format_gateway_bridge_fix(facts)
                    if network.name == GATEWAY_BRIDGE
                    else f"recreate {network.name} with another `--subnet`",
                    host=name,
                )


def _format_gateway_bridge_fix(facts: FleetFacts) -> str:
    """Return instructions for recreating docker_gwbridge with a free subnet."""
    return (
        "stop the containers there that are on overlays, then `docker network disconnect -f "
        f"{GATEWAY_BRIDGE} {GATEWAY_ENDPOINT_PREFIX}{INGRESS_SANDBOX}; docker network rm {GATEWAY_BRIDGE} && "
        f"{format_create_command(find_free_bridge_subnet(facts) or EXAMPLE_BRIDGE_SUBNET)} && "
        f"{RESTART_COMMAND}`, and start them again"
    )


def check_overlay_overlaps(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of overlays whose subnets cut their containers off from addresses that the hosts reach."""
    networks = {
        network.name: network
        for host in facts.hosts.values()
        for network in host.networks
        if network.driver == "overlay" and network.subnets and network.name != facts.fleet.network.name
    }
    known_subnets = _list_needed_widest_first(facts)
    for name, network in sorted(networks.items()):
        for subnet, covered in _find_overlaps(parse_ipv4_subnets(network.subnets), known_subnets):
            if network.is_ingress:
                yield warning(
                    "covered.by-ingress",
                    f"the swarm's network {name} has {subnet}, and {covered.why}",
                    matters="containers of services with published ports don't reach it (moby#50011)",
                    fix=_format_ingress_fix(facts, name),
                )
            else:
                yield warning(
                    "covered.by-an-overlay",
                    f"the overlay {name} has {subnet}, and {covered.why}",
                    matters="its containers don't reach it",
                    fix=f"recreate {name} with another `--subnet`",
                )


def _format_ingress_fix(facts: FleetFacts, name: str) -> str:
    """Return instructions for recreating the swarm's ingress network with a free subnet."""
    pool = find_free_swarm_pool(facts) or ENGINES_POOL_START
    subnet = next(pool.subnets(new_prefix=max(pool.prefixlen, 24)))
    return (
        "remove the services that publish ports, and wait until `docker ps -a` shows their containers on no "
        f"node: a node with one keeps the old network. Then on a manager `docker network rm {name}`, and "
        "once `docker network ls` no longer lists it, "
        f"`docker network create -d overlay --ingress --subnet {subnet} {name}`"
    )


def _list_needed_widest_first(facts: FleetFacts) -> list[NeededSubnet]:
    """List the subnets that hosts need, the widest first: a whole network says more than a single address in
    it."""
    return sorted(list_needed_subnets(facts), key=lambda k: k.subnet.prefixlen)


def _find_overlaps(
    subnets: Iterable[IPv4Network], known_subnets: Iterable[NeededSubnet]
) -> Iterator[tuple[IPv4Network, NeededSubnet]]:
    """Yield each subnet that overlaps a needed subnet, with the first one that it overlaps."""
    for subnet in subnets:
        if covered := next((k for k in known_subnets if not k.wide and k.subnet.overlaps(subnet)), None):
            yield subnet, covered
