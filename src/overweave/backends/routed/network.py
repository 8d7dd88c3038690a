"""The Docker network that each host has for its slice, and for each segment. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from ipaddress import IPv4Network
from typing import Any

from overweave.agent.model.labels import ROUTED_LABEL
from overweave.agent.model.routed_config import BRIDGE, FLANNEL, TUNNEL, VXLAN, RoutedConfig
from overweave.agent.model.segments import Segment
from overweave.core.declared_networks import (
    BRIDGE_NAME_OPTION,
    DECLARED_NETWORK_LABEL,
    ICC_OPTION,
    WantedNetwork,
)
from overweave.core.engine_versions import parse_docker_version
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import MTU_OPTION, OVERHEAD_LABEL, VXLAN_OVERHEAD, Fleet
from overweave.core.printable import quote_if_invisible
from overweave.network.planning.network import (
    build_request,
    choose_new_underlay_mtu,
    compute_container_mtu,
    compute_mtu_option,
    compute_needed_underlay_mtu,
)
from overweave.network.planning.network_diff import diff_network
from overweave.remote.facts.docker.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts

from .facts.flannel import FlannelFacts
from .slices import find_newest_config

BRIDGE_OPTION_PREFIX = "com.docker.network.bridge."
UNPROTECTED_OPTIONS = dict.fromkeys(
    (f"{BRIDGE_OPTION_PREFIX}gateway_mode_ipv4", f"{BRIDGE_OPTION_PREFIX}gateway_mode_ipv6"),
    "nat-unprotected",
)
"""The options that open the bridge to other hosts.

Without these, Docker 28 drops what other hosts send to a container. Docker 27 refuses them, and earlier
ones ignore them.
"""
OPTIONS_LABEL = "io.overweave.options"
"""Lists the keys of the inventory's options. Other options of a network may come from the engine."""


def get_effective_mode(fleet: Fleet) -> str:
    """Return how packets travel between the hosts: by VXLAN, direct routes, flannel or the WireGuard tunnel.

    A network that was encrypted after its deployment keeps VXLAN, inside the tunnel.
    """
    return TUNNEL if fleet.tunnel and not fleet.tunnel.keeping else fleet.routed.mode or VXLAN


def _get_vxlan_overhead(fleet: Fleet) -> int:
    return VXLAN_OVERHEAD if get_effective_mode(fleet) == VXLAN else 0


def compute_mtu_and_overhead(facts: FleetFacts) -> tuple[int, int]:
    """Return the containers' MTU, and the bytes per packet reserved for VXLAN headers. If a matching
    network exists, its values are kept, so that added hosts agree with the rest."""
    found = filter(None, (host.network(facts.fleet.network.name) for host in facts.hosts.values()))
    # Whichever host comes first may have missed a replacement.
    ranked = sorted((network for network in found if network.routed), key=compute_container_mtu, reverse=True)
    if kept := next((network for network in ranked if not list_differences(facts, network)), None):
        return compute_container_mtu(kept), compute_needed_underlay_mtu(kept) - compute_container_mtu(kept)
    return compute_mtu_option(facts, choose_new_underlay_mtu(facts)) - _get_vxlan_overhead(
        facts.fleet
    ), _get_vxlan_overhead(facts.fleet)


def _build_driver_options(fleet: Fleet) -> dict[str, str]:
    # The engine's masquerade would hide the sender from other slices.
    fixed = {BRIDGE_NAME_OPTION: BRIDGE, f"{BRIDGE_OPTION_PREFIX}enable_ip_masquerade": "false"}
    return {ICC_OPTION: "true", **fleet.network.options, **fixed}


def build_network_spec(fleet: Fleet, config: RoutedConfig, engine: Engine, overhead: int) -> dict[str, Any]:
    """Build the body of ``POST /networks/create`` for one host's bridge network. ``overhead``, the bytes
    per packet reserved for VXLAN, is saved in a label."""
    pools = zip(config.slices(config.number), config.gateways(config.number), strict=True)
    gateway_options = {} if parse_docker_version(engine.version)[:1] == (27,) else UNPROTECTED_OPTIONS
    options_label = {OPTIONS_LABEL: " ".join(sorted(fleet.network.options))} if fleet.network.options else {}
    return _build_bridge_request(
        config,
        ({"Subnet": str(subnet), "Gateway": gateway} for subnet, gateway in pools),
        _build_driver_options(fleet) | gateway_options,
        options_label,
        overhead,
    )


def build_segment_spec(network: WantedNetwork, segment: Segment, host_number: int) -> dict[str, Any]:
    """Build the body of ``POST /networks/create`` for one host's bridge of a segment."""
    pools = zip(
        segment.ranges, segment.list_blocks(host_number), segment.list_gateways(host_number), strict=True
    )
    return _build_bridge_request(
        segment,
        ({"Subnet": subnet, "IPRange": str(block), "Gateway": gateway} for subnet, block, gateway in pools),
        {**network.options, BRIDGE_NAME_OPTION: segment.bridge, ICC_OPTION: "true"},
        {**network.labels, DECLARED_NETWORK_LABEL: network.name},
        VXLAN_OVERHEAD,
    ) | {"Internal": segment.internal}


def _build_bridge_request(
    settings: RoutedConfig | Segment,
    pools: Iterable[Mapping[str, str]],
    options: Mapping[str, str],
    labels: Mapping[str, str],
    overhead: int,
) -> dict[str, Any]:
    """Build the create request of any routed network from the agent's settings for it."""
    return build_request(
        settings.network,
        "bridge",
        pools,
        {**options, MTU_OPTION: str(settings.mtu)},
        EnableIPv6=bool(settings.subnet6),
        Labels={**labels, ROUTED_LABEL: settings.subnet, OVERHEAD_LABEL: str(overhead)},
    )


def list_differences(facts: FleetFacts, network: NetworkFact) -> list[str]:
    """Describe each way in which an existing Docker network differs from the wanted one.

    A host's addresses and MTU depend on whether the network stays, so no request has them yet. They are
    judged by the fleet's settings.
    """
    fleet = facts.fleet
    if not network.routed:
        return [f"driver {network.driver} and scope {network.scope}, wanted a routed network"]
    mismatches = []
    if network.routed != str(fleet.network.subnet):
        mismatches.append(f"subnet {quote_if_invisible(network.routed)}, wanted {fleet.network.subnet}")
    ipv4_subnets: list[IPv4Network] = list(parse_ipv4_subnets(network.subnets))
    if ipv4_subnets and fleet.routed.slice not in (None, ipv4_subnets[0].prefixlen):
        mismatches.append(f"slices of /{ipv4_subnets[0].prefixlen}, wanted /{fleet.routed.slice}")
    elif ipv4_subnets and get_effective_mode(fleet) == FLANNEL:
        leases = (host.part(FlannelFacts).lease for host in facts.hosts.values() if network in host.networks)
        mismatches += (
            f"slice {ipv4_subnets[0]}, and flannel gives {lease.subnet}"
            for lease in leases
            if lease and lease.subnet != ipv4_subnets[0]
        )
    if (has_ipv6 := len(network.subnets) > len(ipv4_subnets)) != bool(fleet.network.ipv6):
        mismatches.append("IPv6, which is not wanted" if has_ipv6 else "no IPv6")
    wanted_underlay_mtu = compute_mtu_option(facts, fleet.network.mtu)
    max_mtu = wanted_underlay_mtu - _get_vxlan_overhead(fleet)
    is_exact = fleet.network.mtu and get_effective_mode(fleet) != FLANNEL
    if not is_exact and (latest := find_newest_config(fleet, facts.hosts)):
        # The others may have got a smaller one while this host was away.
        max_mtu = min(max_mtu, latest.mtu)
    if compute_container_mtu(network) > max_mtu or (
        is_exact and compute_needed_underlay_mtu(network) != wanted_underlay_mtu
    ):
        mismatches.append(f"MTU {compute_container_mtu(network)}, wanted {max_mtu}")
    # The engine adds its `default-network-opts` to every new network, so only our own keys are compared.
    options, wanted = {ICC_OPTION: "true", **network.options}, _build_driver_options(fleet)
    keys = {*wanted, *network.labels.get(OPTIONS_LABEL, "").split()} - {*UNPROTECTED_OPTIONS, MTU_OPTION}
    request, found = build_request(network.name, "bridge", (), wanted), replace(network, options=options)
    mismatches += map(str, diff_network(request, "local", found, {*options, *wanted} - keys))
    engines = (engine for engine in facts.engines.values() if network in engine.networks)
    if not UNPROTECTED_OPTIONS.keys() <= network.options.keys() and any(
        parse_docker_version(e.version) >= (28,) for e in engines
    ):
        mismatches.append("made by Docker 27, so that Docker 28 drops packets from other hosts")
    return mismatches
