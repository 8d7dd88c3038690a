"""Puts the hops of a path in order, and compares them: MTUs, and where real packets were seen. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from overweave.agent.ping import SMALL
from overweave.core.model import VXLAN_OVERHEAD

from . import between_hosts, through_tunnel
from . import on_host as local
from .capture import Capture, Place, Sight
from .echo import Echo
from .ends import OWN, End, Switch, enter, switch
from .model import Hop, Kind, Network, Problem, Sighting, Space, Trace, Way

HOW_LOST = {
    Kind.INTERFACE: "see the firewall inside of the sandbox: `nsenter --net={path} iptables -S`",
    Kind.VETH: "the pair is cut: restart the container",
    Kind.VXLAN: "see the bridge's own filter: `ebtables -L`, and `bridge link` in the namespace",
    Kind.UNDERLAY: "see the firewall of {host}: `iptables-save`, `ip6tables-save` and `nft list ruleset`",
    Kind.TUNNEL: "see `wg show` and the firewall of {host}; between the hosts, its UDP port must be open",
}
"""What to check if packets are lost right before a hop, by its kind."""
BETWEEN_HOSTS = (
    "open UDP {port} between the hosts, both ways: a firewall, a security group or a hypervisor between them "
    "drops it (moby#33416)"
)
AFTER_INTERFACE = (
    "let UDP {port} in on {host}: its firewall drops what its interface has received (moby#33416)"
)


def network_of(source: End, target: End) -> Network:
    """The network that two containers share, as the kernels show it. Only an overlay spans hosts."""
    endpoint = source.endpoint
    overlay = source.side.overlay or target.side.overlay
    if overlay or source.side.host != target.side.host:
        return Network(endpoint.network, endpoint.network_id, "overlay")
    kinds = {end.link.kind for end in (source, target) if end.link} - {"veth"}
    return Network(endpoint.network, endpoint.network_id, kinds.pop() if kinds else "bridge")


def way(source: End, target: End, network: Network, *, known: Mapping[str, str]) -> Way:
    """All hops from one container to the other. ``known`` are names of hosts by address."""
    near = switch(source.side, network, source.endpoint)
    far = switch(target.side, network, target.endpoint)
    hops = [
        local.container(source, first=True),
        local.interface(source, target, first=True),
        local.port(near, source),
        local.bridge(near, network),
    ]
    if source.side.host != target.side.host:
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
    return Way(source.label, target.label, target.endpoint.address, tuple(narrow(hops)))


def _underlay(near: Switch, far: Switch) -> list[Hop]:
    if near.side.tunnel.settings or far.side.tunnel.settings:
        return through_tunnel.hops(near, far)
    vtep = far.side.vtep
    way = near.side.routes.get(vtep)
    sender = way.source if way and way.source else near.side.vtep
    return [between_hosts.leaving(near.side, far.side, vtep), between_hosts.arriving(far, sender, vtep)]


def narrow(hops: Iterable[Hop]) -> Iterable[Hop]:
    """The hops, with a problem at each whose MTU is smaller than the packets of the first interface."""
    carried, begin = 0, ""
    for hop in hops:
        if not carried and hop.kind is Kind.INTERFACE:
            carried, begin = hop.mtu, hop.name
        need = carried + hop.overhead
        if hop.mtu and carried and hop.mtu < need:
            overhead = f" and {hop.overhead} bytes around them" if hop.overhead else ""
            seen = f"MTU {hop.mtu}: {begin} sends up to {carried} bytes{overhead}; large packets die here"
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


def place_of(space: Space) -> Place:
    return Place(space.host, space.path or OWN, space.inode)


def places(trace: Trace) -> tuple[Place, ...]:
    """All namespaces on the forward path, to watch."""
    hops = trace.there.hops if trace.there else ()
    return tuple(dict.fromkeys(place_of(hop.space) for hop in hops if hop.wire and hop.space.inode))


def with_echoes(trace: Trace, echo: Echo, back: Echo) -> Trace:
    """The trace with the results of the real packets."""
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
    route, back = trace.there, trace.back
    if route is None or back is None or route.echo is None:
        return trace
    notes = tuple(
        f"{place.host}: {place.path} was not watched: {why}" for place, why in capture.failed.items()
    )
    lost_size = 0 if not route.echo.answered or route.echo.whole else route.echo.size
    seen_there = [_with_seen(hop, capture) for hop in route.hops]
    trace = replace(
        trace, there=replace(route, hops=tuple(seen_there)), captured=True, notes=(*trace.notes, *notes)
    )
    if route.echo.whole or trace.broken:
        return trace
    lost = _first_without(route.hops, capture, reply=False, size=lost_size)
    if lost is not None:
        at, before = lost
        seen_there[at] = seen_there[at].with_problem(_lost(route.hops, at, before, port, "request"))
        return replace(trace, there=replace(route, hops=tuple(seen_there)))
    lost = _first_without(back.hops, capture, reply=True, size=lost_size)
    if lost is None:
        return trace
    at, before = lost
    changed = list(back.hops)
    changed[at] = changed[at].with_problem(_lost(back.hops, at, before, port, "reply"))
    return replace(trace, back=replace(back, hops=tuple(changed)))


def _with_seen(hop: Hop, capture: Capture) -> Hop:
    place = place_of(hop.space)
    if not hop.wire or place in capture.failed:
        return hop
    requests = capture.seen(place, hop.index, reply=False)
    replies = capture.seen(place, hop.index, reply=True)
    on_host = [s.seconds for s in capture.sights if s.place.host == place.host and not s.reply]
    start = min(on_host, default=0.0)

    def after(sights: tuple[Sight, ...]) -> float | None:
        return min((s.seconds - start for s in sights), default=0.0) * 1000 if sights else None

    sight = next(iter((*requests, *replies)), None)
    return replace(
        hop,
        seen=Sighting(
            requests=len(requests),
            replies=len(replies),
            request_after=after(requests),
            reply_after=after(replies),
            length=sight.length if sight else 0,
            ttl=sight.ttl if sight else 0,
            outer=sight.outer if sight else "",
        ),
    )


def _first_without(
    path_hops: tuple[Hop, ...], capture: Capture, *, reply: bool, size: int
) -> tuple[int, int | None] | None:
    """The first hop that did not see the packet, and the last one before it that did. None if all saw it.
    ``size``: only packets of this length count."""
    before = None
    for at, hop in enumerate(path_hops):
        if not hop.wire or place_of(hop.space) in capture.failed:
            continue
        sights = capture.seen(place_of(hop.space), hop.index, reply=reply)
        if not [s for s in sights if not size or s.length == size]:
            return at, before
        before = at
    return None


def _lost(path_hops: tuple[Hop, ...], at: int, before: int | None, port: int, what: str) -> Problem:
    hop = path_hops[at]
    if before is None:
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
    last = path_hops[before]
    seen = f"the {what} was seen at {last.name} ({last.space.host}) but did not arrive here"
    if hop.kind is Kind.UNDERLAY and last.kind is Kind.UNDERLAY:
        fix = BETWEEN_HOSTS
    elif hop.kind is Kind.VXLAN and last.kind in (Kind.UNDERLAY, Kind.TUNNEL):
        fix = AFTER_INTERFACE
    else:
        fix = HOW_LOST[hop.kind]
    return Problem(seen, fix.format(port=port, host=hop.space.host, path=hop.space.path))
