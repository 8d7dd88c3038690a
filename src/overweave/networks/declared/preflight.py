"""Finds what would break a listed network on a host, before it is created. Pure.

A host can't see whether a hypervisor or a switch drops frames with other MACs than its own. The proof after
the change measures it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network

from overweave.core.declared_networks import BRIDGE, MACVLAN, ON_PARENT, WantedNetwork
from overweave.core.findings import Finding, error, warning
from overweave.overlay.backend import backend_of
from overweave.overlay.free_subnets import common, free_bridge_subnet
from overweave.overlay.preflight import advisories
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.known import Known

from .parents import Parent, Parents

DROPS = {
    "vmware": "its port group needs promiscuous mode, MAC address changes and forged transmits",
    "microsoft": "its adapter needs `Set-VMNetworkAdapter -MacAddressSpoofing On`",
    "amazon": "its network takes no address but those of the instance",
    "google": "its network takes no address but those of the instance",
    "oracle": "its adapter needs promiscuous mode 'Allow All'",
}
"""Virtual machines, as systemd-detect-virt names them, that drop frames with other MACs by default."""


def findings(facts: FleetFacts, parents: Mapping[str, Parents]) -> list[Finding]:
    """Findings about all networks of the inventory. ``parents`` are those of the hosts that have macvlan or
    ipvlan networks."""
    all_findings: list[Finding] = []
    of_all = common(facts)
    if any(network.encrypted for network in facts.fleet.networks or ()):
        all_findings += advisories.of_encrypted(facts)
    for network in facts.fleet.networks or ():
        hosts = [name for name in network.hosts if name in facts.fleet.names]
        if network.driver in ON_PARENT:
            for host in hosts:
                all_findings += _parent_findings(network, host, parents[host])
                all_findings += _in_use(network, host, facts)
            all_findings += _sizes(network, {h: parents[h] for h in hosts})
            all_findings += _addresses_taken(network, facts)
        elif network.driver == BRIDGE:
            for host in hosts:
                all_findings += _routes(network, host, facts)
                all_findings += _hidden_peers(network, host, of_all, facts)
        elif rule := backend_of(facts.fleet).name_rule(network.name):
            all_findings.append(
                error(
                    "networks.name",
                    f"a {backend_of(facts.fleet).noun} can't have a network called {network.name}",
                    matters=rule,
                    fix="give it another name in the inventory",
                )
            )
    return all_findings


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
    parent = parents.interfaces.get(name) or parents.interfaces.get(base)
    if parent is None:
        yield error(
            "networks.parent",
            f"{at}: there is no interface {base}",
            fix=f"name one of {', '.join(_candidates(parents)) or 'its own'} by `parent` or `parents`",
            host=host,
        )
        return
    if not parent.up:
        yield error(
            "networks.parent",
            f"{at}: {parent.name} is down",
            fix=f"`ip link set {parent.name} up` there",
            host=host,
        )
    if parent.bridge:
        yield error(
            "networks.parent",
            f"{at}: {parent.name} is a port of the bridge {parent.bridge}, which takes all its frames",
            fix=f"name {parent.bridge} as the parent",
            host=host,
        )
    if parent.wireless and driver == MACVLAN:
        yield error(
            "networks.parent",
            f"{at}: {parent.name} is wireless, and access points take only frames with its own MAC",
            fix="use `driver: ipvlan`: its containers share the MAC of the parent",
            host=host,
        )
    if driver == MACVLAN and parents.machine in DROPS:
        yield warning(
            "networks.machine",
            f"{at}: it is a virtual machine of {parents.machine}, which may drop frames of other MACs",
            matters="containers could not reach other hosts then; the proof measures it",
            fix=f"{DROPS[parents.machine]}; or `driver: ipvlan`",
            host=host,
        )


def _candidates(parents: Parents) -> list[str]:
    def fits(parent: Parent) -> bool:
        return parent.name != "lo" and not parent.name.startswith(("veth", "docker", "br-", "ow-"))

    return [name for name, parent in parents.interfaces.items() if fits(parent)]


def _in_use(network: WantedNetwork, host: str, facts: FleetFacts) -> Iterator[Finding]:
    engine = facts.hosts[host].engine
    for other in engine.networks if isinstance(engine, Engine) else ():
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
    sizes = {}
    for host, of_host in parents.items():
        name = network.parents[host]
        parent = of_host.interfaces.get(name) or of_host.interfaces.get(name.partition(".")[0])
        if parent:
            sizes[host] = parent.mtu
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
    network: WantedNetwork, host: str, of_all: Sequence[Known], facts: FleetFacts
) -> Iterator[Finding]:
    """A new bridge takes the way to everyone whom the host reaches by a router, such as the administrator."""
    host_facts = facts.hosts[host]
    if isinstance(host_facts.engine, Engine) and host_facts.engine.network(network.name):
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
    engine = facts.hosts[host].engine
    own_subnets: set[IPv4Network] = set()
    if isinstance(engine, Engine) and (network_fact := engine.network(network.name)):
        own_subnets = {IPv4Network(text, strict=False) for text in network_fact.subnets if ":" not in text}
    for subnet in network.subnets:
        for route in facts.hosts[host].interfaces.routes:
            beyond = route.gateway and route.destination.prefixlen < subnet.subnet.prefixlen
            if (
                route.destination.overlaps(subnet.subnet)
                and route.destination not in own_subnets
                and not beyond
            ):
                yield error(
                    "networks.routes",
                    f"network {network.name}: its subnet {subnet.subnet} overlaps the route to "
                    f"{route.destination} on {route.interface}",
                    fix="choose another subnet",
                    host=host,
                )
