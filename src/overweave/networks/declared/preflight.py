"""Finds what would break a listed network on a host, before it is created. Pure.

A host can't see whether a hypervisor or a switch drops frames with other MACs than its own. The proof after
the change measures it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.core.declared_networks import BRIDGE, MACVLAN, ON_PARENT, WantedNetwork
from overweave.core.findings import Finding, error, warning
from overweave.core.ip import ipv4_networks
from overweave.core.model import ENCRYPTED
from overweave.overlay.free_subnets import common, free_bridge_subnet
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.preflight import advisories
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.known import NeededSubnet

from .parents import Parents

DROPS = {
    "vmware": "its port group needs promiscuous mode, MAC address changes and forged transmits",
    "microsoft": "its adapter needs `Set-VMNetworkAdapter -MacAddressSpoofing On`",
    "amazon": "its network takes no address but those of the instance",
    "google": "its network takes no address but those of the instance",
    "oracle": "its adapter needs promiscuous mode 'Allow All'",
}
"""Virtual machines, as systemd-detect-virt names them, that drop frames with other MACs by default."""
NO_PARENTS = ("veth", "docker", "br-", "ow-")


def findings(facts: FleetFacts, parents: Mapping[str, Parents]) -> Iterator[Finding]:
    """Findings about all networks of the inventory. ``parents`` are those of the hosts that have macvlan or
    ipvlan networks."""
    of_all = common(facts)
    if any(network.encrypted for network in facts.fleet.networks or ()):
        yield from advisories.engines(facts, ENCRYPTED)
    for network in facts.fleet.networks or ():
        hosts = [name for name in network.hosts if name in facts.fleet.names]
        if network.driver in ON_PARENT:
            for host in hosts:
                yield from _parent_findings(network, host, parents[host])
                yield from _in_use(network, host, facts)
            yield from _sizes(network, {h: parents[h] for h in hosts})
            yield from _addresses_taken(network, facts)
        elif network.driver == BRIDGE:
            for host in hosts:
                yield from _routes(network, host, facts)
                yield from _hidden_peers(network, host, of_all, facts)
        elif rule := backend_of(facts.fleet).name_rule(network.name):
            yield error(
                "networks.name",
                f"a {backend_of(facts.fleet).noun} can't have a network called {network.name}",
                matters=rule,
                fix="give it another name in the inventory",
            )


def _parent_findings(network: WantedNetwork, host: str, parents: Parents) -> Iterator[Finding]:
    name, driver = network.parents[host], network.driver
    at = f"network {network.name}"
    base, dot, _ = name.partition(".")
    for kind in (driver, *(["vlan"] if dot else [])):
        if why := parents.lacks.get(kind):
            yield error(
                "networks.kernel",
                f"{at}: its kernel can't create {kind} interfaces: {why}",
                fix=f"`modprobe {'8021q' if kind == 'vlan' else kind}` there, or a kernel that has it",
                host=host,
            )

    def unfit(seen: str, fix: str) -> Finding:
        return error("networks.parent", f"{at}: {seen}", fix=fix, host=host)

    if (parent := parents.under(name)) is None:
        others = ", ".join(n for n in parents.interfaces if n != "lo" and not n.startswith(NO_PARENTS))
        yield unfit(
            f"there is no interface {base}", f"name one of {others or 'its own'} by `parent` or `parents`"
        )
        return
    if not parent.up:
        yield unfit(f"{parent.name} is down", f"`ip link set {parent.name} up` there")
    if parent.bridge:
        yield unfit(
            f"{parent.name} is a port of the bridge {parent.bridge}, which takes all its frames",
            f"name {parent.bridge} as the parent",
        )
    if parent.wireless and driver == MACVLAN:
        yield unfit(
            f"{parent.name} is wireless, and access points take only frames with its own MAC",
            "use `driver: ipvlan`: its containers share the MAC of the parent",
        )
    if driver == MACVLAN and parents.machine in DROPS:
        yield warning(
            "networks.machine",
            f"{at}: it is a virtual machine of {parents.machine}, which may drop frames of other MACs",
            matters="containers could not reach other hosts then; the proof measures it",
            fix=f"{DROPS[parents.machine]}; or `driver: ipvlan`",
            host=host,
        )


def _in_use(network: WantedNetwork, host: str, facts: FleetFacts) -> Iterator[Finding]:
    for other in facts.hosts[host].networks:
        on_parent = other.driver in ON_PARENT and other.options.get("parent") == network.parents[host]
        if other.name != network.name and on_parent:
            yield error(
                "networks.parent",
                f"network {network.name}: {network.parents[host]} is the parent of the docker network "
                f"{other.name}, and an engine can have only one network on each",
                fix=f"give it another parent or a `vlan:`, or `docker network rm {other.name}` there",
                host=host,
            )


def _sizes(network: WantedNetwork, parents: Mapping[str, Parents]) -> Iterator[Finding]:
    sizes = {host: p.mtu for host, own in parents.items() if (p := own.under(network.parents[host]))}
    if len(set(sizes.values())) > 1:
        shown = ", ".join(f"{network.parents[host]} of {host} has {size}" for host, size in sizes.items())
        yield error(
            "networks.mtu",
            f"network {network.name}: its parents have different MTUs: {shown}",
            matters="larger packets are lost silently: nothing on the wire splits them",
            fix="give all of them the same with `ip link set INTERFACE mtu BYTES`",
        )


def _addresses_taken(network: WantedNetwork, facts: FleetFacts) -> Iterator[Finding]:
    """Addresses of hosts that an engine would also give to a container."""
    for subnet in network.subnets:
        kept = {subnet.gateway, *subnet.reserved.values()}
        for host in facts.fleet.names:
            for interface in facts.hosts[host].interfaces.all:
                for address in (a.ip for a in interface.addresses if not interface.name.startswith("ow-")):
                    owner = next((h for h, part in subnet.ranges.items() if address in part), "")
                    if owner and address not in kept:
                        yield error(
                            "networks.address",
                            f"network {network.name}: {address} of {interface.name} is in the range "
                            f"{subnet.ranges[owner]} that {owner} gives to containers",
                            fix="give a `range` without it, or name it under `reserved`",
                            host=host,
                        )


def _hidden_peers(
    network: WantedNetwork, host: str, of_all: Sequence[NeededSubnet], facts: FleetFacts
) -> Iterator[Finding]:
    """A new bridge would take the packets for routed peers of the host, such as the administrator."""
    host_facts = facts.hosts[host]
    if host_facts.network(network.name):
        return
    links = {route.destination for route in host_facts.interfaces.routes}
    known = [*of_all, *(peer for peer in host_facts.known if peer.subnet.prefixlen == 32)]
    for subnet in (listed.subnet for listed in network.subnets):
        reached = (peer for peer in known if peer.subnet.overlaps(subnet) and peer.subnet not in links)
        if peer := next(reached, None):
            free = free_bridge_subnet(facts)
            yield error(
                "networks.reached",
                f"network {network.name} can't have {subnet}: {peer.why}",
                matters="what the host sends there would go to that bridge",
                fix="choose another subnet" + (f": {free} is free on all hosts" if free else ""),
                host=host,
            )


def _routes(network: WantedNetwork, host: str, facts: FleetFacts) -> Iterator[Finding]:
    existing = facts.hosts[host].network(network.name)
    own = ipv4_networks(existing.subnets if existing else ())
    for subnet in network.subnets:
        for route in facts.hosts[host].interfaces.routes:
            beyond = route.gateway and route.destination.prefixlen < subnet.subnet.prefixlen
            if route.destination.overlaps(subnet.subnet) and route.destination not in own and not beyond:
                yield error(
                    "networks.routes",
                    f"network {network.name}: its subnet {subnet.subnet} overlaps the route to "
                    f"{route.destination} on {route.interface}",
                    fix="choose another subnet",
                    host=host,
                )
