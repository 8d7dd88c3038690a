"""Puts the hops of a path in order, and compares them: MTUs, and where real packets were seen. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from overweave.agent.probe.icmp import SMALL_PING_BYTES
from overweave.core.model import VXLAN_OVERHEAD

from . import between_hosts
from . import on_host as local
from .capture import Capture, CapturedPacket
from .echo import EchoResult
from .ends import HostBridge, PathEnd, find_bridge, format_namespace_command
from .model import Hop, HopKind, HopProblem, NamespaceRef, Sighting, Trace, TracedNetwork, TracedPath

LOSS_HINTS = {
    HopKind.INTERFACE: "see the firewall inside of the sandbox: `nsenter --net={path} iptables -S`",
    HopKind.VETH: "the pair is cut: restart the container",
    HopKind.VXLAN: "see the bridge's own filter: `ebtables -L`, and `bridge link` in the namespace",
    HopKind.UNDERLAY: "see the firewall of {host}: `iptables-save`, `ip6tables-save` and `nft list ruleset`",
    HopKind.TUNNEL: "see `wg show` and the firewall of {host}; between the hosts, its UDP port must be open",
}
"""What to check if packets are lost right before a hop, by its kind."""
SWARM_ID_LENGTH = 25
VXLAN_BLOCKED_HINT = (
    "open UDP {port} between the hosts, in both directions: a firewall, a security group or a hypervisor "
    "between them drops it (moby#33416)"
)
DIRECT_BLOCKED_HINT = (
    "let the containers' addresses pass between the hosts: these packets are not encapsulated, and a "
    "firewall or a check of source addresses between the hosts drops them"
)
HOST_FIREWALL_HINT = (
    "let UDP {port} in on {host}: its firewall drops what its interface has received (moby#33416)"
)


def identify_shared_network(source: PathEnd, target: PathEnd) -> TracedNetwork:
    """Return the name, ID and driver of the network that two containers share. The driver is inferred from
    the hosts' devices and settings, without asking Docker."""
    endpoint = source.endpoint
    if source.side.carrier and source.side.host != target.side.host:
        return TracedNetwork(endpoint.network, endpoint.network_id, source.side.carrier.driver)
    overlay = source.side.overlay or target.side.overlay
    kinds = {end.link.kind for end in (source, target) if end.link} - {"veth"}
    # Only a swarm gives such short IDs. It also has bridges, whose other end is then in the host's namespace.
    is_plugged_here = source.link and source.side.own and source.side.own.other_end(source.link)
    is_swarm_overlay = len(endpoint.network_id) == SWARM_ID_LENGTH and not (kinds or is_plugged_here)
    if overlay or is_swarm_overlay or source.side.host != target.side.host:
        return TracedNetwork(endpoint.network, endpoint.network_id, "overlay")
    return TracedNetwork(endpoint.network, endpoint.network_id, kinds.pop() if kinds else "bridge")


def trace_path(
    source: PathEnd, target: PathEnd, network: TracedNetwork, *, known: Mapping[str, str]
) -> TracedPath:
    """Build the path with all hops from one container to the other. ``known`` maps addresses to host names,
    for messages."""
    near = find_bridge(source.side, network, source.endpoint)
    far = find_bridge(target.side, network, target.endpoint)
    hops = [
        local.build_container_hop(source, is_sender=True),
        local.build_interface_hop(source, target, is_sender=True),
        local.build_veth_hop(near, source),
        local.build_bridge_hop(near, network),
    ]
    if (carrier := source.side.carrier) and network.driver == carrier.driver:
        hops += [*carrier.list_hops(source, target, network, known), local.build_bridge_hop(far, network)]
    elif source.side.host != target.side.host:
        vtep = target.side.vtep
        hops += [
            between_hosts.build_vxlan_hop(near, far, network, is_sender=True),
            between_hosts.build_neighbour_hop(near, target),
            between_hosts.build_fdb_hop(near, target, vtep, known),
            *_build_underlay_hops(near, far),
            between_hosts.build_vxlan_hop(far, near, network, is_sender=False),
            local.build_bridge_hop(far, network),
        ]
    hops += [
        local.build_veth_hop(far, target),
        local.build_interface_hop(target, source, is_sender=False),
        local.build_container_hop(target, is_sender=False),
    ]
    unseen = {bridge.space for bridge, end in ((near, source), (far, target)) if bridge.is_unseen(end)}
    hops = [hop for hop in hops if hop.space not in unseen]
    return TracedPath(source.label, target.label, target.endpoint.address, tuple(flag_small_mtus(hops)))


def _build_underlay_hops(near: HostBridge, far: HostBridge) -> list[Hop]:
    """Return the hops between two hosts' vxlan devices: their network interfaces, and WireGuard if it is
    used."""
    if near.side.tunnel.settings or far.side.tunnel.settings:
        return between_hosts.build_tunnel_hops(near, far)
    vtep = far.side.vtep
    route = near.side.routes.get(vtep)
    sender = route.source if route and route.source else near.side.vtep
    return [
        between_hosts.build_egress_hop(near.side, far.side, vtep),
        between_hosts.build_ingress_hop(far, sender, vtep),
    ]


def flag_small_mtus(hops: Iterable[Hop]) -> Iterable[Hop]:
    """Yield the hops, adding a problem to each whose MTU is too small for the packets of the first
    interface."""
    largest, first_interface = 0, ""
    for hop in hops:
        if not largest and hop.kind is HopKind.INTERFACE:
            largest, first_interface = hop.mtu, hop.name
        needed_mtu = largest + hop.overhead
        if hop.mtu and largest and hop.mtu < needed_mtu:
            overhead = f" and {hop.overhead} bytes around them" if hop.overhead else ""
            symptom = (
                f"MTU {hop.mtu}: {first_interface} sends up to {largest} bytes{overhead}; "
                "large packets die here"
            )
            yield hop.with_problem(HopProblem(symptom, _suggest_mtu_fix(hop, needed_mtu)))
        else:
            yield hop


def _suggest_mtu_fix(hop: Hop, needed_mtu: int) -> str:
    raise_mtu = format_namespace_command(hop.space, f"ip link set {hop.name} mtu {needed_mtu}")
    # Older engines leave no room for IPv6, and this value fits all.
    recreate = f"recreate the network with the MTU option {hop.mtu - max(0, hop.overhead - VXLAN_OVERHEAD)}"
    if hop.kind is HopKind.TUNNEL:
        return (
            f"{recreate}; if `overweave doctor` finds that the tunnel's MTU was changed, `overweave repair` "
            "instead"
        )
    if hop.tunnel:
        return f"{recreate}: {hop.name} is a tunnel, and the path below it has no room for more"
    return f"{raise_mtu}, or {recreate}" if hop.kind is HopKind.UNDERLAY else raise_mtu


def get_max_packet_size(end: PathEnd) -> int:
    """Return the size in bytes of the largest packet that a container may send."""
    return max(SMALL_PING_BYTES, min(end.link.mtu, 65000)) if end.link else 1400


def list_capture_namespaces(trace: Trace) -> tuple[NamespaceRef, ...]:
    """Return the namespaces on the forward path in which packets can be captured."""
    hops = trace.there.hops if trace.there else ()
    return tuple(dict.fromkeys(hop.space for hop in hops if hop.wire and hop.space.inode))


def add_echo_results(trace: Trace, echo: EchoResult, back: EchoResult) -> Trace:
    """Return the trace with the ping results of its forward path (``echo``) and its return path
    (``back``)."""
    return replace(
        trace,
        there=replace(trace.there, echo=echo) if trace.there else None,
        back=replace(trace.back, echo=back) if trace.back else None,
    )


def note_late_entries(before: Trace, after: Trace) -> Trace:
    """Compare the traces from ``before`` and ``after`` the pings, and return the latter with a note for each
    neighbour or FDB entry that appeared in between.

    Docker may create such an entry only when a packet needs it, so it is not a fault.
    """
    late_entries = dict.fromkeys(
        f"{hop.space.host} had no {hop.kind.label} {hop.name} until a packet asked for it: its "
        "engine looked it up"
        for old, new in zip(before.ways, after.ways, strict=False)
        for hop, later_hop in zip(old.hops, new.hops, strict=False)
        if not hop.ok and later_hop.ok
    )
    return replace(after, notes=(*after.notes, *late_entries))


def add_capture_results(trace: Trace, capture: Capture, port: int) -> Trace:
    """Return the trace with each forward hop annotated with the ping requests and replies captured there.

    If pings were lost and no fault is known yet, the first hop that missed them gets a problem. ``port``
    is the VXLAN UDP port to name in the suggested fix.
    """
    forward, back = trace.there, trace.back
    if forward is None or back is None or (echo := forward.echo) is None:
        return trace
    notes = (
        f"{space.host}: {space.path or space.name} was not watched: {why}"
        for space, why in capture.failed.items()
    )
    forward = replace(forward, hops=tuple(_add_hop_sighting(hop, capture) for hop in forward.hops))
    trace = replace(trace, there=forward, captured=True, notes=(*trace.notes, *notes))
    if echo.all_sizes_answered or trace.broken or forward.is_blocked_by_policy:
        return trace
    size = echo.size if echo.answered else 0
    if lost := _mark_first_loss(forward, capture, port, reply=False, size=size):
        return replace(trace, there=lost)
    return replace(trace, back=_mark_first_loss(back, capture, port, reply=True, size=size) or back)


def _add_hop_sighting(hop: Hop, capture: Capture) -> Hop:
    """Return the hop with the number and timing of the ping requests and replies that were captured on its
    interface."""
    if not hop.wire or hop.space in capture.failed:
        return hop
    requests, replies = (capture.seen(hop.space, hop.index, reply=reply) for reply in (False, True))
    start = min(
        (s.seconds for s in capture.sights if s.space.host == hop.space.host and not s.reply), default=0.0
    )

    def compute_delay_ms(sights: tuple[CapturedPacket, ...]) -> float | None:
        """Return the milliseconds from the first request captured on this host to the first of these packets,
        or None if there is none."""
        return min(s.seconds - start for s in sights) * 1000 if sights else None

    first = next(((s.length, s.ttl, s.outer) for s in (*requests, *replies)), (0, 0, ""))
    return replace(
        hop,
        seen=Sighting(
            len(requests), len(replies), compute_delay_ms(requests), compute_delay_ms(replies), *first
        ),
    )


def _mark_first_loss(
    path: TracedPath, capture: Capture, port: int, *, reply: bool, size: int
) -> TracedPath | None:
    """Return the path with a problem added to the first hop at which the ping was not captured, or None if
    every hop saw it.

    ``reply`` looks for echo replies instead of requests. Unless ``size`` is 0, only packets of that length
    count. ``port`` is the VXLAN UDP port to name in the suggested fix.
    """
    previous_hop = None
    for index, hop in enumerate(path.hops):
        if not hop.wire or hop.space in capture.failed:
            continue
        if not any(size in (0, sight.length) for sight in capture.seen(hop.space, hop.index, reply=reply)):
            is_direct = all(other.kind is not HopKind.VXLAN for other in path.hops)
            lost = hop.with_problem(
                _describe_loss(hop, previous_hop, port, "reply" if reply else "request", is_direct=is_direct)
            )
            return replace(path, hops=(*path.hops[:index], lost, *path.hops[index + 1 :]))
        previous_hop = hop
    return None


def _describe_loss(
    hop: Hop, previous_hop: Hop | None, port: int, packet_kind: str, *, is_direct: bool
) -> HopProblem:
    """Return the symptom and the fix for a ping "request" or "reply" (``packet_kind``) that was lost
    between ``previous_hop`` and ``hop``.

    ``port`` is the VXLAN UDP port to name in the fix. ``is_direct`` says that the path uses no VXLAN.
    """
    if previous_hop is None:
        if packet_kind == "request":
            return HopProblem(
                f"no request left by {hop.name}: nobody answered its ARP request, or a filter dropped it",
                f"`nsenter --net={hop.space.path} ip neigh` on {hop.space.host} must have a MAC for it",
            )
        return HopProblem(
            f"requests arrive at {hop.name}, but no reply leaves: the container does not answer echoes, or "
            "its return route leads elsewhere",
            f"`nsenter --net={hop.space.path} sh -c 'ip route; iptables -S'` on {hop.space.host}",
        )
    symptom = (
        f"the {packet_kind} was seen at {previous_hop.name} ({previous_hop.space.host}) but did "
        "not arrive here"
    )
    if hop.kind is HopKind.UNDERLAY and previous_hop.kind is HopKind.UNDERLAY:
        fix = DIRECT_BLOCKED_HINT if is_direct else VXLAN_BLOCKED_HINT
    elif hop.kind is HopKind.VXLAN and previous_hop.kind in (HopKind.UNDERLAY, HopKind.TUNNEL):
        fix = HOST_FIREWALL_HINT
    else:
        fix = LOSS_HINTS[hop.kind]
    return HopProblem(symptom, fix.format(port=port, host=hop.space.host, path=hop.space.path))
