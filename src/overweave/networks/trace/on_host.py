"""Hops on one host: the container, its veth pair, and the bridge. Pure."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

from overweave.remote.facts.namespaces import Namespace

from .ends import End, Switch, down, link_hop, plain, sandbox_space, unplugged
from .model import Hop, Kind, Network, Problem


def container(end: End, *, first: bool) -> Hop:
    fact = end.container
    shares = f", in the sandbox of {fact.shares}" if fact.shares else ""
    what = (
        "a process with a network namespace of its own, its sandbox"
        if first
        else "the process that the packet is for"
    )
    gone = Problem("its network namespace is gone", f"`docker restart {fact.name}` on {fact.host}")
    shows = (f"id {fact.id[:12]}", f"pid {fact.pid}", f"endpoint {end.endpoint.id[:12]}")
    return Hop(
        Kind.CONTAINER, sandbox_space(end), fact.name, what + shares, shows, () if end.sandbox else (gone,)
    )


def interface(end: End, other: End, *, first: bool) -> Hop:
    """A container's end of its veth pair. ``first``: the packet leaves by it, and needs a route."""
    space, link = sandbox_space(end), end.link
    what = "its interface: one end of a veth pair, a cable in software"
    again = f"`docker restart {end.container.name}` on {space.host} recreates it"
    if link is None:
        seen = f"no interface has the MAC {end.endpoint.mac} or the address {end.endpoint.address}"
        return Hop(Kind.INTERFACE, space, "(none)", what, (), (Problem(seen, again),))
    problems = [Problem(p.seen, f"{p.fix}; {again}, with its routes") for p in down(link, space)]
    if end.endpoint.address not in plain(link.addresses):
        existing = ", ".join(link.addresses) or "none"
        if not problems or link.addresses:
            seen = f"its address is {existing}, but the engine gave {end.endpoint.address}"
            problems.append(Problem(seen, again))
    if link.mac != end.endpoint.mac:
        problems.append(Problem(f"its MAC is {link.mac}, but the engine gave {end.endpoint.mac}", again))
    shows = [*link.addresses, link.mac, f"MTU {link.mtu}"]
    if first and not problems and end.sandbox:
        device = _route(end.sandbox, other.endpoint.address)
        if device != link.name:
            seen = f"the route to {other.endpoint.address} goes by {device or 'nothing'}, not by {link.name}"
            problems.append(Problem(seen, again))
    return link_hop(Kind.INTERFACE, space, link, what, shows, problems)


def port(at: Switch, end: End) -> Hop:
    """The host's end of a veth pair, which is plugged into the bridge."""
    what = f"the other end of the pair, plugged into {at.name}"
    link, eth = at.port(end), end.link
    if eth is None:
        # The interface's own hop reports this. Without it, the port can't be found.
        return Hop(Kind.VETH, at.space, "(unknown)", what)
    if link is None:
        seen = f"the other end of {eth.name} is not in {at.space.name}"
        fix = f"`docker restart {end.container.name}` on {at.space.host} recreates the pair"
        return Hop(Kind.VETH, at.space, "(none)", what, (), (Problem(seen, fix),))
    # If one end is down, both ends lose their carrier: report only the one that is down.
    problems = [*down(link, at.space, carrier=eth.up), *unplugged(link, at)]
    shows = [f"MTU {link.mtu}", f"in {link.master or 'no bridge'}"]
    return link_hop(Kind.VETH, at.space, link, what, shows, problems)


def bridge(at: Switch, network: Network) -> Hop:
    what = "a switch in software: what comes in at one port leaves at another"
    link = at.link
    if link is None:
        seen = f"there is no bridge {at.name}"
        if at.namespace is None:
            seen = f"there is no network namespace of {network.name} here"
        fix = f"restart a container that is on it, or the engine of {at.space.host}"
        return Hop(Kind.BRIDGE, at.space, at.name, what, (), (Problem(seen, fix),))
    problems = list(down(link, at.space, carrier=False))
    # An engine adds this rule for a network with enable_icc=false, or for its own icc=false.
    apart = f"-i {at.name} -o {at.name} -j DROP"
    rules = (
        rule.text
        for table in at.side.firewall.tables
        for chain in table.chains.values()
        for rule in chain.rules
    )
    # With a negated -i, it is the rule by which Docker 28 keeps other networks out of every bridge.
    if not at.space.path and any(rule.endswith(apart) and not rule.endswith(f"! {apart}") for rule in rules):
        problems.append(
            Problem(
                f"`{apart}`: the engine keeps the containers of {network.name} from each other",
                "connect them to a network that was made without enable_icc=false",
            )
        )
    hop = link_hop(Kind.BRIDGE, at.space, link, what, [*link.addresses, f"MTU {link.mtu}"], problems)
    # Frames between ports are limited by the MTU of the ports, not of the bridge.
    return replace(hop, mtu=0)


def _route(namespace: Namespace, address: str) -> str:
    """The device of the route with the longest matching prefix, "" for none."""
    best, device = -1, ""
    if not address:
        return device
    for route in namespace.routes:
        try:
            network = IPv4Network("0.0.0.0/0" if route.destination == "default" else route.destination)
        except ValueError:
            continue
        if IPv4Address(address) in network and network.prefixlen > best:
            best, device = network.prefixlen, route.device
    return device
