"""The nodes of an existing swarm: do they accept containers, and are they reachable at their addresses?"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from ipaddress import ip_address, ip_interface

from overweave.backends.swarm.nodes import drained
from overweave.backends.swarm.strays import INTERRUPTED, clones, describe_clone
from overweave.core.engine_versions import version
from overweave.core.errors import Refused
from overweave.core.findings import Finding, error, warning
from overweave.core.ip import is_ipv6
from overweave.core.printable import one_line
from overweave.overlay import anchor
from overweave.overlay.addresses import addresses, family_of_swarm
from overweave.overlay.network import network_differences
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.parsing import ip
from overweave.remote.facts.swarm.nodes import ACTIVE
from overweave.remote.steps import RunContainer, some

CLOSED = "no container can join a network of the swarm there, not even by `docker run` (moby/moby#35889)"
LATER = "one that is on it is cut off when it starts again"
NEW_NODE = "`fab repair` makes it a node of its own; its copies of containers stay off the overlay"
LEFT_OUT = "proofs leave it out"
FIRST_OVER_IPV6 = (25,)
"""The first engines whose overlays work between IPv6 addresses (moby/moby#46790)."""

ENDING = "`docker swarm leave --force` ends that swarm, with its services, networks, secrets and configs;"


def closed(facts: FleetFacts, names: Collection[str]) -> dict[str, tuple[str, str]]:
    """For each host whose node is drained or paused: what is wrong, and how to open it again."""
    by_host = {}
    for name in names:
        node = facts.node(name)
        if facts.swarm and node and node.availability != ACTIVE:
            at = facts.manager(facts.hosts)
            by_host[name] = (
                f"its node is set to {one_line(node.availability, 40)}",
                f"`docker node update --availability active {facts.swarm.called(node)}`"
                + (f" on {at}" if at else " on a manager"),
            )
    return by_host


def availability(facts: FleetFacts) -> Iterator[Finding]:
    """An error if the deployment has to start a container there, which would wait for 20 s and fail."""
    shut = closed(facts, facts.fleet.names)
    if not shut or addresses(facts)[1]:
        return
    networks = (host.network(facts.fleet.network.name) for host in facts.hosts.values())
    anew = any(network_differences(facts, network) for network in networks if network)
    steps = anchor.anchors(facts, gone=anew, anew=anew)
    starting = {step.host for step in steps if isinstance(step, RunContainer)}
    out = drained(facts)
    for name, (seen, fix) in shut.items():
        make = error if name in starting else warning
        matters = CLOSED if name in starting else f"{CLOSED}, and {LEFT_OUT if name in out else LATER}"
        yield make("swarm.availability", seen, matters=matters, fix=fix, host=name)


def refused(facts: FleetFacts, hosts: Collection[str]) -> list[Refused]:
    """A refusal for each host where a container of the swarm's network has to start, and can't."""
    return [
        Refused(f"{seen}: {CLOSED}", host=name, hint=fix)
        for name, (seen, fix) in closed(facts, hosts).items()
    ]


def known_by(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts that their swarm knows by an address that leads nowhere: loopback, one that they used to have,
    that of the host of which they are a clone, or one of the wrong family."""
    if len(facts.fleet.hosts) < 2:
        return
    copies = clones(facts)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if name in copies:
            matters = "the managers hear only one of them at a time"
            fix = NEW_NODE if host.before else "`docker swarm leave --force` there"
            yield error("swarm.clone", describe_clone(copies[name]), matters=matters, fix=fix, host=name)
        elif host.rejoining:
            fix = f"`fab replace-address {name}` resumes it"
            yield error("swarm.address", INTERRUPTED, fix=fix, host=name)
        elif host.member.there:
            yield from _unusable_addresses(facts, host)
    yield from _families(facts)


def _unusable_addresses(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    for address in filter(None, dict.fromkeys((ip(host.member.address), host.advertised))):
        if ip_address(address).is_loopback:
            seen = f"its swarm was initialized at {address}, where no other host reaches it"
            matters = "none can join, and nothing changes that address (docker/for-linux#523)"
            fix = f"{ENDING} then `fab deploy-overlay` initializes another"
            yield error("swarm.address", seen, matters=matters, fix=fix, host=host.name)
        elif not _owns(host, address):
            seen = f"its swarm knows it by {address}, which is none of its addresses"
            matters = "no container of another host reaches those on it (moby/moby#30455)"
            fix = _joining_anew(facts, host.name, address)
            yield error("swarm.address", seen, matters=matters, fix=fix, host=host.name)


def _families(facts: FleetFacts) -> Iterator[Finding]:
    """Hosts whose containers reach no others because of the family of an address: a VXLAN device has FDB
    entries of one family only, and old engines make it for IPv4."""
    vteps = {name: a.address for name, a in addresses(facts)[0].items()}
    if not any(map(is_ipv6, vteps.values())):
        return
    nodes = [facts.hosts[name].advertised for name in vteps]
    over_ipv6 = is_ipv6(family_of_swarm([node for node in nodes if node] or vteps.values()))
    others = some(name for name, address in vteps.items() if is_ipv6(address) == over_ipv6)
    family = "IPv6" if over_ipv6 else "IPv4"
    for name, address in vteps.items():
        engine = facts.hosts[name].engine
        if is_ipv6(address) != over_ipv6:
            yield error(
                "swarm.family",
                f"its address for VXLAN is {address}, and the swarm knows {others} by {family}",
                matters="containers reach only hosts with addresses of the same family",
                fix=_changing_family(facts, name, address),
                host=name,
            )
        elif over_ipv6 and isinstance(engine, Engine) and version(engine.version) < FIRST_OVER_IPV6:
            yield error(
                "engine.ipv6",
                f"Docker {engine.version} sends no VXLAN over IPv6, and its address is {address}",
                matters="its containers reach no other host (moby/moby#41691)",
                fix="upgrade the engine to 25.0 or later, or use a swarm at IPv4 addresses",
                host=name,
            )


def _changing_family(facts: FleetFacts, name: str, address: str) -> str:
    """How a host gets an address of the other family than that of ``address``."""
    host, node, named = facts.hosts[name], facts.node(name), ip(facts.fleet.host(name).advertise or "")
    steps = []
    if named and is_ipv6(named) == is_ipv6(address):
        steps.append(
            f"name an {'IPv4' if is_ipv6(address) else 'IPv6'} address with `advertise:` in the inventory"
        )
    if host.advertised and host.before:
        steps.append(_joining_anew(facts, name, address))
    elif host.advertised:
        # `replace-address` needs the overlay.
        if facts.swarm and node and node.manager:
            steps.append(f"`docker node demote {facts.swarm.called(node)}` on a manager")
        steps += ["`docker swarm leave` there", "`fab deploy-overlay` lets it join again"]
    return "; then ".join(steps)


def _owns(host: HostFacts, address: str) -> bool:
    """Whether an address leads to a host, as far as anybody can tell: a public one may belong to its NAT, and
    one in the encrypted tunnel comes back with that."""
    if host.tunnel.settings and str(host.tunnel.settings.address.ip) == address:
        return True
    return host.interfaces.holding(address) is not None or host.is_behind(address)


def _joining_anew(facts: FleetFacts, name: str, address: str) -> str:
    """How a host rejoins its swarm with another address. A manager can't change its own: it has to become a
    worker first, and if it is the only manager, nobody can make it one."""
    host = facts.hosts[name]
    replace = f"`fab replace-address {name}`"
    if (
        not host.member.manager
        or facts.manager(facts.hosts, besides=name)
        or host.interfaces.holding(address)
    ):
        return f"{replace} lets it leave and join again, with its containers"
    interface = next(
        (i for i in host.interfaces.all if (i.addresses or i.addresses6) and not i.is_dockers), None
    )
    device = interface.name if interface else "INTERFACE"
    return (
        f"give it that address again, as by `ip address add {ip_interface(address)} dev {device}`: it is "
        "the only manager, and nodes look for it there (docker/for-linux#523). "
        f"Then {replace} moves it to its new one"
    )
