"""What fills up: the addresses of a subnet, and the values of the store."""

from __future__ import annotations

from collections import Counter
from ipaddress import IPv4Network

from overweave.core.findings import error, warning
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.live import Live
from overweave.remote.facts.parsing import ipv4
from overweave.remote.facts.swarm.addresses import Assigned

from .fault import Fault
from .places import Places

FULL = 0.8
"""From this share of a subnet's addresses on, doctor warns."""
RESERVED = 3
"""No container gets these addresses of a subnet: its first, its last and the gateway's."""
VALUE_LIMIT = 512 * 1024
"""The size of the largest value that Consul takes (``Value exceeds 524288 byte limit``)."""


def addresses(live: Live, places: Places) -> list[Fault]:
    faults = []
    for pool in live.records.pools if live.records else ():
        if pool.used > FULL * pool.mask.bits:
            make = error if pool.used >= pool.mask.bits else warning
            seen = f"{pool.used} of {pool.mask.bits} addresses of {pool.subnet} are in use"
            matters = "a container that finds none does not start (moby#43052)"
            fix = "remove containers that nobody needs, or recreate the network with a larger subnet"
            faults.append(Fault(make("addresses.use", seen, matters=matters, fix=fix)))
    return faults


def of_swarm(live: Live, places: Places) -> list[Fault]:
    """The same for a swarm's networks. Each node with a container on a network takes one more address for its
    load balancer, and so does each service. On the ingress network, every node takes one."""
    swarm, records = live.facts.swarm, live.records
    if swarm is None or records is None:
        return []
    engines = (host.engine for host in live.facts.hosts.values() if isinstance(host.engine, Engine))
    overlays = {n.id: n for engine in engines for n in engine.networks if n.driver == "overlay"}
    balancers = Counter(endpoint.network for endpoint in records.endpoints)
    faults = []
    for network in overlays.values():
        subnets = [IPv4Network(subnet, strict=False) for subnet in network.subnets if ":" not in subnet]
        assigned = live.assigned.get(network.id, Assigned())
        taken = assigned.addresses | {place.attachment.address for place in places.on(network.id)}
        nodes = len(swarm.nodes) if network.is_ingress else max(len(assigned.nodes), balancers[network.id])
        used = sum(1 for address in taken if ipv4(address)) + nodes + RESERVED * len(subnets)
        # When one subnet is full, the swarm goes on with the next.
        size = sum(subnet.num_addresses for subnet in subnets)
        if size and used > FULL * size:
            faults.append(_filling(f"{', '.join(map(str, subnets))} ({network.name})", used, size))
    return faults


def _filling(where: str, used: int, size: int) -> Fault:
    full = used >= size
    seen = f"{'all' if full else f'{used} of'} {size} addresses of {where} are in use"
    matters = "no more container can join" if full else "a container that finds none does not start"
    fix = "remove containers that nobody needs, or recreate the network with a larger subnet"
    make = error if full else warning
    return Fault(make("addresses.use", seen, matters=f"{matters} (moby#43052)", fix=fix))


def values(live: Live, places: Places) -> list[Fault]:
    faults = []
    for key, size in live.records.sizes.items() if live.records else ():
        if size > VALUE_LIMIT // 2:
            seen = f"the value of {key} has {size} bytes, of {VALUE_LIMIT} that the store takes"
            matters = "beyond that, no container can join or leave (classicswarm#1941)"
            faults.append(Fault(warning("store.values", seen, matters=matters, fix="remove unused networks")))
    return faults


def unreadable(live: Live, places: Places) -> list[Fault]:
    keys = live.records.unreadable if live.records else ()
    return [
        Fault(warning("store.values", f"the store's value of {key} can't be read, and was not checked"))
        for key in keys[:10]
    ]
