"""The nodes of an existing swarm: do they accept containers, and are they reachable at their addresses?"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from ipaddress import ip_address, ip_interface

from overweave.backends.swarm.nodes import find_drained_hosts
from overweave.backends.swarm.strays import INTERRUPTED, describe_clone, find_clones
from overweave.core.engine_versions import parse_docker_version
from overweave.core.errors import Refused
from overweave.core.findings import Finding, error, warning
from overweave.core.ip import is_ipv6
from overweave.core.printable import to_safe_line
from overweave.fleet.networks import focus_on_network, list_networks
from overweave.network.planning import anchor
from overweave.network.planning.network import list_network_differences
from overweave.network.underlay.addresses import choose_advertise_addresses, detect_swarm_family
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.nodes import ACTIVE
from overweave.remote.steps import RunContainer, abbreviate_names

UNAVAILABLE_IMPACT = (
    "no container can join a network of the swarm there, not even by `docker run` (moby/moby#35889)"
)
RESTART_IMPACT = "one that is on it is cut off when it starts again"
CLONE_REPAIR_HINT = (
    "`overweave repair` makes it a node of its own; its copies of containers stay off the overlay"
)
LEFT_OUT_IMPACT = "proofs leave it out"
FIRST_OVER_IPV6 = (25,)
"""The first engines whose overlays work between IPv6 addresses (moby/moby#46790)."""

END_SWARM_HINT = (
    "`docker swarm leave --force` ends that swarm, with its services, networks, secrets and configs;"
)


def describe_unavailable_nodes(facts: FleetFacts, names: Collection[str]) -> dict[str, tuple[str, str]]:
    """Return the problem and its fix for each of these hosts whose node is drained or paused."""
    by_host = {}
    for name in names:
        node = facts.node(name)
        if facts.swarm and node and node.availability != ACTIVE:
            manager = facts.manager(facts.hosts)
            by_host[name] = (
                f"its node is set to {to_safe_line(node.availability, 40)}",
                f"`docker node update --availability active {facts.swarm.called(node)}`"
                + (f" on {manager}" if manager else " on a manager"),
            )
    return by_host


def check_availability(facts: FleetFacts) -> Iterator[Finding]:
    """Yield a finding for each drained or paused node. It is an error if the deployment has to start a
    container there, which would wait for 20 s and fail."""
    unavailable = describe_unavailable_nodes(facts, facts.fleet.names)
    if not unavailable or choose_advertise_addresses(facts)[1]:
        return
    networks = (host.network(facts.fleet.network.name) for host in facts.hosts.values())
    is_replaced = any(list_network_differences(facts, network) for network in networks if network)
    steps = anchor.plan_anchors(facts, already_removed=is_replaced, network_recreated=is_replaced)
    for further in list_networks(facts)[1:]:
        steps += anchor.plan_anchors(
            focus_on_network(facts, further), already_removed=False, network_recreated=False
        )
    starting = {step.host for step in steps if isinstance(step, RunContainer)}
    left_out = find_drained_hosts(facts)
    for name, (message, fix) in unavailable.items():
        make_finding = error if name in starting else warning
        matters = (
            UNAVAILABLE_IMPACT
            if name in starting
            else f"{UNAVAILABLE_IMPACT}, and {LEFT_OUT_IMPACT if name in left_out else RESTART_IMPACT}"
        )
        yield make_finding("swarm.availability", message, matters=matters, fix=fix, host=name)


def check_containers_can_start(facts: FleetFacts, hosts: Collection[str]) -> list[Refused]:
    """Return a refusal for each of these hosts where no container can join the swarm's networks."""
    return [
        Refused(f"{message}: {UNAVAILABLE_IMPACT}", host=name, hint=fix)
        for name, (message, fix) in describe_unavailable_nodes(facts, hosts).items()
    ]


def check_node_addresses(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error for each host whose swarm address is loopback, no longer its own, or of the wrong IP
    version. Hosts cloned from another node, and interrupted address changes, are errors too."""
    if len(facts.fleet.hosts) < 2:
        return
    original_by_clone = find_clones(facts)
    for name in facts.fleet.names:
        host = facts.hosts[name]
        if name in original_by_clone:
            matters = "the managers hear only one of them at a time"
            fix = CLONE_REPAIR_HINT if host.before else "`docker swarm leave --force` there"
            yield error(
                "swarm.clone", describe_clone(original_by_clone[name]), matters=matters, fix=fix, host=name
            )
        elif host.rejoining:
            fix = f"`overweave replace-address {name}` resumes it"
            yield error("swarm.address", INTERRUPTED, fix=fix, host=name)
        elif host.member.there:
            yield from _check_addresses_usable(facts, host)
    yield from _check_address_families(facts)


def _check_addresses_usable(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    """Yield an error if the swarm knows the host by a loopback address, or by an address that it does not
    have."""
    for address in filter(None, dict.fromkeys((normalize_ip(host.member.address), host.advertised))):
        if ip_address(address).is_loopback:
            message = f"its swarm was initialized at {address}, where no other host reaches it"
            matters = "none can join, and nothing changes that address (docker/for-linux#523)"
            fix = f"{END_SWARM_HINT} then `overweave deploy-overlay` initializes another"
            yield error("swarm.address", message, matters=matters, fix=fix, host=host.name)
        elif not _owns_address(host, address):
            message = f"its swarm knows it by {address}, which is none of its addresses"
            matters = "no container of another host reaches those on it (moby/moby#30455)"
            fix = _format_rejoin_hint(facts, host.name, address)
            yield error("swarm.address", message, matters=matters, fix=fix, host=host.name)


def _check_address_families(facts: FleetFacts) -> Iterator[Finding]:
    """Yield errors for hosts whose VXLAN address has another IP version than the swarm's, or is IPv6 on a
    Docker before 25.

    A VXLAN device has FDB entries of one family only, and old engines create it for IPv4.
    """
    vteps = {name: a.address for name, a in choose_advertise_addresses(facts)[0].items()}
    if not any(map(is_ipv6, vteps.values())):
        return
    nodes = [facts.hosts[name].advertised for name in vteps]
    over_ipv6 = is_ipv6(detect_swarm_family([node for node in nodes if node] or vteps.values()))
    others = abbreviate_names(name for name, address in vteps.items() if is_ipv6(address) == over_ipv6)
    family = "IPv6" if over_ipv6 else "IPv4"
    for name, address in vteps.items():
        engine = facts.hosts[name].engine
        if is_ipv6(address) != over_ipv6:
            yield error(
                "swarm.family",
                f"its address for VXLAN is {address}, and the swarm knows {others} by {family}",
                matters="containers reach only hosts with addresses of the same family",
                fix=_format_family_change_hint(facts, name, address),
                host=name,
            )
        elif (
            over_ipv6
            and isinstance(engine, Engine)
            and parse_docker_version(engine.version) < FIRST_OVER_IPV6
        ):
            yield error(
                "engine.ipv6",
                f"Docker {engine.version} sends no VXLAN over IPv6, and its address is {address}",
                matters="its containers reach no other host (moby/moby#41691)",
                fix="upgrade the engine to 25.0 or later, or use a swarm at IPv4 addresses",
                host=name,
            )


def _format_family_change_hint(facts: FleetFacts, name: str, address: str) -> str:
    """Return advice on switching a host's swarm address from the IP version of ``address`` to the other
    version."""
    host, node, named = (
        facts.hosts[name],
        facts.node(name),
        normalize_ip(facts.fleet.host(name).advertise or ""),
    )
    steps = []
    if named and is_ipv6(named) == is_ipv6(address):
        steps.append(
            f"name an {'IPv4' if is_ipv6(address) else 'IPv6'} address with `advertise:` in the inventory"
        )
    if host.advertised and host.before:
        steps.append(_format_rejoin_hint(facts, name, address))
    elif host.advertised:
        # `replace-address` needs the overlay.
        if facts.swarm and node and node.manager:
            steps.append(f"`docker node demote {facts.swarm.called(node)}` on a manager")
        steps += ["`docker swarm leave` there", "`overweave deploy-overlay` lets it join again"]
    return "; then ".join(steps)


def _owns_address(host: HostFacts, address: str) -> bool:
    """Return whether the address belongs to the host: on an interface, presumably on its NAT, or on its
    WireGuard tunnel, even while that is down."""
    if host.tunnel.has_address(address):
        return True
    return host.interfaces.find_by_address(address) is not None or host.is_behind(address)


def _format_rejoin_hint(facts: FleetFacts, name: str, address: str) -> str:
    """Return advice on making a host rejoin its swarm with a new address in place of ``address``.

    A manager has to be demoted for that, so the only manager first needs its old address back.
    """
    host = facts.hosts[name]
    command = f"`overweave replace-address {name}`"
    if (
        not host.member.manager
        or facts.manager(facts.hosts, besides=name)
        or host.interfaces.find_by_address(address)
    ):
        return f"{command} lets it leave and join again, with its containers"
    interface = next(
        (i for i in host.interfaces.all if (i.addresses or i.addresses6) and not i.is_dockers), None
    )
    device = interface.name if interface else "INTERFACE"
    return (
        f"give it that address again, as by `ip address add {ip_interface(address)} dev {device}`: it is "
        "the only manager, and nodes look for it there (docker/for-linux#523). "
        f"Then {command} moves it to its new one"
    )
