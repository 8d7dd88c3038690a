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

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.core.engine_versions import parse_docker_version
from overweave.core.model import MTU_OPTION, Fleet
from overweave.fleet.interface.lookup import backend_of
from overweave.network.engines.engine_defaults import get_engine_flag_values
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.underlay.free_subnets import AddressSpans, find_free_bridge_subnet, list_common_subnets
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.needed_subnets import NeededSubnet, deduplicate_subnets, list_docker_subnets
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

DEFAULT_POOLS = (
    *((IPv4Network(f"172.{number}.0.0/16"), 16) for number in range(17, 32)),
    (IPv4Network("192.168.0.0/16"), 20),
)
"""The default pools of an engine, each with the prefix length of the local networks in it."""
MAX_CANDIDATE_SUBNETS = 512
"""How many subnets of a pool to consider. An engine uses the first ones first."""
FIRST_TO_IGNORE_ROUTERS = (22,)
"""Earlier engines avoid all routes but the default one; these avoid links only (moby#42598). 22.06 became
23.0."""
BRIDGE_OPTIONS = {
    "com.docker.network.bridge.name": GATEWAY_BRIDGE,
    "com.docker.network.bridge.enable_icc": "false",
    "com.docker.network.bridge.enable_ip_masquerade": "true",
}
"""The options with which engines from 20.10 to 29 create the bridge."""


def format_create_command(subnet: IPv4Network) -> str:
    """Return the `docker network create` command that creates docker_gwbridge by hand."""
    options = " ".join(f"-o {key}={value}" for key, value in BRIDGE_OPTIONS.items())
    return f"docker network create --subnet {subnet} {options} {GATEWAY_BRIDGE}"


def build_gwbridge_spec(subnet: IPv4Network, mtu: int = 0) -> dict[str, Any]:
    """Return the body of ``POST /networks/create`` for docker_gwbridge. An ``mtu`` of 0 means Docker's
    default."""
    return {
        "Name": GATEWAY_BRIDGE,
        "Driver": "bridge",
        "CheckDuplicate": True,
        "IPAM": {"Driver": "default", "Config": [{"Subnet": str(subnet)}]},
        "Options": BRIDGE_OPTIONS | ({MTU_OPTION: str(mtu)} if mtu else {}),
    }


def find_hosts_needing_bridge(facts: FleetFacts) -> dict[str, str]:
    """Return the hosts on which docker_gwbridge must be created in advance, because Docker's own subnet or
    MTU might not fit, each with the reason."""
    if backend_of(facts.fleet).traits.routes_on_hosts:
        return {}
    small_mtu_hosts = (
        [name for name in facts.fleet.names if facts.hosts[name].running] if _choose_bridge_mtu(facts) else []
    )
    reasons = dict.fromkeys(small_mtu_hosts, "its packets have to fit into the tunnel") | find_subnet_risks(
        facts
    )
    return {name: why for name, why in reasons.items() if not facts.hosts[name].network(GATEWAY_BRIDGE)}


def _choose_bridge_mtu(facts: FleetFacts) -> int:
    """Return the MTU for docker_gwbridge: that of the WireGuard tunnel if it is below 1500, else 0 for
    Docker's default."""
    sizes = (
        [advertise.mtu for advertise in choose_advertise_addresses(facts)[0].values()]
        if facts.fleet.tunnel
        else []
    )
    return min((size for size in sizes if size < 1500), default=0)


def find_subnet_risks(facts: FleetFacts) -> dict[str, str]:
    """Return the hosts on which Docker might pick a conflicting subnet for docker_gwbridge, or has none
    left, each with an explanation."""
    needed_by_all = [*list_common_subnets(facts), *deduplicate_subnets(_iter_overlay_subnets(facts))]
    spans_of_all = AddressSpans(entry.subnet for entry in needed_by_all)
    reasons = {}
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if not isinstance(host.engine, Engine) or not host.engine.running:
            continue
        candidates = list(
            _iter_candidate_subnets(
                host, parse_docker_version(host.engine.version) >= FIRST_TO_IGNORE_ROUTERS
            )
        )
        needed = [entry for entry in host.known if not entry.wide]
        spans = AddressSpans(entry.subnet for entry in needed)
        conflicting = next(
            (s for s in candidates if spans_of_all.has_overlap(s) or spans.has_overlap(s)), None
        )
        if not candidates:
            reasons[name] = "its engine has no range left for it"
        elif conflicting:
            why = next(entry.why for entry in (*needed_by_all, *needed) if entry.subnet.overlaps(conflicting))
            reasons[name] = f"its engine may take {conflicting}, and {why}"
    return reasons


def prepend_bridge_creation(plan: Plan, facts: FleetFacts, joining: Collection[str] = ()) -> Plan:
    """Return the plan with docker_gwbridge created first on the hosts where Docker must not choose its
    subnet. Only the step that saves the host's original state comes earlier. ``joining`` are hosts where
    containers join an overlay after the plan."""
    hosts = {*joining, *(step.host for step in plan.steps if _creates_bridge(step, facts.fleet))}
    needing = find_hosts_needing_bridge(facts) if hosts else {}
    wanted = {host: why for host, why in needing.items() if host in hosts}
    subnet = find_free_bridge_subnet(facts) if wanted else None
    if subnet is None:
        return plan
    bridge = build_gwbridge_spec(subnet, _choose_bridge_mtu(facts))
    create = {host: CreateNetwork(host, why, GATEWAY_BRIDGE, bridge) for host, why in wanted.items()}
    stages = tuple(
        replace(stage, steps=tuple(_insert_after_record_step(stage.steps, create))) for stage in plan.stages
    )
    # What is left are hosts whose plan has no such record.
    first = Stage("gateway bridge", tuple(create.values()))
    return Plan((*([first] if first.steps else []), *stages))


def _insert_after_record_step(
    steps: Iterable[Step], pending_by_host: dict[str, CreateNetwork]
) -> Iterator[Step]:
    """Yield the steps, inserting each host's docker_gwbridge creation after the step that saves the host's
    original state. Inserted steps are removed from ``pending_by_host``."""
    for step in steps:
        yield step
        if isinstance(step, RecordBefore) and step.host in pending_by_host:
            yield pending_by_host.pop(step.host)


def _creates_bridge(step: Step, fleet: Fleet) -> bool:
    """Return whether this step makes Docker create docker_gwbridge if it is missing."""
    match step:
        case InitSwarm() | JoinSwarm():
            return True
        case RunContainer():
            return step.spec["HostConfig"].get("NetworkMode") in _collect_overlay_names(fleet)
        case ConnectContainer():
            return step.network in _collect_overlay_names(fleet)
        case _:
            return False


def _collect_overlay_names(fleet: Fleet) -> set[str]:
    return {fleet.network.name, *(network.name for network in fleet.networks or () if network.is_fleet_wide)}


def _iter_overlay_subnets(facts: FleetFacts) -> Iterator[NeededSubnet]:
    """Yield the subnets of the existing overlays and of the inventory's networks. A container is on both its
    overlay and the bridge, so their subnets must not overlap."""
    fleet = facts.fleet
    yield NeededSubnet(fleet.network.subnet, f"network {fleet.network.name} will have {fleet.network.subnet}")
    for network in fleet.networks or ():
        for pool in network.subnets:
            yield NeededSubnet(pool.subnet, f"network {network.name} will have {pool.subnet}")
    for host in facts.hosts.values():
        for subnet in list_docker_subnets(host, "overlay"):
            yield NeededSubnet(subnet, f"an overlay has {subnet}")


def predict_docker0_subnet(host: HostFacts) -> IPv4Network | None:
    """Return the subnet that a new engine may give docker0, or None if daemon.json decides it."""
    chosen = host.daemon_json.settings.keys() & {"bip", "bridge"}
    return None if chosen else next(_iter_candidate_subnets(host, ignores_routers=True), None)


def find_overlapping_candidate(host: HostFacts, wanted: IPv4Network) -> IPv4Network | None:
    """Return a subnet that overlaps ``wanted``, and that the engine may soon give to a new local network."""
    return next(
        (
            candidate
            for candidate in _iter_candidate_subnets(host, ignores_routers=True)
            if candidate.overlaps(wanted)
        ),
        None,
    )


def _iter_candidate_subnets(host: HostFacts, ignores_routers: bool) -> Iterator[IPv4Network]:
    """Yield the subnets that an engine may give docker_gwbridge. ``ignores_routers`` says that the engine
    does not avoid routes through a gateway.

    Before Docker 27, the next subnet depends on what the engine has assigned since its start, so it may be
    any of them.
    """
    routes = (r for r in host.interfaces.routes if not (ignores_routers and r.gateway))
    routed = (route.destination for route in routes if route.destination.prefixlen)
    avoided = AddressSpans(
        [*list_docker_subnets(host, "bridge"), *map(IPv4Network, host.peers.resolvers), *routed]
    )
    for base, length in get_address_pools(host):
        subnets = base.subnets(new_prefix=length) if length >= base.prefixlen else ()
        yield from (
            subnet for subnet in islice(subnets, MAX_CANDIDATE_SUBNETS) if not avoided.has_overlap(subnet)
        )


def get_address_pools(host: HostFacts) -> list[tuple[IPv4Network, int]]:
    """Return the pools of a host's engine, each with the prefix length of the local networks in it."""
    flags = get_engine_flag_values(host, "default-address-pool")
    configured: list[object] = [dict(word.partition("=")[::2] for word in flag.split(",")) for flag in flags]
    in_file = host.daemon_json.settings.get("default-address-pools")
    configured += in_file if isinstance(in_file, list) else []
    return [pool for entry in configured if isinstance(entry, dict) and (pool := _parse_pool(entry))] or list(
        DEFAULT_POOLS
    )


def _parse_pool(settings: Mapping[str, Any]) -> tuple[IPv4Network, int] | None:
    """Parse an address pool into its base and prefix length. Return None if it is invalid or for IPv6."""
    try:
        return IPv4Network(str(settings.get("base")), strict=False), int(str(settings.get("size")))
    except ValueError:
        return None
