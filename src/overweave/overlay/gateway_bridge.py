"""The bridge by which containers of an overlay leave their host: docker_gwbridge. Pure.

An engine creates it when it joins a swarm, or when the first container joins an overlay. Its subnet is the
next free one of `default-address-pools`. It avoids the host's own links and name servers, but may cover
networks behind a router, such as the administrator's (moby#27890). Where that may happen, or no subnet is
left, the bridge is created beforehand with a subnet that is free on all hosts. Engines use an existing
bridge.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import islice
from typing import Any

from overweave.core.engine_versions import version
from overweave.core.model import MTU_OPTION, Fleet
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.known import NeededSubnet, once, subnets_of
from overweave.remote.steps import (
    ConnectContainer,
    CreateNetwork,
    InitSwarm,
    JoinSwarm,
    Plan,
    RecordBefore,
    RunContainer,
    Stage,
    Step,
)
from overweave.remote.steps.networks import GATEWAY_BRIDGE

from .addresses import addresses
from .engine_defaults import flag_values
from .free_subnets import Spans, common, free_bridge_subnet
from .interface.lookup import backend_of

POOLS = (
    *((IPv4Network(f"172.{number}.0.0/16"), 16) for number in range(17, 32)),
    (IPv4Network("192.168.0.0/16"), 20),
)
"""The default pools of an engine, each with the prefix length of the local networks in it."""
MOST_SUBNETS = 512
"""How many subnets of a pool to consider. An engine uses the first ones first."""
FIRST_TO_IGNORE_ROUTERS = (22,)
"""Earlier engines avoid all routes but the default one; these avoid links only (moby#42598). 22.06 became
23.0."""
OPTIONS = {
    "com.docker.network.bridge.name": GATEWAY_BRIDGE,
    "com.docker.network.bridge.enable_icc": "false",
    "com.docker.network.bridge.enable_ip_masquerade": "true",
}
"""As engines from 20.10 to 29 create it."""


def command(subnet: IPv4Network) -> str:
    """The command that creates the bridge by hand."""
    options = " ".join(f"-o {key}={value}" for key, value in OPTIONS.items())
    return f"docker network create --subnet {subnet} {options} {GATEWAY_BRIDGE}"


def spec(subnet: IPv4Network, mtu: int = 0) -> dict[str, Any]:
    """The body of ``POST /networks/create``. ``mtu``: 0 for the engine's own."""
    return {
        "Name": GATEWAY_BRIDGE,
        "Driver": "bridge",
        "CheckDuplicate": True,
        "IPAM": {"Driver": "default", "Config": [{"Subnet": str(subnet)}]},
        "Options": OPTIONS | ({MTU_OPTION: str(mtu)} if mtu else {}),
    }


def hosts_that_need_bridge(facts: FleetFacts) -> dict[str, str]:
    """Hosts whose engines must not create the bridge themselves, each with the reason."""
    if not backend_of(facts.fleet).data_path.needs_gateway_bridge:
        return {}
    small = [name for name in facts.fleet.names if facts.hosts[name].running] if _mtu(facts) else []
    reasons = dict.fromkeys(small, "its packets have to fit into the tunnel") | risks(facts)
    return {name: why for name, why in reasons.items() if not facts.hosts[name].network(GATEWAY_BRIDGE)}


def _mtu(facts: FleetFacts) -> int:
    """The MTU of the tunnel, through which containers reach other hosts; 0 if the engines' own fits."""
    sizes = [advertise.mtu for advertise in addresses(facts)[0].values()] if facts.fleet.tunnel else []
    return min((size for size in sizes if size < 1500), default=0)


def risks(facts: FleetFacts) -> dict[str, str]:
    """What may go wrong if an engine chooses the bridge's subnet, for each host where something may."""
    needed_by_all = [*common(facts), *once(_overlays(facts))]
    spans_of_all = Spans(one.subnet for one in needed_by_all)
    reasons = {}
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if not isinstance(host.engine, Engine) or not host.engine.running:
            continue
        candidates = list(_candidates(host, version(host.engine.version) >= FIRST_TO_IGNORE_ROUTERS))
        needed = [one for one in host.known if not one.wide]
        spans = Spans(one.subnet for one in needed)
        bad = next((s for s in candidates if spans_of_all.overlap(s) or spans.overlap(s)), None)
        if not candidates:
            reasons[name] = "its engine has no range left for it"
        elif bad:
            why = next(one.why for one in (*needed_by_all, *needed) if one.subnet.overlaps(bad))
            reasons[name] = f"its engine may take {bad}, and {why}"
    return reasons


def make_bridge_first(plan: Plan, facts: FleetFacts, joining: Collection[str] = ()) -> Plan:
    """The plan, with the bridge created first on hosts whose engines must not choose its subnet. Only the
    record of how the host was comes before it. ``joining``: hosts where containers join an overlay after the
    plan."""
    hosts = {*joining, *(step.host for step in plan.steps if _creates_bridge(step, facts.fleet))}
    needing = hosts_that_need_bridge(facts) if hosts else {}
    wanted = {host: why for host, why in needing.items() if host in hosts}
    subnet = free_bridge_subnet(facts) if wanted else None
    if subnet is None:
        return plan
    bridge = spec(subnet, _mtu(facts))
    create = {host: CreateNetwork(host, why, GATEWAY_BRIDGE, bridge) for host, why in wanted.items()}
    stages = tuple(
        replace(stage, steps=tuple(_create_after_record(stage.steps, create))) for stage in plan.stages
    )
    # What is left are hosts whose plan has no such record.
    first = Stage("gateway bridge", tuple(create.values()))
    return Plan((*([first] if first.steps else []), *stages))


def _create_after_record(steps: Iterable[Step], create: dict[str, CreateNetwork]) -> Iterator[Step]:
    for step in steps:
        yield step
        if isinstance(step, RecordBefore) and step.host in create:
            yield create.pop(step.host)


def _creates_bridge(step: Step, fleet: Fleet) -> bool:
    """Whether the engine creates a missing bridge in this step."""
    match step:
        case InitSwarm() | JoinSwarm():
            return True
        case RunContainer():
            return step.spec["HostConfig"].get("NetworkMode") in _overlay_names(fleet)
        case ConnectContainer():
            return step.network in _overlay_names(fleet)
        case _:
            return False


def _overlay_names(fleet: Fleet) -> set[str]:
    return {fleet.network.name, *(network.name for network in fleet.networks or () if network.everywhere)}


def _overlays(facts: FleetFacts) -> Iterator[NeededSubnet]:
    """A container is on its overlay and on the bridge, so their subnets must not overlap."""
    fleet = facts.fleet
    yield NeededSubnet(fleet.network.subnet, f"network {fleet.network.name} will have {fleet.network.subnet}")
    for network in fleet.networks or ():
        for pool in network.subnets:
            yield NeededSubnet(pool.subnet, f"network {network.name} will have {pool.subnet}")
    for host in facts.hosts.values():
        for subnet in subnets_of(host, "overlay"):
            yield NeededSubnet(subnet, f"an overlay has {subnet}")


def first_bridge(host: HostFacts) -> IPv4Network | None:
    """The subnet that a new engine may give docker0; None if daemon.json chooses for it."""
    chosen = host.daemon_json.settings.keys() & {"bip", "bridge"}
    return None if chosen else next(_candidates(host, ignores_routers=True), None)


def first_subnet_within(host: HostFacts, wanted: IPv4Network) -> IPv4Network | None:
    """Return a subnet that overlaps ``wanted``, and that the engine may soon give to a new local network."""
    return next((one for one in _candidates(host, ignores_routers=True) if one.overlaps(wanted)), None)


def _candidates(host: HostFacts, ignores_routers: bool) -> Iterator[IPv4Network]:
    """The subnets that an engine may give the bridge. Before 27, the next one depends on those that the
    engine gave since its start, so it may be any of them."""
    routes = (r for r in host.interfaces.routes if not (ignores_routers and r.gateway))
    routed = (route.destination for route in routes if route.destination.prefixlen)
    avoided = Spans([*subnets_of(host, "bridge"), *map(IPv4Network, host.peers.resolvers), *routed])
    for base, length in address_pools(host):
        subnets = base.subnets(new_prefix=length) if length >= base.prefixlen else ()
        yield from (subnet for subnet in islice(subnets, MOST_SUBNETS) if not avoided.overlap(subnet))


def address_pools(host: HostFacts) -> list[tuple[IPv4Network, int]]:
    """Return the pools of a host's engine, each with the prefix length of the local networks in it."""
    flags = flag_values(host, "default-address-pool")
    given: list[object] = [dict(word.partition("=")[::2] for word in flag.split(",")) for flag in flags]
    in_file = host.daemon_json.settings.get("default-address-pools")
    given += in_file if isinstance(in_file, list) else []
    return [pool for one in given if isinstance(one, dict) and (pool := _parse_pool(one))] or list(POOLS)


def _parse_pool(settings: Mapping[str, Any]) -> tuple[IPv4Network, int] | None:
    """None if it is not valid, or for IPv6."""
    try:
        return IPv4Network(str(settings.get("base")), strict=False), int(str(settings.get("size")))
    except ValueError:
        return None
