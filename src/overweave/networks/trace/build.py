"""Puts the hops of a path in order, and compares them: MTUs, and where real packets were seen. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from overweave.agent.ping import SMALL
from overweave.core.model import VXLAN_OVERHEAD

from . import between_hosts
from . import on_host as local
from .capture import Capture, Sight
from .echo import Echo
from .ends import End, Switch, enter, switch
from .model import Hop, Kind, Network, Problem, Sighting, Space, Trace, TracedPath

HOW_LOST = {
    Kind.INTERFACE: "see the firewall inside of the sandbox: `nsenter --net={path} iptables -S`",
    Kind.VETH: "the pair is cut: restart the container",
    Kind.VXLAN: "see the bridge's own filter: `ebtables -L`, and `bridge link` in the namespace",
    Kind.UNDERLAY: "see the firewall of {host}: `iptables-save`, `ip6tables-save` and `nft list ruleset`",
    Kind.TUNNEL: "see `wg show` and the firewall of {host}; between the hosts, its UDP port must be open",
}
"""What to check if packets are lost right before a hop, by its kind."""
BETWEEN_HOSTS = (
    "open UDP {port} between the hosts, in both directions: a firewall, a security group or a hypervisor "
    "between them drops it (moby#33416)"
)
BETWEEN_DIRECT_HOSTS = (
    "let the containers' addresses pass between the hosts: these packets are not encapsulated, and a "
    "firewall or a check of source addresses between the hosts drops them"
)
AFTER_INTERFACE = (
    "let UDP {port} in on {host}: its firewall drops what its interface has received (moby#33416)"
)


def network_of(source: End, target: End) -> Network:
    """The network that two containers share, as the kernels show it."""
    endpoint = source.endpoint
    if source.side.carrier and source.side.host != target.side.host:
        return Network(endpoint.network, endpoint.network_id, source.side.carrier.driver)
    overlay = source.side.overlay or target.side.overlay
    if overlay or source.side.host != target.side.host:
        return Network(endpoint.network, endpoint.network_id, "overlay")
    kinds = {end.link.kind for end in (source, target) if end.link} - {"veth"}
    return Network(endpoint.network, endpoint.network_id, kinds.pop() if kinds else "bridge")


def trace_path(source: End, target: End, network: Network, *, known: Mapping[str, str]) -> TracedPath:
    """All hops from one container to the other. ``known`` are names of hosts by address."""
    near = switch(source.side, network, source.endpoint)
    far = switch(target.side, network, target.endpoint)
    hops = [
        local.container(source, first=True),
        local.interface(source, target, first=True),
        local.port(near, source),
        local.bridge(near, network),
    ]
    if (carrier := source.side.carrier) and network.driver == carrier.driver:
        hops += [*carrier.list_hops(source, target, network, known), local.bridge(far, network)]
    elif source.side.host != target.side.host:
        vtep = target.side.vtep
        hops += [
            between_hosts.vxlan(near, far, network, first=True),
            between_hosts.neighbour(near, target),
            between_hosts.forwarding(near, target, vtep, known),
            *_underlay(near, far),
            between_hosts.vxlan(far, near, network, first=False),
            local.bridge(far, network),
        ]
    hops += [
        local.port(far, target),
        local.interface(target, source, first=False),
        local.container(target, first=False),
    ]
    return TracedPath(source.label, target.label, target.endpoint.address, tuple(narrow(hops)))


def _underlay(near: Switch, far: Switch) -> list[Hop]:
    if near.side.tunnel.settings or far.side.tunnel.settings:
        return between_hosts.through_tunnel(near, far)
    vtep = far.side.vtep
    route = near.side.routes.get(vtep)
    sender = route.source if route and route.source else near.side.vtep
    return [between_hosts.leaving(near.side, far.side, vtep), between_hosts.arriving(far, sender, vtep)]


def narrow(hops: Iterable[Hop]) -> Iterable[Hop]:
    """The hops, with a problem at each whose MTU is smaller than the packets of the first interface."""
    largest, begin = 0, ""
    for hop in hops:
        if not largest and hop.kind is Kind.INTERFACE:
            largest, begin = hop.mtu, hop.name
        need = largest + hop.overhead
        if hop.mtu and largest and hop.mtu < need:
            overhead = f" and {hop.overhead} bytes around them" if hop.overhead else ""
            seen = f"MTU {hop.mtu}: {begin} sends up to {largest} bytes{overhead}; large packets die here"
            yield hop.with_problem(Problem(seen, _mtu_remedy(hop, need)))
        else:
            yield hop


def _mtu_remedy(hop: Hop, need: int) -> str:
    larger = enter(hop.space, f"ip link set {hop.name} mtu {need}")
    # Engines take 50 bytes off the option, whatever VXLAN needs.
    recreate = f"recreate the network with the MTU option {hop.mtu - max(0, hop.overhead - VXLAN_OVERHEAD)}"
    if hop.kind is Kind.TUNNEL:
        return f"{recreate}; if `fab doctor` finds that the tunnel's MTU was changed, `fab repair` instead"
    if hop.tunnel:
        return f"{recreate}: {hop.name} is a tunnel, and the path below it has no room for more"
    return f"{larger}, or {recreate}" if hop.kind is Kind.UNDERLAY else larger


def size_of(end: End) -> int:
    """Bytes of the largest packet that a container may send."""
    return max(SMALL, min(end.link.mtu, 65000)) if end.link else 1400


def places(trace: Trace) -> tuple[Space, ...]:
    """All namespaces on the forward path, to watch."""
    hops = trace.there.hops if trace.there else ()
    return tuple(dict.fromkeys(hop.space for hop in hops if hop.wire and hop.space.inode))


def with_echoes(trace: Trace, echo: Echo, back: Echo) -> Trace:
    return replace(
        trace,
        there=replace(trace.there, echo=echo) if trace.there else None,
        back=replace(trace.back, echo=back) if trace.back else None,
    )


def after_lookup(before: Trace, after: Trace) -> Trace:
    """The later trace, where packets have arrived. An entry that the first packet brought is only a note."""
    late_entries = dict.fromkeys(
        f"{hop.space.host} had no {hop.kind.label} {hop.name} until a packet asked for it: its "
        "engine looked it up"
        for old, new in zip(before.ways, after.ways, strict=False)
        for hop, now in zip(old.hops, new.hops, strict=False)
        if not hop.ok and now.ok
    )
    return replace(after, notes=(*after.notes, *late_entries))


def with_capture(trace: Trace, capture: Capture, port: int) -> Trace:
    """The trace with the packets that each hop saw. If packets were lost and nothing else is wrong, the first
    hop that did not see them gets a problem. ``capture`` has the requests on the forward path, and their
    replies."""
    there, back = trace.there, trace.back
    if there is None or back is None or (echo := there.echo) is None:
        return trace
    notes = (
        f"{space.host}: {space.path or space.name} was not watched: {why}"
        for space, why in capture.failed.items()
    )
    there = replace(there, hops=tuple(_with_seen(hop, capture) for hop in there.hops))
    trace = replace(trace, there=there, captured=True, notes=(*trace.notes, *notes))
    if echo.whole or trace.broken or there.is_closed:
        return trace
    size = echo.size if echo.answered else 0
    if lost := _with_loss(there, capture, port, reply=False, size=size):
        return replace(trace, there=lost)
    return replace(trace, back=_with_loss(back, capture, port, reply=True, size=size) or back)


def _with_seen(hop: Hop, capture: Capture) -> Hop:
    if not hop.wire or hop.space in capture.failed:
        return hop
    requests, replies = (capture.seen(hop.space, hop.index, reply=reply) for reply in (False, True))
    start = min(
        (s.seconds for s in capture.sights if s.space.host == hop.space.host and not s.reply), default=0.0
    )

    def after(sights: tuple[Sight, ...]) -> float | None:
        return min(s.seconds - start for s in sights) * 1000 if sights else None

    first = next(((s.length, s.ttl, s.outer) for s in (*requests, *replies)), (0, 0, ""))
    return replace(hop, seen=Sighting(len(requests), len(replies), after(requests), after(replies), *first))


def _with_loss(path: TracedPath, capture: Capture, port: int, *, reply: bool, size: int) -> TracedPath | None:
    """The path with a problem at the first hop that did not see the packet; None if all saw it. ``size``:
    only packets of this length count."""
    last = None
    for at, hop in enumerate(path.hops):
        if not hop.wire or hop.space in capture.failed:
            continue
        if not any(size in (0, sight.length) for sight in capture.seen(hop.space, hop.index, reply=reply)):
            is_direct = all(other.kind is not Kind.VXLAN for other in path.hops)
            lost = hop.with_problem(
                _lost(hop, last, port, "reply" if reply else "request", is_direct=is_direct)
            )
            return replace(path, hops=(*path.hops[:at], lost, *path.hops[at + 1 :]))
        last = hop
    return None


def _lost(hop: Hop, last: Hop | None, port: int, what: str, *, is_direct: bool) -> Problem:
    if last is None:
        if what == "request":
            return Problem(
                f"no request left by {hop.name}: nobody answered its ARP request, or a filter dropped it",
                f"`nsenter --net={hop.space.path} ip neigh` on {hop.space.host} must have a MAC for it",
            )
        return Problem(
            f"requests arrive at {hop.name}, but no reply leaves: the container does not answer echoes, or "
            "its return route leads elsewhere",
            f"`nsenter --net={hop.space.path} sh -c 'ip route; iptables -S'` on {hop.space.host}",
        )
    seen = f"the {what} was seen at {last.name} ({last.space.host}) but did not arrive here"
    if hop.kind is Kind.UNDERLAY and last.kind is Kind.UNDERLAY:
        fix = BETWEEN_DIRECT_HOSTS if is_direct else BETWEEN_HOSTS
    elif hop.kind is Kind.VXLAN and last.kind in (Kind.UNDERLAY, Kind.TUNNEL):
        fix = AFTER_INTERFACE
    else:
        fix = HOW_LOST[hop.kind]
    return Problem(seen, fix.format(port=port, host=hop.space.host, path=hop.space.path))
