"""A routed network on flannel's subnets: flanneld assigns them, and carries the packets. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.agent.routed_config import FLANNEL, Config
from overweave.core.findings import Finding, error
from overweave.core.ip import ipv4_networks
from overweave.core.model import Fleet, Network
from overweave.core.printable import one_line
from overweave.remote.facts.flannel import SUBNET_FILE, Lease
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import some

from . import slices

OTHER_BIP = "give the engine another `bip`, such as 172.17.0.1/16, and restart it"
"""Without any, docker0 keeps its subnet."""
MOST_SUBNET_BITS = 16
"""Agents tell each other the number of their slice in two bytes."""


def leases(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> dict[str, Lease]:
    return {name: lease for name in fleet.names if (lease := hosts[name].flannel.lease)}


def is_found(fleet: Fleet, hosts: Mapping[str, HostFacts], latest: Config | None) -> bool:
    """Whether a network for which nobody names a mode is one on flannel. One that exists keeps its mode."""
    if latest:
        return latest.mode == FLANNEL
    ranges = {str(lease.whole) for lease in leases(fleet, hosts).values()}
    bridges = (hosts[name].network(fleet.network.name) for name in fleet.names)
    is_apart = any(bridge and bridge.routed not in ("", *ranges) for bridge in bridges)
    return not is_apart and any(hosts[name].flannel.runs for name in fleet.names)


def with_leases(fleet: Fleet, hosts: Mapping[str, HostFacts], latest: Config | None) -> Fleet:
    """The fleet with flannel's range, size of slices and MTU. What the user has named stays, for `refusals`
    to compare. The default subnet counts as not named: `fab init` writes it into inventories."""
    network, found = fleet.network, leases(fleet, hosts).values()
    shapes = Counter((lease.whole, lease.subnet.prefixlen) for lease in found).most_common(1)
    if not (shapes or latest):
        return fleet
    whole, length = (IPv4Network(latest.subnet), latest.length) if latest and not shapes else shapes[0][0]
    subnet = whole if network.subnet == Network.subnet else network.subnet
    mtu = min(filter(None, (network.mtu, *(lease.mtu for lease in found))), default=None)
    routed = replace(fleet.routed, slice=fleet.routed.slice or length)
    return replace(fleet, network=replace(network, subnet=subnet, mtu=mtu), routed=routed)


def vxlan_port(fleet: Fleet, hosts: Mapping[str, HostFacts], *, shared: bool = False) -> int:
    """That of flannel's device; 0 if it has none, or none that is ``shared`` with a measurement's."""
    found = (hosts[name].flannel for name in fleet.names)
    return next((one.port for one in found if one.port and not (shared and one.gbp)), 0)


def refusals(facts: FleetFacts) -> Iterator[Finding]:
    """Before a deployment."""
    if facts.fleet.routed.mode == FLANNEL:
        apart = "; or add `--mode vxlan` for a network that is apart from flannel"
        is_new = not slices.configs(facts.fleet, facts.hosts)
        yield from (replace(finding, fix=finding.fix + apart * is_new) for finding in _misfits(facts))


def _misfits(facts: FleetFacts) -> Iterator[Finding]:
    fleet, found = facts.fleet, leases(facts.fleet, facts.hosts)
    yield from _daemons(facts, "start flanneld there, or leave that host out")
    if not found:
        return
    yield from _disagreements(found) or _contradictions(fleet, next(iter(found.values())))
    for name, lease in found.items():
        if user := next(_users(facts.hosts[name], lease.subnet, fleet.network.name), ""):
            yield error(
                "flannel.subnet",
                f"{one_line(user, 80)} uses flannel's subnet {lease.subnet} already",
                matters="two bridges would hand out the same addresses",
                fix=OTHER_BIP if user == "docker0" else "remove that, or give it another subnet",
                host=name,
            )
    yield from _routes(facts)


def _daemons(facts: FleetFacts, start: str) -> Iterator[Finding]:
    for name in facts.fleet.names:
        flannel = facts.hosts[name].flannel
        if not flannel.there:
            seen = f"flanneld has given it no subnet: there is no {SUBNET_FILE}"
            yield error("flannel.file", seen, fix=start, host=name)
        elif not flannel.runs:
            matters = "its routes don't follow the other hosts, and its lease runs out"
            yield error("flannel.daemon", "flanneld does not run", matters=matters, fix=start, host=name)
        elif not flannel.lease:
            seen = f"{SUBNET_FILE} does not have one IPv4 range, a subnet of that, and an MTU"
            yield error("flannel.file", seen, fix="restart flanneld there, which writes it again", host=name)


def _disagreements(found: Mapping[str, Lease]) -> list[Finding]:
    first, usual = next(iter(found.items()))
    holders: dict[IPv4Network, str] = {}
    findings = []
    for name, lease in found.items():
        other = holders.setdefault(lease.subnet, name)
        if (lease.whole, lease.subnet.prefixlen) != (usual.whole, usual.subnet.prefixlen):
            seen = f"flannel gives it {lease}, and {first} {usual}"
            fix = "name only hosts of one flannel network, with subnets of one size"
            findings.append(error("flannel.range", seen, fix=fix, host=name))
        elif other != name:
            seen = f"flannel gives it {lease.subnet}, as it does {other}"
            fix = f"remove {SUBNET_FILE} on both, and restart flanneld there"
            findings.append(error("flannel.range", seen, fix=fix, host=name))
    return findings


def _contradictions(fleet: Fleet, lease: Lease) -> Iterator[Finding]:
    length = lease.subnet.prefixlen
    for contradicts, seen, option in (
        (fleet.network.subnet != lease.whole, f"has {lease.whole}, not {fleet.network.subnet}", "--subnet"),
        (fleet.routed.slice != length, f"has slices of /{length}", "`routed: slice:`"),
        (fleet.tunnel, "can't have Overweave's tunnel", "--encrypt"),
        (fleet.network.ipv6, "has only IPv4", "--ipv6"),
    ):
        if contradicts:
            fix = f"leave {option} out, also in the inventory"
            yield error("flannel.options", f"a network on flannel {seen}", fix=fix)
    if length > min(slices.SMALLEST, lease.whole.prefixlen + MOST_SUBNET_BITS):
        seen = f"flannel's subnets are too small, or too many: /{length} of {lease.whole}"
        yield error("flannel.range", seen, fix="give flannel a shorter SubnetLen")


def _users(host: HostFacts, subnet: IPv4Network, own: str) -> Iterator[str]:
    """An engine's bridge, Kubernetes' cni0, or Calico's route to a pod."""
    for network in host.networks:
        if network.name != own and any(one.overlaps(subnet) for one in ipv4_networks(network.subnets)):
            yield "docker0" if network.name == "bridge" else f"the docker network {network.name}"
    for route in host.interfaces.routes:
        if route.destination.subnet_of(subnet) and not route.routed:
            yield route.interface


def _routes(facts: FleetFacts) -> Iterator[Finding]:
    """Only of VXLAN, whose routes flanneld does not restore. Its cloud backends have none on the hosts."""
    found = {n: lease for n, lease in leases(facts.fleet, facts.hosts).items() if facts.hosts[n].flannel.runs}
    for name, own in found.items():
        host = facts.hosts[name]
        routed = {own.subnet, *(route.destination for route in host.interfaces.routes)}
        lacking = [peer for peer, its in found.items() if its.whole == own.whole and its.subnet not in routed]
        if host.flannel.port and lacking:
            fix = "restart flanneld there; if the route does not come, on the other host"
            seen = f"flannel has no route to the subnet of {some(lacking)}"
            yield error("flannel.route", seen, fix=fix, host=name).about(lacking)


def faults(facts: FleetFacts) -> Iterator[Finding]:
    """Of a network in use."""
    if facts.fleet.routed.mode != FLANNEL or not (configs := slices.configs(facts.fleet, facts.hosts)):
        return
    facts = replace(facts, fleet=facts.fleet.only(configs))
    yield from (*_daemons(facts, "start flanneld there"), *_routes(facts))
    anew = "`fab deploy-overlay --replace-network`, when no container is on the network"
    for name, lease in leases(facts.fleet, facts.hosts).items():
        config = configs[name]
        own = config.slices(config.number)[0]
        if (str(lease.whole), lease.subnet) != (config.subnet, own):
            alone = f"`fab remove-host {name} --disconnect`, then `fab add-host {name}`; or "
            yield error(
                "flannel.lease",
                f"flannel gives it {lease} now, and its containers are in {own}",
                matters="other hosts don't reach them, and flannel may give their addresses to another host",
                fix=alone * (str(lease.whole) == config.subnet) + anew,
                host=name,
            )
        elif lease.mtu < config.mtu:
            seen = f"flannel's MTU is {lease.mtu} now, and its containers have {config.mtu}"
            yield error("flannel.mtu", seen, matters="full packets don't fit", fix=anew, host=name)
