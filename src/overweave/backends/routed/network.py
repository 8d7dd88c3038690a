"""The Docker network that each host has for its slice. Pure."""

from __future__ import annotations

from ipaddress import IPv4Network
from typing import Any

from overweave.agent.routed_config import BRIDGE, FLANNEL, TUNNEL, VXLAN, Config
from overweave.core.engine_versions import version
from overweave.core.ip import ipv4_networks
from overweave.core.model import MTU_OPTION, OVERHEAD_LABEL, ROUTED_LABEL, VXLAN_OVERHEAD, Fleet
from overweave.core.printable import visible
from overweave.overlay.network import container_mtu, kept_overlay, mtu_option, new_mtu, underlay_mtu
from overweave.remote.facts.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts

OPTION = "com.docker.network.bridge."
OPEN = dict.fromkeys((f"{OPTION}gateway_mode_ipv4", f"{OPTION}gateway_mode_ipv6"), "nat-unprotected")
"""Without these, Docker 28 drops what other hosts send to a container. Docker 27 refuses them, and earlier
ones ignore them."""
ICC = f"{OPTION}enable_icc"
"""Lets the containers of one host reach each other. We set it, because `default-network-opts` may not."""
OPTIONS_LABEL = "io.overweave.options"
"""Lists the keys of the inventory's options. Other options of a network may come from the engine."""


def mode_of(fleet: Fleet) -> str:
    """A network that was encrypted while it ran keeps VXLAN, inside the tunnel."""
    return TUNNEL if fleet.tunnel and not fleet.tunnel.keeping else fleet.routed.mode or VXLAN


def _overhead(fleet: Fleet) -> int:
    return VXLAN_OVERHEAD if mode_of(fleet) == VXLAN else 0


def sizes(facts: FleetFacts) -> tuple[int, int]:
    """The MTU of containers, and the room that it leaves for VXLAN. A new host gets those of the others."""
    if kept := kept_overlay(facts):
        return container_mtu(kept), underlay_mtu(kept) - container_mtu(kept)
    return mtu_option(facts, new_mtu(facts)) - _overhead(facts.fleet), _overhead(facts.fleet)


def _options(fleet: Fleet) -> dict[str, str]:
    # The engine's masquerade would hide the sender from other slices.
    fixed = {f"{OPTION}name": BRIDGE, f"{OPTION}enable_ip_masquerade": "false"}
    return {ICC: "true", **fleet.network.options, **fixed}


def spec(fleet: Fleet, config: Config, engine: Engine, overhead: int) -> dict[str, Any]:
    """The body of ``POST /networks/create``."""
    pools = zip(config.slices(config.number), config.gateways(config.number), strict=True)
    opening = {} if version(engine.version)[:1] == (27,) else OPEN
    given = {OPTIONS_LABEL: " ".join(sorted(fleet.network.options))} if fleet.network.options else {}
    return {
        "Name": config.network,
        "Driver": "bridge",
        "CheckDuplicate": True,
        "EnableIPv6": bool(config.subnet6),
        "IPAM": {"Driver": "default", "Config": [{"Subnet": str(own), "Gateway": at} for own, at in pools]},
        "Options": _options(fleet) | opening | {MTU_OPTION: str(config.mtu)},
        "Labels": {ROUTED_LABEL: config.subnet, OVERHEAD_LABEL: str(overhead), **given},
    }


def differences(facts: FleetFacts, network: NetworkFact) -> list[str]:
    fleet = facts.fleet
    if not network.routed:
        return [f"driver {network.driver} and scope {network.scope}, wanted a routed network"]
    found = []
    if network.routed != str(fleet.network.subnet):
        found.append(f"subnet {visible(network.routed)}, wanted {fleet.network.subnet}")
    own: list[IPv4Network] = list(ipv4_networks(network.subnets))
    if own and fleet.routed.slice not in (None, own[0].prefixlen):
        found.append(f"slices of /{own[0].prefixlen}, wanted /{fleet.routed.slice}")
    elif own and mode_of(fleet) == FLANNEL:
        leases = (host.flannel.lease for host in facts.hosts.values() if network in host.networks)
        found += (
            f"slice {own[0]}, and flannel gives {it.subnet}" for it in leases if it and it.subnet != own[0]
        )
    if (has_ipv6 := len(network.subnets) > len(own)) != bool(fleet.network.ipv6):
        found.append("IPv6, which is not wanted" if has_ipv6 else "no IPv6")
    given = mtu_option(facts, fleet.network.mtu)
    largest = given - _overhead(fleet)
    is_exact = fleet.network.mtu and mode_of(fleet) != FLANNEL
    if container_mtu(network) > largest or (is_exact and underlay_mtu(network) != given):
        found.append(f"MTU {container_mtu(network)}, wanted {largest}")
    # The engine adds its `default-network-opts` to every new network, so only our own keys are compared.
    options, wanted = {ICC: "true", **network.options}, _options(fleet)
    keys = {*wanted, *network.labels.get(OPTIONS_LABEL, "").split()} - {*OPEN, MTU_OPTION}
    found += (f"option {visible(key)}" for key in sorted(keys) if options.get(key) != wanted.get(key))
    engines = (engine for engine in facts.engines.values() if network in engine.networks)
    if not OPEN.keys() <= network.options.keys() and any(version(e.version) >= (28,) for e in engines):
        found.append("made by Docker 27, so that Docker 28 drops packets from other hosts")
    return found
