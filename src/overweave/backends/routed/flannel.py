"""A routed network on flannel's subnets: flanneld assigns them, and carries the packets. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.agent.model.docker_insides import DEFAULT_BRIDGE
from overweave.agent.model.routed_config import FLANNEL, RoutedConfig
from overweave.core.findings import Finding, error
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import Fleet, Network
from overweave.core.printable import to_safe_line
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import abbreviate_names

from . import slices
from .facts.flannel import SUBNET_FILE, FlannelFacts, FlannelLease

CHANGE_BIP_HINT = "give the engine another `bip`, such as 172.17.0.1/16, and restart it"
"""The fix for a docker0 in flannel's subnet. Only removing `bip` is not enough: docker0 then keeps its
subnet."""
MAX_SUBNET_BITS = 16
"""Agents tell each other the number of their slice in two bytes."""


def collect_leases(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> dict[str, FlannelLease]:
    """Return the subnet lease that flannel has given each host, leaving out hosts without one."""
    return {name: lease for name in fleet.names if (lease := hosts[name].part(FlannelFacts).lease)}


def is_flannel_detected(fleet: Fleet, hosts: Mapping[str, HostFacts], latest: RoutedConfig | None) -> bool:
    """Return whether to use flannel for a routed network whose mode the user has not set.

    A deployed network keeps the mode in ``latest``, the newest settings on its hosts. Otherwise flannel is
    used if it runs on any host, unless the network's bridge already exists with another address range.
    """
    if latest:
        return latest.mode == FLANNEL
    ranges = {str(lease.whole) for lease in collect_leases(fleet, hosts).values()}
    bridges = (hosts[name].network(fleet.network.name) for name in fleet.names)
    is_apart = any(bridge and bridge.routed not in ("", *ranges) for bridge in bridges)
    return not is_apart and any(hosts[name].part(FlannelFacts).runs for name in fleet.names)


def adopt_flannel_settings(
    fleet: Fleet, hosts: Mapping[str, HostFacts], latest: RoutedConfig | None
) -> Fleet:
    """Return the fleet with flannel's address range, per-host subnet size and MTU filled in. If no host
    has a flannel lease, range and size come from ``latest``, the newest deployed settings.

    A range or size that the user has set is kept, for `check_preconditions` to compare; of the MTUs, the
    smallest wins. The default subnet counts as unset, because `overweave init` writes it into inventories.
    """
    network, host_leases = fleet.network, collect_leases(fleet, hosts).values()
    shapes = Counter((lease.whole, lease.subnet.prefixlen) for lease in host_leases).most_common(1)
    if not (shapes or latest):
        return fleet
    flannel_range, length = (
        (IPv4Network(latest.subnet), latest.length) if latest and not shapes else shapes[0][0]
    )
    subnet = flannel_range if network.subnet == Network.subnet else network.subnet
    mtu = min(filter(None, (network.mtu, *(lease.mtu for lease in host_leases))), default=None)
    routed = replace(fleet.routed, slice=fleet.routed.slice or length)
    return replace(fleet, network=replace(network, subnet=subnet, mtu=mtu), routed=routed)


def find_vxlan_port(fleet: Fleet, hosts: Mapping[str, HostFacts], *, shared: bool = False) -> int:
    """Return the UDP port of flannel's VXLAN device; 0 if it has none.

    ``shared`` skips devices with the GBP extension, whose port a temporary VXLAN test device could not share.
    """
    all_flannel_facts = (hosts[name].part(FlannelFacts) for name in fleet.names)
    return next(
        (
            flannel_facts.port
            for flannel_facts in all_flannel_facts
            if flannel_facts.port and not (shared and flannel_facts.gbp)
        ),
        0,
    )


def check_preconditions(facts: FleetFacts) -> Iterator[Finding]:
    """Yield the errors that prevent a deployment on flannel."""
    if facts.fleet.routed.mode == FLANNEL:
        vxlan_hint = "; or add `--mode vxlan` for a network that is apart from flannel"
        is_new = not slices.collect_configs(facts.fleet, facts.hosts)
        yield from (
            replace(finding, fix=finding.fix + (vxlan_hint if is_new else ""))
            for finding in _check_flannel_setup(facts)
        )


def _check_flannel_setup(facts: FleetFacts) -> Iterator[Finding]:
    fleet, host_leases = facts.fleet, collect_leases(facts.fleet, facts.hosts)
    yield from _check_flanneld(facts, "start flanneld there, or leave that host out")
    if not host_leases:
        return
    yield from _check_leases_consistent(host_leases) or _check_options_match_lease(
        fleet, next(iter(host_leases.values()))
    )
    for name, lease in host_leases.items():
        if user := next(_find_subnet_users(facts.hosts[name], lease.subnet, fleet.network.name), ""):
            yield error(
                "flannel.subnet",
                f"{to_safe_line(user, 80)} uses flannel's subnet {lease.subnet} already",
                matters="two bridges would hand out the same addresses",
                fix=CHANGE_BIP_HINT if user == DEFAULT_BRIDGE else "remove that, or give it another subnet",
                host=name,
            )
    yield from _check_peer_routes(facts)


def _check_flanneld(facts: FleetFacts, start_hint: str) -> Iterator[Finding]:
    """Yield an error for each host without a running flanneld or a valid subnet file."""
    for name in facts.fleet.names:
        flannel = facts.hosts[name].part(FlannelFacts)
        if not flannel.there:
            message = f"flanneld has given it no subnet: there is no {SUBNET_FILE}"
            yield error("flannel.file", message, fix=start_hint, host=name)
        elif not flannel.runs:
            matters = "its routes don't follow the other hosts, and its lease runs out"
            yield error("flannel.daemon", "flanneld does not run", matters=matters, fix=start_hint, host=name)
        elif not flannel.lease:
            message = f"{SUBNET_FILE} does not have one IPv4 range, a subnet of that, and an MTU"
            yield error(
                "flannel.file", message, fix="restart flanneld there, which writes it again", host=name
            )


def _check_leases_consistent(host_leases: Mapping[str, FlannelLease]) -> list[Finding]:
    first_host, first_lease = next(iter(host_leases.items()))
    holders: dict[IPv4Network, str] = {}
    findings = []
    for name, lease in host_leases.items():
        holder = holders.setdefault(lease.subnet, name)
        if (lease.whole, lease.subnet.prefixlen) != (first_lease.whole, first_lease.subnet.prefixlen):
            message = f"flannel gives it {lease}, and {first_host} {first_lease}"
            fix = "name only hosts of one flannel network, with subnets of one size"
            findings.append(error("flannel.range", message, fix=fix, host=name))
        elif holder != name:
            message = f"flannel gives it {lease.subnet}, as it does {holder}"
            fix = f"remove {SUBNET_FILE} on both, and restart flanneld there"
            findings.append(error("flannel.range", message, fix=fix, host=name))
    return findings


def _check_options_match_lease(fleet: Fleet, lease: FlannelLease) -> Iterator[Finding]:
    """Yield errors for requested network options that conflict with flannel's lease, and for an unusable
    subnet size."""
    length = lease.subnet.prefixlen
    for contradicts, message, option in (
        (fleet.network.subnet != lease.whole, f"has {lease.whole}, not {fleet.network.subnet}", "--subnet"),
        (fleet.routed.slice != length, f"has slices of /{length}", "`routed: slice:`"),
        (fleet.tunnel, "can't have Overweave's tunnel", "--encrypt"),
        (fleet.network.ipv6, "has only IPv4", "--ipv6"),
    ):
        if contradicts:
            fix = f"leave {option} out, also in the inventory"
            yield error("flannel.options", f"a network on flannel {message}", fix=fix)
    if length > min(slices.MAX_PREFIX_LENGTH, lease.whole.prefixlen + MAX_SUBNET_BITS):
        message = f"flannel's subnets are too small, or too many: /{length} of {lease.whole}"
        yield error("flannel.range", message, fix="give flannel a shorter SubnetLen")


def _find_subnet_users(host: HostFacts, subnet: IPv4Network, network_name: str) -> Iterator[str]:
    """Yield what else uses the subnet: an engine's bridge, Kubernetes' cni0, or Calico's route to a pod."""
    for network in host.networks:
        if network.name != network_name and any(
            other_subnet.overlaps(subnet) for other_subnet in parse_ipv4_subnets(network.subnets)
        ):
            yield DEFAULT_BRIDGE if network.name == "bridge" else f"the docker network {network.name}"
    for route in host.interfaces.routes:
        if route.destination.subnet_of(subnet) and not route.routed:
            yield route.interface


def _check_peer_routes(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each host that lacks a route to another host's flannel subnet.

    Only hosts on flannel's VXLAN backend are checked: there, flanneld does not restore lost routes.
    Flannel's cloud backends put no routes on the hosts.
    """
    host_leases = {
        n: lease
        for n, lease in collect_leases(facts.fleet, facts.hosts).items()
        if facts.hosts[n].part(FlannelFacts).runs
    }
    for name, local_lease in host_leases.items():
        host = facts.hosts[name]
        routed = {local_lease.subnet, *(route.destination for route in host.interfaces.routes)}
        lacking = [
            peer
            for peer, peer_lease in host_leases.items()
            if peer_lease.whole == local_lease.whole and peer_lease.subnet not in routed
        ]
        if host.part(FlannelFacts).port and lacking:
            fix = "restart flanneld there; if the route does not come, on the other host"
            message = f"flannel has no route to the subnet of {abbreviate_names(lacking)}"
            yield error("flannel.route", message, fix=fix, host=name).about(lacking)


def check_deployed_network(facts: FleetFacts) -> Iterator[Finding]:
    """Yield the flannel errors of a network in use: daemons, routes, and changed leases or MTUs."""
    if facts.fleet.routed.mode != FLANNEL or not (
        configs := slices.collect_configs(facts.fleet, facts.hosts)
    ):
        return
    facts = replace(facts, fleet=facts.fleet.only(configs))
    yield from (*_check_flanneld(facts, "start flanneld there"), *_check_peer_routes(facts))
    replace_hint = "`overweave deploy-overlay --replace-network`"
    for name, lease in collect_leases(facts.fleet, facts.hosts).items():
        config = configs[name]
        host_slice = config.slices(config.number)[0]
        if (str(lease.whole), lease.subnet) != (config.subnet, host_slice):
            rejoin_hint = (
                f"`overweave remove-host {name} --disconnect`, then `overweave add-host {name}`; or "
            )
            yield error(
                "flannel.lease",
                f"flannel gives it {lease} now, and its containers are in {host_slice}",
                matters="other hosts don't reach them, and flannel may give their addresses to another host",
                fix=(rejoin_hint if str(lease.whole) == config.subnet else "") + replace_hint,
                host=name,
            )
        elif lease.mtu < config.mtu:
            message = f"flannel's MTU is {lease.mtu} now, and its containers have {config.mtu}"
            yield error("flannel.mtu", message, matters="full packets don't fit", fix=replace_hint, host=name)
