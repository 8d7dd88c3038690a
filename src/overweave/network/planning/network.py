"""The wanted overlay network, how an existing one differs from it, and the containers on it. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.agent.model.labels import PROBE_LABEL
from overweave.core.ip import IPV6_HEADER_EXTRA, is_ipv6
from overweave.core.model import MTU_OPTION, VNIS_OPTION, WIREGUARD_OVERHEAD, Fleet
from overweave.fleet.interface.lookup import backend_of, find_data_path
from overweave.network.engines.engine_defaults import get_default_option_keys, supports_default_options
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.docker.engine import IpamPool, NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveContainer, RemoveNetwork

from . import anchor, pins
from .network_diff import ENGINE_ADDED_OPTIONS, diff_network

LEFTOVER_PROBE_REASON = "a proof that was broken off left it"


def build_request(
    name: str, driver: str, pools: Iterable[Mapping[str, Any]], options: Mapping[str, str], **fields: Any
) -> dict[str, Any]:
    """Build a body of ``POST /networks/create``. ``fields`` are its further keys."""
    ipam = {"Driver": "default", "Config": list(pools)}
    return {
        "Name": name,
        "Driver": driver,
        "CheckDuplicate": True,
        "IPAM": ipam,
        "Options": dict(options),
        **fields,
    }


def build_overlay_request(
    facts: FleetFacts,
    name: str,
    pools: Iterable[Mapping[str, Any]],
    options: Mapping[str, str],
    *,
    mtu: int,
    attachable: bool = True,
    **fields: Any,
) -> dict[str, Any]:
    """Build the create request of any of the fleet's overlays. ``mtu`` is the value of the MTU option."""
    # Since Docker 24, each engine would otherwise use the size in its own `default-network-opts`.
    if mtu != 1500 or any(map(supports_default_options, facts.engines.values())):
        options = {MTU_OPTION: str(mtu), **options}
    # With a cluster store, an engine refuses this key as a swarm's. Containers can join its overlays anyway.
    if backend_of(facts.fleet).traits.attachable:
        fields["Attachable"] = attachable
    return build_request(name, "overlay", pools, options, **fields)


def build_network_spec(facts: FleetFacts, mtu: int | None = None) -> dict[str, Any]:
    """Build the create request of the main overlay. Its MTU option is ``mtu``, or what fits the paths."""
    network, mtu = facts.fleet.network, mtu or compute_mtu_option(facts, choose_new_underlay_mtu(facts))
    return build_overlay_request(
        facts, network.name, [{"Subnet": str(network.subnet)}], network.options, mtu=mtu
    )


def build_existing_network_spec(network: NetworkFact) -> dict[str, Any]:
    """Build the request that recreates an existing network as it is."""
    return build_request(
        network.name,
        network.driver,
        map(_build_ipam_pool_spec, network.pools),
        # The swarm chooses the VNI.
        {key: value for key, value in network.options.items() if key != VNIS_OPTION},
        Labels=network.labels,
        Internal=network.internal,
        Attachable=network.attachable,
    )


def _build_ipam_pool_spec(pool: IpamPool) -> dict[str, Any]:
    settings = {
        "IPRange": pool.range,
        "Gateway": pool.gateway.partition("/")[0],
        "AuxiliaryAddresses": pool.reserved,
    }
    return {"Subnet": pool.subnet, **{key: value for key, value in settings.items() if value}}


def choose_new_underlay_mtu(facts: FleetFacts) -> int | None:
    """Return the underlay MTU for a newly created overlay: the configured one, else that of the narrowest
    measured path. None means to use the MTU of the hosts' advertised interfaces.

    The measurement is ignored inside a WireGuard tunnel, whose interface MTU already fits the paths.
    """
    fleet, path = facts.fleet, facts.bottleneck
    is_inside_tunnel = fleet.tunnel and not fleet.tunnel.keeping
    return fleet.network.mtu or (path.mtu if path and not is_inside_tunnel else None)


def choose_extra_network_mtu(facts: FleetFacts, name: str) -> int:
    """Return the MTU option for the additional overlay ``name``, for which the inventory specifies none.

    It is what the hosts' interfaces allow, capped at the main overlay's option, which fits the paths
    between hosts. A network that already exists with the uncapped value keeps that value.
    """
    interface_option, existing = compute_mtu_option(facts, None), find_existing_overlay(facts, name)
    uncapped = keep_former_mtu_option(facts, interface_option, existing)
    is_uncapped = existing and existing.options.get(MTU_OPTION, "1500") == str(uncapped)
    return uncapped if is_uncapped else compute_mtu_limit(facts)


def keep_former_mtu_option(facts: FleetFacts, wanted: int, existing: NetworkFact | None) -> int:
    """Return the MTU option ``wanted``, or that of the ``existing`` network if it differs only by the room
    for IPv6 that older engines needed. After their upgrade, those few bytes are not worth a new network."""
    former = wanted - max(find_ipv6_allowances(facts).values(), default=0)
    fits = existing and existing.options.get(MTU_OPTION, "1500") == str(former)
    return former if fits and not compute_extra_ipv6_overhead(facts) else wanted


def compute_mtu_limit(facts: FleetFacts, *, ahead: bool = False) -> int:
    """Return the largest MTU option that both the hosts' interfaces and the main overlay allow. With
    ``ahead``, that is the main overlay which the deployment is going to leave."""
    limit, main = compute_mtu_option(facts, None), find_existing_overlay(facts)
    if ahead and not find_matching_overlay(facts):
        return min(limit, int(build_network_spec(facts)["Options"].get(MTU_OPTION, 1500)))
    return min(limit, compute_needed_underlay_mtu(main)) if main else limit


def compute_mtu_option(facts: FleetFacts, mtu: int | None) -> int:
    """Compute the MTU option with which an overlay's packets fit the underlay's ``mtu``, or, without one, the
    smallest MTU of the hosts."""
    advertise, _ = choose_advertise_addresses(facts)
    size = (
        compute_payload_mtu(facts.fleet, mtu)
        if mtu
        else min((a.mtu for a in advertise.values()), default=1500)
    )
    return size - compute_extra_ipv6_overhead(facts)


def find_ipv6_allowances(facts: FleetFacts, network: NetworkFact | None = None) -> dict[str, int]:
    """Return, by host, the bytes that it takes off its containers' MTU for the header of IPv6, on an existing
    network or else on the wanted one. It is empty if the hosts talk by IPv4."""
    data_path = find_data_path(network) if network else backend_of(facts.fleet).data_path
    return data_path.find_ipv6_allowances(facts) if _talks_by_ipv6(facts) else {}


def list_hosts_with_larger_mtu(facts: FleetFacts) -> list[str]:
    """Return the hosts whose older engines leave less room for IPv6 than the fleet's newest."""
    allowances = find_ipv6_allowances(facts)
    largest = max(allowances.values(), default=0)
    return [name for name, allowance in allowances.items() if allowance < largest]


def compute_extra_ipv6_overhead(facts: FleetFacts, network: NetworkFact | None = None) -> int:
    """Return the bytes that a network's MTU option must leave free for the header of IPv6, because some host
    does not by itself."""
    if not _talks_by_ipv6(facts):
        return 0
    return IPV6_HEADER_EXTRA - min(find_ipv6_allowances(facts, network).values(), default=0)


def _talks_by_ipv6(facts: FleetFacts) -> bool:
    return any(
        is_ipv6(advertise.address) for advertise in facts.derive(choose_advertise_addresses)[0].values()
    )


def compute_payload_mtu(fleet: Fleet, mtu: int) -> int:
    """Return the bytes left for overlays in one underlay packet of ``mtu`` bytes.

    A tunnel's overhead is subtracted, unless the overlays existed before the tunnel.
    """
    return mtu - WIREGUARD_OVERHEAD if fleet.tunnel and not fleet.tunnel.keeping else mtu


def find_existing_overlay(facts: FleetFacts, name: str = "") -> NetworkFact | None:
    """Return the fleet's overlay network, or the one with this name, from the first engine that has it."""
    networks = (host.network(name or facts.fleet.network.name) for host in facts.hosts.values())
    return next((network for network in networks if network and network.spans_hosts), None)


def find_matching_overlay(facts: FleetFacts) -> NetworkFact | None:
    """Return the fleet's existing overlay network, or None if a deployment would have to create or replace
    it."""
    network = find_existing_overlay(facts)
    return network if network and not list_network_differences(facts, network) else None


def compute_container_mtu(network: NetworkFact, facts: FleetFacts | None = None) -> int:
    """Return the MTU of containers on a network as it was created, whatever the underlay's MTU is now.

    If it differs between the hosts of ``facts``, that is the smallest. Without ``facts``, IPv4 is assumed.
    """
    allowances = find_ipv6_allowances(facts, network) if facts else {}
    return find_data_path(network).compute_container_mtu(network) - max(allowances.values(), default=0)


def compute_needed_underlay_mtu(network: NetworkFact, facts: FleetFacts | None = None) -> int:
    """Return the MTU that a network needs between the hosts of ``facts``, whatever their MTU is now.

    Without ``facts``, IPv4 is assumed, where an overlay needs just its MTU option.
    """
    extra = compute_extra_ipv6_overhead(facts, network) if facts else 0
    return find_data_path(network).compute_underlay_mtu(network) + extra


def list_network_differences(facts: FleetFacts, network: NetworkFact) -> list[str]:
    """Describe each way in which an existing network differs from the one that the backend wants."""
    return backend_of(facts.fleet).network_differences(facts, network)


def list_overlay_differences(facts: FleetFacts, network: NetworkFact) -> list[str]:
    """Describe each way in which a network differs from the wanted overlay.

    This implements `Backend.network_differences` for Docker's overlay driver.
    """
    mtu = keep_former_mtu_option(facts, compute_mtu_option(facts, facts.fleet.network.mtu), network)
    # If nobody has asked for a size, a smaller one than possible works too.
    if facts.fleet.network.mtu is None and network.driver == "overlay":
        mtu = min(mtu, compute_needed_underlay_mtu(network))
    spec = build_network_spec(facts, mtu)
    defaults = (get_default_option_keys(host, "overlay") for host in facts.hosts.values())
    ignored = ENGINE_ADDED_OPTIONS.union(*defaults) - {MTU_OPTION, *spec["Options"]}
    return list(map(str, diff_network(spec, backend_of(facts.fleet).traits.scope, network, ignored)))


def remove_anchors(facts: FleetFacts, why: str, *, keeps_holders: bool = False) -> list[RemoveContainer]:
    """Return the steps that remove Overweave's idle containers from the overlay: the anchors, which keep the
    hosts on it, and the holders of addresses."""
    held = () if keeps_holders else (facts.fleet.network.name,)
    return [
        RemoveContainer(host.name, why, c.name)
        for host in facts.hosts.values()
        for c in (*anchor.find_anchors(facts.fleet, host.engine), *pins.find_holders(host, held))
    ]


def remove_gateway_bridge(host: HostFacts, why: str) -> list[RemoveNetwork]:
    """Return the step that removes docker_gwbridge, unless the host had it before the deployment.

    An engine creates this bridge for the first container on an overlay, and never removes it.
    """
    if host.before is None or GATEWAY_BRIDGE in host.before.networks:
        return []
    return [RemoveNetwork(host.name, why, n.name) for n in host.networks if n.name == GATEWAY_BRIDGE]


def has_leftover_probes(hosts: Iterable[HostFacts]) -> bool:
    """Return whether any host still has probe containers from a connectivity test."""
    return any(map(remove_left_over_probes, hosts))


def remove_left_over_probes(host: HostFacts) -> list[RemoveContainer]:
    """Return the steps that remove the probe containers left by an interrupted connectivity test."""
    return [
        RemoveContainer(host.name, LEFTOVER_PROBE_REASON, c.name)
        for c in host.containers
        if PROBE_LABEL in c.labels
    ]
