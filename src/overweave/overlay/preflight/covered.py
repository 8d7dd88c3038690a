"""Docker's own networks may cover addresses that hosts or containers need, and cut them off."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network

from overweave.core.findings import Finding, error, warning
from overweave.overlay.free_subnets import (
    FIRST_OF_POOL,
    common,
    free_bridge_subnet,
    free_swarm_pool,
    known,
)
from overweave.overlay.gateway_bridge import command, hosts_that_need_bridge
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.known import Known
from overweave.remote.steps.networks import GATEWAY_BRIDGE

EXAMPLE = IPv4Network("10.255.252.0/22")


def gateway_bridges(facts: FleetFacts) -> list[Finding]:
    """Bridges that are needed and can't be created: see `gateway_bridge`."""
    wanted = hosts_that_need_bridge(facts)
    if not wanted or free_bridge_subnet(facts):
        return []
    return [
        error(
            "covered.no-range",
            f"no private subnet is free for {GATEWAY_BRIDGE}, by which containers leave their host",
            matters=why,
            fix=f"make it with a range that the host does not need: `{command(EXAMPLE)}`",
            host=host,
        )
        for host, why in wanted.items()
    ]


def covered_by_pools(facts: FleetFacts) -> list[tuple[IPv4Network, Known]]:
    """The pools of an existing swarm that cover something that a host reaches, each with that."""
    return covered_by(facts, _subnets(facts.swarm.cluster.pools)) if facts.swarm else []


def covered_by(facts: FleetFacts, subnets: Iterable[IPv4Network]) -> list[tuple[IPv4Network, Known]]:
    """Those of ``subnets`` that cover something that a host reaches, each with that."""
    return list(_covered(subnets, _widest(facts)))


def by_bridges(facts: FleetFacts) -> list[Finding]:
    """Bridges that cut a host off from the administrator or from another host."""
    findings = []
    known_subnets = common(facts)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        for network in host.engine.networks if isinstance(host.engine, Engine) else ():
            if network.driver != "bridge":
                continue
            for subnet, covered in _covered(_subnets(network.subnets), known_subnets):
                findings.append(
                    warning(
                        "covered.by-a-bridge",
                        f"the docker network {network.name} has {subnet}, and {covered.why}",
                        matters="what the host sends there ends up in that bridge (moby#27890)",
                        fix=_other_bridge(facts)
                        if network.name == GATEWAY_BRIDGE
                        else f"recreate {network.name} with another `--subnet`",
                        host=name,
                    )
                )
    return findings


def _other_bridge(facts: FleetFacts) -> str:
    return (
        "stop the containers there that are on overlays, then `docker network disconnect -f "
        f"{GATEWAY_BRIDGE} gateway_ingress-sbox; docker network rm {GATEWAY_BRIDGE} && "
        f"{command(free_bridge_subnet(facts) or EXAMPLE)} && systemctl restart docker`, and start them again"
    )


def by_overlays(facts: FleetFacts) -> list[Finding]:
    """Overlays that cut their containers off from something that hosts reach."""
    networks = {
        network.name: network
        for host in facts.hosts.values()
        if isinstance(host.engine, Engine)
        for network in host.engine.networks
        if network.driver == "overlay" and network.subnets and network.name != facts.fleet.network.name
    }
    known_subnets = _widest(facts)
    findings = []
    for name, network in sorted(networks.items()):
        for subnet, covered in _covered(_subnets(network.subnets), known_subnets):
            is_ingress = network.is_ingress
            findings.append(
                warning(
                    "covered.by-ingress" if is_ingress else "covered.by-an-overlay",
                    f"the swarm's network {name} has {subnet}, and {covered.why}"
                    if is_ingress
                    else f"the overlay {name} has {subnet}, and {covered.why}",
                    matters="containers of services with published ports don't reach it (moby#50011)"
                    if is_ingress
                    else "its containers don't reach it",
                    fix=_other_ingress(facts, name)
                    if is_ingress
                    else f"recreate {name} with another `--subnet`",
                )
            )
    return findings


def _other_ingress(facts: FleetFacts, name: str) -> str:
    pool = free_swarm_pool(facts) or FIRST_OF_POOL
    subnet = next(pool.subnets(new_prefix=max(pool.prefixlen, 24)))
    return (
        "remove the services that publish ports, and wait until `docker ps -a` shows their containers on no "
        f"node: a node with one keeps the old network. Then on a manager `docker network rm {name}`, and "
        "once `docker network ls` no longer lists it, "
        f"`docker network create -d overlay --ingress --subnet {subnet} {name}`"
    )


def _widest(facts: FleetFacts) -> list[Known]:
    """Whole networks first: they say more than a single address in them."""
    return sorted(known(facts), key=lambda k: k.subnet.prefixlen)


def _subnets(texts: Iterable[str]) -> list[IPv4Network]:
    return [IPv4Network(text, strict=False) for text in texts if ":" not in text]


def _covered(
    subnets: Iterable[IPv4Network], known_subnets: Iterable[Known]
) -> Iterator[tuple[IPv4Network, Known]]:
    """Each subnet that covers something, with the first thing that it covers."""
    for subnet in subnets:
        covered = next(
            (known for known in known_subnets if not known.wide and known.subnet.overlaps(subnet)),
            None,
        )
        if covered:
            yield subnet, covered
