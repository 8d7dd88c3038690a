"""The wanted overlay network, how an existing one differs from it, and the containers on it. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from overweave.core.ip import IPV6_HEADER_EXTRA, is_ipv6
from overweave.core.model import (
    MTU_OPTION,
    OWN_LABELS,
    PROBE_LABEL,
    VNIS_OPTION,
    WIREGUARD_OVERHEAD,
    Fleet,
)
from overweave.core.printable import visible
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine, NetworkFact, Pool
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveContainer, RemoveNetwork
from overweave.remote.steps.networks import GATEWAY_BRIDGE

from . import anchor
from .addresses import addresses
from .engine_defaults import default_option_keys, supports_default_options
from .interface.lookup import (
    backend_of,
    find_data_path,
)

LEFT_OVER = "a proof that was broken off left it"


def network_spec(facts: FleetFacts) -> dict[str, object]:
    """The body of ``POST /networks/create``."""
    fleet = facts.fleet
    options = with_mtu_option(facts, mtu_option(facts, new_mtu(facts)), fleet.network.options)
    spec: dict[str, object] = {
        "Name": fleet.network.name,
        "Driver": "overlay",
        "CheckDuplicate": True,
        "IPAM": {"Driver": "default", "Config": [{"Subnet": str(fleet.network.subnet)}]},
        "Options": options,
    }
    return spec | {"Attachable": True} if backend_of(fleet).attachable else spec


def spec_of(network: NetworkFact) -> dict[str, Any]:
    """The body of ``POST /networks/create`` for a network as it is."""
    return {
        "Name": network.name,
        "Driver": network.driver,
        "CheckDuplicate": True,
        "IPAM": {"Driver": "default", "Config": [_spec_of_pool(pool) for pool in network.pools]},
        # The swarm chooses the VNI.
        "Options": {key: value for key, value in network.options.items() if key != VNIS_OPTION},
        "Labels": network.labels,
        "Internal": network.internal,
        "Attachable": network.attachable,
    }


def _spec_of_pool(pool: Pool) -> dict[str, Any]:
    settings = {
        "IPRange": pool.range,
        "Gateway": pool.gateway.partition("/")[0],
        "AuxiliaryAddresses": pool.reserved,
    }
    return {"Subnet": pool.subnet, **{key: value for key, value in settings.items() if value}}


def new_mtu(facts: FleetFacts) -> int | None:
    """The underlay's MTU for the fleet's overlay if that is created now: as it was given, or as it was
    measured. None if the advertised interfaces decide, as a tunnel's does, which has measured for itself."""
    fleet, path = facts.fleet, facts.bottleneck
    is_inside = fleet.tunnel and not fleet.tunnel.keeping
    return fleet.network.mtu or (path.mtu if path and not is_inside else None)


def further_mtu_option(facts: FleetFacts, name: str) -> int:
    """The MTU option of another overlay for which none is given: that of the fleet's own, which fits the
    paths. One that exists with the MTU of the interfaces keeps it."""
    widest, first = mtu_option(facts, None), existing_overlay(facts)
    own = existing_overlay(facts, name)
    if first is None or (own and own.options.get(MTU_OPTION, "1500") == str(widest)):
        return widest
    return min(widest, underlay_mtu(first))


def with_mtu_option(facts: FleetFacts, size: int, options: Mapping[str, str]) -> dict[str, str]:
    """The options of an overlay, with the MTU option unless all engines are sure to take that size anyway.

    Since Docker 24, each engine would take the size in its own `default-network-opts`."""
    is_implied = size == 1500 and not any(map(supports_default_options, facts.engines.values()))
    return dict(options) if is_implied else {MTU_OPTION: str(size), **options}


def mtu_option(facts: FleetFacts, mtu: int | None) -> int:
    """The MTU option of an overlay whose packets fit into the underlay's ``mtu``, or into the smallest MTU of
    the hosts."""
    advertise, _ = addresses(facts)
    size = payload_mtu(facts.fleet, mtu) if mtu else min((a.mtu for a in advertise.values()), default=1500)
    return size - unreserved(a.address for a in advertise.values())


def unreserved(vteps: Iterable[str]) -> int:
    """Bytes of VXLAN's overhead that engines leave no room for: they take 50 off the MTU option, also where
    the hosts' addresses are IPv6."""
    return IPV6_HEADER_EXTRA if any(map(is_ipv6, vteps)) else 0


def payload_mtu(fleet: Fleet, mtu: int) -> int:
    """Bytes left for overlays in one underlay packet of ``mtu`` bytes: a tunnel takes its share,
    unless the overlays were there before it."""
    return mtu - WIREGUARD_OVERHEAD if fleet.tunnel and not fleet.tunnel.keeping else mtu


def existing_overlay(facts: FleetFacts, name: str = "") -> NetworkFact | None:
    """The fleet's overlay network, or the one with this name, as the first engine that has it lists it."""
    networks = (host.network(name or facts.fleet.network.name) for host in facts.hosts.values())
    return next((network for network in networks if network and network.spans_hosts), None)


def kept_overlay(facts: FleetFacts) -> NetworkFact | None:
    """The fleet's overlay network, unless a deployment would have to create it."""
    network = existing_overlay(facts)
    return network if network and not network_differences(facts, network) else None


def container_mtu(network: NetworkFact) -> int:
    """Bytes that a container on a network can send in one packet, as the network was created, whatever the
    underlay's MTU is now."""
    return find_data_path(network).compute_container_mtu(network)


def underlay_mtu(network: NetworkFact, vteps: Iterable[str] = ()) -> int:
    """The MTU that a network needs between the hosts at ``vteps``, whatever their MTU is now. Without
    ``vteps``: over IPv4, which is the network's MTU option."""
    return find_data_path(network).compute_underlay_mtu(network) + unreserved(vteps)


def network_differences(facts: FleetFacts, network: NetworkFact) -> list[str]:
    return backend_of(facts.fleet).network_differences(facts, network)


def overlay_differences(facts: FleetFacts, network: NetworkFact) -> list[str]:
    """`Backend.network_differences` for Docker's overlay driver."""
    fleet = facts.fleet
    scope = backend_of(fleet).scope
    if network.driver != "overlay" or network.scope != scope:
        return [f"driver {network.driver} and scope {network.scope}, wanted overlay and {scope}"]
    differences = []
    if backend_of(fleet).attachable and not network.attachable:
        differences.append("not attachable")
    wanted = str(fleet.network.subnet)
    if network.subnets != (wanted,):
        differences.append(f"subnet {', '.join(network.subnets) or 'none'}, wanted {wanted}")
    spec = {MTU_OPTION: str(mtu_option(facts, fleet.network.mtu)), **fleet.network.options}
    default: dict[str, str | None] = {MTU_OPTION: "1500"}
    # If nobody has asked for a size, a smaller one than possible works too.
    if fleet.network.mtu is None and MTU_OPTION not in fleet.network.options:
        least = min(int(spec[MTU_OPTION]), underlay_mtu(network))
        spec = {**spec, MTU_OPTION: str(least)}
    added = {VNIS_OPTION}.union(*(default_option_keys(host, "overlay") for host in facts.hosts.values()))
    for key in sorted(spec.keys() | (network.options.keys() - added)):
        values = [options.get(key, default.get(key)) for options in (network.options, spec)]
        if values[0] != values[1]:
            shown = ("unset" if value is None else visible(value) for value in values)
            differences.append(f"option {visible(key)} {', wanted '.join(shown)}")
    return differences


def users_containers(engine: Engine | Absent) -> tuple[str, ...]:
    """Running and paused containers that Overweave did not make."""
    alive = (c for c in engine.containers if c.running or c.paused) if isinstance(engine, Engine) else ()
    return tuple(sorted(c.name for c in alive if OWN_LABELS.isdisjoint(c.labels)))


def remove_anchors(facts: FleetFacts, why: str) -> list[RemoveContainer]:
    return [
        RemoveContainer(host.name, why, c.name)
        for host in facts.hosts.values()
        for c in anchor.existing_anchors(facts.fleet, host.engine)
    ]


def remove_gateway_bridge(host: HostFacts, why: str) -> list[RemoveNetwork]:
    """Remove the bridge that an engine creates for the first container on an overlay, and never removes. It
    stays if the host had it before."""
    if host.before is None or GATEWAY_BRIDGE in host.before.networks:
        return []
    return [RemoveNetwork(host.name, why, n.name) for n in host.networks if n.name == GATEWAY_BRIDGE]


def has_probes(hosts: Iterable[HostFacts]) -> bool:
    return any(map(remove_left_over_probes, hosts))


def remove_left_over_probes(host: HostFacts) -> list[RemoveContainer]:
    return [RemoveContainer(host.name, LEFT_OVER, c.name) for c in host.containers if PROBE_LABEL in c.labels]
