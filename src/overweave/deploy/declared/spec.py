"""What an engine gets to create a listed network, and how an existing one differs from it. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from overweave.core.declared_networks import (
    BRIDGE_NAME_OPTION,
    DECLARED_NETWORK_LABEL,
    EXTERNAL_LABEL,
    OVERLAY,
    PARENT_INTERFACE_DRIVERS,
    STACK_LABEL,
    Subnet,
    WantedNetwork,
)
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import ENCRYPTED, MTU_OPTION, Fleet
from overweave.fleet.interface.lookup import backend_of
from overweave.inventory.yaml_text import apply_yaml_coercion
from overweave.network.engines.engine_defaults import get_default_option_keys
from overweave.network.planning.network import (
    build_existing_network_spec,
    build_overlay_request,
    build_request,
    choose_extra_network_mtu,
    compute_mtu_limit,
    compute_mtu_option,
    compute_needed_underlay_mtu,
    keep_former_mtu_option,
)
from overweave.network.planning.network_diff import (
    ENGINE_ADDED_OPTIONS,
    IPV6_OPTION,
    AttributeDifference,
    diff_network,
)
from overweave.network.underlay.public_paths import inherits_ipsec
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

NARROWED_LABEL = "io.overweave.narrowed"
"""Says that Overweave chose the network's range, so that the inventory need not list it."""
MARKER_LABELS = (DECLARED_NETWORK_LABEL, EXTERNAL_LABEL, NARROWED_LABEL, STACK_LABEL)
"""Labels that are no settings. A network works without them, and Docker can't add one later."""
SHIM_ADDRESS_NAME = "shim"
"""Name of the host's own address among the reserved ones."""


def get_network_scope(network: WantedNetwork, fleet: Fleet) -> str:
    """Return the Docker scope that a network gets with the fleet's backend: "local", "global" or "swarm"."""
    return backend_of(fleet).traits.scope if network.is_fleet_wide else "local"


def build_create_body(
    network: WantedNetwork, host: str, facts: FleetFacts, *, ahead: bool = False
) -> dict[str, Any]:
    """Return the body of ``POST /networks/create`` for a host. ``ahead``: a deployment is still to run."""
    labels = {**network.labels, DECLARED_NETWORK_LABEL: network.name}
    if not network.is_fleet_wide:
        pools = [_build_ipam_config(subnet, host) for subnet in network.subnets]
        options = _build_local_options(network, host)
        return build_request(
            network.name, network.driver, pools, options, Internal=network.internal, Labels=labels
        )
    if network.mtu:
        mtu = compute_mtu_option(facts, network.mtu)
    elif network.shrinks:
        mtu = compute_mtu_limit(facts, ahead=ahead)
    else:
        mtu = choose_extra_network_mtu(facts, network.name)
    existing = facts.hosts[host].network(network.name)
    existing = existing if existing and existing.spans_hosts else None
    mtu = keep_former_mtu_option(facts, mtu, existing)
    if network.kept and existing:
        options = {} if network.mtu else {MTU_OPTION: str(min(mtu, compute_needed_underlay_mtu(existing)))}
        return build_existing_network_spec(replace(existing, options=existing.options | options))
    subnets = [_avoid_fixed_addresses(network, subnet, host, facts) for subnet in network.subnets]
    if not network.project and tuple(subnets) != network.subnets:
        labels[NARROWED_LABEL] = "true"
    if backend_of(facts.fleet).traits.scope == "swarm":
        # A swarm drops reserved addresses without a word. They are outside the range instead.
        subnets = [replace(subnet, reserved={}) for subnet in subnets]
        labels = {STACK_LABEL: network.project, **labels} if network.project else labels
    is_encrypted = network.encrypted or inherits_ipsec(facts, existing.options if existing else None)
    return build_overlay_request(
        facts,
        network.name,
        [_build_ipam_config(subnet, host) for subnet in subnets],
        {**network.options, ENCRYPTED: ""} if is_encrypted else network.options,
        mtu=mtu,
        attachable=network.attachable,
        Internal=network.internal,
        Labels=labels,
    )


def _avoid_fixed_addresses(network: WantedNetwork, subnet: Subnet, host: str, facts: FleetFacts) -> Subnet:
    """Narrow the range from which engines assign addresses, until it has no static address.

    Otherwise anchors and load balancers would take these first. An existing range stays, if it can.
    """
    pool = subnet.ranges.get(host, subnet.subnet)
    is_swarm = backend_of(facts.fleet).traits.scope == "swarm"
    avoided, present = network.static_addresses if is_swarm else set(network.fixed), []
    if (existing := facts.hosts[host].network(network.name)) and existing.spans_hosts:
        # A container that the inventory lists later is no reason to replace the network.
        avoided &= {*network.fixed, *subnet.reserved.values()}
        if network.project or NARROWED_LABEL in existing.labels:
            present = list(parse_ipv4_subnets(p.range for p in existing.pools))
    candidates = deque((*(part for part in present if part.subnet_of(pool)), pool))
    while candidates:
        part = candidates.popleft()
        if not any(address in part for address in avoided):
            return subnet if part == pool else replace(subnet, ranges={host: part})
        candidates += reversed([*part.subnets()]) if part.num_addresses > 1 else ()
    return subnet


def _build_ipam_config(subnet: Subnet, host: str) -> dict[str, Any]:
    reserved_addresses = {name: str(address) for name, address in subnet.reserved.items()}
    if host in subnet.shims:
        reserved_addresses[SHIM_ADDRESS_NAME] = str(subnet.shims[host])
    config: dict[str, Any] = {"Subnet": str(subnet.subnet), "Gateway": str(subnet.gateway)}
    if subnet.ranges.get(host, subnet.subnet) != subnet.subnet:
        config["IPRange"] = str(subnet.ranges[host])
    return config | {"AuxiliaryAddresses": reserved_addresses} if reserved_addresses else config


def _build_local_options(network: WantedNetwork, host: str) -> dict[str, str]:
    options = dict(network.options)
    if network.mtu:
        options[MTU_OPTION] = str(network.mtu)
    if network.driver in PARENT_INTERFACE_DRIVERS:
        options["parent"] = network.parents[host]
        if network.mode:
            options[f"{network.driver}_mode"] = network.mode
    return options


def compare_network(
    network: WantedNetwork, spec: Mapping[str, Any], found: NetworkFact, host: str, facts: FleetFacts
) -> tuple[AttributeDifference, ...]:
    """Return how a host's network differs from its create request ``spec``, where that matters."""
    if network.kept and found.driver == OVERLAY and not network.shrinks:
        return ()
    defaults = get_default_option_keys(facts.hosts[host], spec["Driver"]) - spec["Options"].keys()
    if IPV6_OPTION in defaults and not spec.get("EnableIPv6"):
        found = replace(found, subnets=tuple(subnet for subnet in found.subnets if ":" not in subnet))
    ignored = {
        *ENGINE_ADDED_OPTIONS,
        *defaults,
        *MARKER_LABELS,
        *(() if network.shim else [SHIM_ADDRESS_NAME]),
    }
    for wanted, actual in ((spec["Options"], found.options), (spec["Labels"], found.labels)):
        if network.kept:
            # Nobody has said what is wanted, so only what the fleet decides can be outdated.
            ignored |= {*wanted, *actual} - {BRIDGE_NAME_OPTION, MTU_OPTION}
        # Overweave 0.1.0 created networks with values as YAML converts them, such as 1.1 for 1.10.
        ignored |= {
            key for key, value in wanted.items() if value != actual.get(key) == apply_yaml_coercion(value)
        }
    return diff_network(spec, get_network_scope(network, facts.fleet), found, ignored)
