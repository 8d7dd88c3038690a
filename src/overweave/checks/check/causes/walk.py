"""Follows a failed IPv4 SYN, and its answer, one step beyond the last namespace that received it.

The capture says where to look, and with which addresses. The kernel there says how it routes the packet. So a
setting that the packet never meets is never blamed, however unusual it is.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.agent.model.records import EGRESS, EGRESS_SIZE, PORTS, SIZE, TO_FLEET, Hop, Result, Route
from overweave.agent.model.segments import FLOOD_MAC
from overweave.core.findings import Finding
from overweave.remote.firewall.rules import Address, Packet

from . import filters, links
from .links import Port
from .places import LINK, ROUTE, RULE, SETTING, Place

Sighting = tuple[Place, Hop]
RouteLookup = Callable[[Place, Packet], Route]
ANY_SOURCE, VXLAN_BYTES = IPv4Address(0), 50


class PathWalk:
    """The search for the cause of one failed probe.

    - ``source``, ``target``: the namespaces of its ends; no target for one outside the fleet.
    - ``places``: these, and the namespaces of their hosts and overlays.
    - ``sightings``: where the SYN and then the answer were captured, in order.
    - ``inner_ports``: for a published port, the container's ports to which it may lead.
    """

    def __init__(
        self,
        result: Result,
        ends: tuple[Place, Place | None],
        places: Sequence[Place],
        sightings: Sequence[Sighting],
        look_up_route: RouteLookup,
        inner_ports: Sequence[int] = (),
    ) -> None:
        self._result, (self._source, self._target), self._places = result, ends, places
        self._sightings, self._look_up_route, self._inner_ports = sightings, look_up_route, inner_ports
        self._hosts = {place.host: place for place in places if not place.path}
        self._leads: list[Finding] = []

    def find_cause(self) -> Finding | None:
        """Return the first certain obstacle. Without one, a possible obstacle counts if it is the only."""
        certain = next(self._follow_probe(), None)
        return certain or (self._leads[0] if len(set(self._leads)) == 1 else None)

    def _follow_probe(self) -> Iterator[Finding]:
        syn = Packet("tcp", ANY_SOURCE, IPv4Address(self._result.address), self._result.port, "", True)
        arrivals = self._list_arrivals(reply=False)
        size = 0
        if self._result.check in (SIZE, EGRESS_SIZE):
            link = self._source.links.get(self._look_up_route(self._source, syn).interface)
            size = self._sightings[0][1].length if self._sightings else link.mtu if link else 0
        for place, packet in ((self._source, syn), *arrivals):
            yield from self._check_translation(place, packet)
        yield from self._check_masquerade(arrivals)
        yield from self._follow_packet(self._source, syn, arrivals, size)
        answers = self._list_arrivals(reply=True)
        if answers and (first := next((p for place, p in arrivals if place is answers[-1][0]), None)):
            # The capture sees an answer before the host undoes its masquerading.
            answers[-1] = answers[-1][0], replace(answers[-1][1], destination=first.source)
        if arrivals and arrivals[-1][0] is self._target:
            yield from self._follow_packet(arrivals[-1][0], _build_answer(arrivals[-1][1]), answers, 0)
        elif answers:
            yield from self._receive(*answers[-1], 0)
        for place, packet in (*arrivals, *self._list_arrivals(reply=True)):
            if self._result.kind in (EGRESS, PORTS) and not place.path:
                self._leads += filters.find_untracking(place, packet)

    def _list_arrivals(self, *, reply: bool) -> list[tuple[Place, Packet]]:
        """Return the namespaces whose IP stack received the SYN or the answer, with the packet as it came."""
        return [
            (place, _build_packet(hop))
            for place, hop in self._sightings
            if hop.reply is reply and hop.addressed and not hop.in_vxlan
            if (link := place.links.get(hop.interface)) and not link.master and (link.addresses or link.vni)
        ]

    def _follow_packet(
        self, sender: Place, packet: Packet, arrivals: Sequence[tuple[Place, Packet]], size: int
    ) -> Iterator[Finding]:
        # A packet on a wrong route may travel far before it ends.
        for place, passing in ((sender, packet), *arrivals)[:-1]:
            if passing.outgoing or not place.find_holder(passing.destination):
                yield from self._check_route(place, passing, self._look_up_route(place, passing))
        if arrivals:
            yield from self._receive(*arrivals[-1], size)
        else:
            yield from self._send(sender, self._translate(sender, packet), size)

    def _translate(self, place: Place, packet: Packet) -> Packet:
        rule = "" if packet.established else filters.find_hit_rule(place, packet, filters.NEW_TARGET)
        return filters.translate_destination(packet, rule)

    def _check_translation(self, place: Place, packet: Packet) -> Iterator[Finding]:
        """Yield the NAT rule that leads a packet away from its target."""
        if self._target and (rule := filters.find_hit_rule(place, packet, filters.NEW_TARGET)):
            new = filters.translate_destination(packet, rule)
            if not (self._target.find_holder(new.destination) and new.port in self._inner_ports):
                yield place.blame(RULE, f"`{rule}` diverts {filters.describe_packet(packet)}")

    def _check_masquerade(self, arrivals: Sequence[tuple[Place, Packet]]) -> Iterator[Finding]:
        """Yield why a packet for the outside left its host with an address that is not the host's."""
        # A target of the inventory may be one that containers rightly reach with their own addresses.
        if self._result.check != TO_FLEET or not arrivals:
            return
        host, packet = arrivals[0]
        left = [hop for place, hop in self._sightings if place is host and hop.outgoing and not hop.reply]
        if not left or left[0].in_vxlan or host.find_holder(source := IPv4Address(left[0].source_address)):
            return
        leaving = replace(packet, forwarded_to=left[0].interface)
        if source == packet.source:
            yield from filters.find_untracking(host, packet)
            seen = f"packets from {packet.interface} leave {left[0].interface} with the container's address"
            yield host.blame(RULE, f"{seen}: the host is missing its MASQUERADE rule")
        elif rule := filters.find_hit_rule(host, leaving, filters.NEW_SOURCE):
            yield host.blame(RULE, f"`{rule}` gives packets the source {source}, which the host doesn't have")

    def _receive(self, place: Place, packet: Packet, size: int) -> Iterator[Finding]:
        """Yield what keeps a namespace from delivering or forwarding a packet that has arrived."""
        if packet.interface != "lo":
            yield from _check_duplicate(place, packet.source)
        packet = self._translate(place, packet)
        if place.find_holder(packet.destination):
            # If NAT that we can't read leads on to a container, the rules for input don't apply.
            end = self._source if packet.established else self._target
            # A target of the inventory may be a port of the client's own host, which docker-proxy serves.
            if place is end or (not end and self._has_ended_in(place)):
                yield from self._check_filters(place, replace(packet, dnat=False))
            else:
                yield from self._check_route(place, packet, Route())
            return
        if place.sysctls.get(name := f"conf.{packet.interface}.forwarding") == "0":
            name = "ip_forward" if place.sysctls.get("ip_forward") == "0" else name
            yield place.blame(SETTING, f"packets are not forwarded, because {place.format_sysctl(name)}")
        sender = self._target if packet.established else self._source
        if sender and self._has_ended_in(place) and self._sightings[-1][1].ttl == 1:
            ttl = sender.format_sysctl("ip_default_ttl")
            yield sender.blame(SETTING, f"{ttl}, and the TTL of its packets runs out {place.title}")
        yield from self._send(place, packet, size)

    def _send(self, place: Place, packet: Packet, size: int) -> Iterator[Finding]:
        """Yield what stops a packet between a namespace's routing table and the next hop."""
        route = self._look_up_route(place, packet)
        yield from self._check_route(place, packet, route)
        if not (link := place.links.get(route.interface)):
            return
        if packet.source == ANY_SOURCE:
            packet = replace(packet, source=IPv4Address(route.source_address or 0))
        leaving = (
            replace(packet, interface=link.name)
            if packet.outgoing
            else replace(packet, forwarded_to=link.name)
        )
        yield from self._check_filters(place, leaving)
        sender, next_hop = Port(place, link), IPv4Address(route.gateway_address or packet.destination)
        yield from self._cross_link(sender, next_hop, packet, size)
        if links.is_unresolved(sender, next_hop) and not link.find_subnet(next_hop):
            yield place.blame(
                ROUTE, f"the route `{route.entry}` leads to where {next_hop} does not answer ARP"
            )

    def _check_route(self, place: Place, packet: Packet, route: Route) -> Iterator[Finding]:
        """Yield why a packet has no route, or one that leads away from an end that is attached here."""
        end = self._source if packet.established else self._target
        holder = end.find_holder(packet.destination) if end and not packet.destination.is_loopback else None
        if end and holder and end is not place:
            yield from _check_duplicate(place, packet.destination)
        direct = next(
            (x for x in place.links.values() if place.path and x.find_subnet(packet.destination)), None
        )
        if end and holder and len(ports := links.list_attachment(Port(end, holder), self._places)) == 3:
            direct = ports[-1].link if ports[-1].place is place else direct
        # An interface that goes down takes its routes with it.
        if direct and direct.name != route.interface:
            yield from links.check_ports([Port(place, direct)])
            if not (subnet := direct.find_subnet(packet.destination)):
                yield place.blame(LINK, f"{direct.name} has no address in the subnet of {packet.destination}")
            elif route.entry.startswith("default"):
                yield place.blame(ROUTE, f"{direct.name} is missing its route {subnet}")
            elif route.entry:
                yield place.blame(ROUTE, f"the route `{route.entry}` leads away from {direct.name}")
        if route.refusal:
            if place.path:
                yield from links.check_ports(
                    [Port(place, x) for x in place.links.values() if x.kind == "veth"]
                )
            yield place.blame(ROUTE, f"{route.refusal} stops {filters.describe_packet(packet)}")

    def _cross_link(self, sender: Port, next_hop: Address, packet: Packet, size: int) -> Iterator[Finding]:
        """Yield what stops a packet, or the ARP exchange before it, on the way to the next hop."""
        receiver = self._find_receiver(sender, next_hop)
        ports = links.list_crossed_ports(sender, receiver, self._places)
        yield from links.check_ports(ports, size)
        # A busy interface drops packets of others, too. The capture sees a packet after the queue.
        passed = {(place, hop.interface) for place, hop in self._sightings if hop.outgoing}
        self._leads += links.check_queues(
            [port for port in ports if (port.place, port.link.name) not in passed]
        )
        is_unresolved = links.is_unresolved(sender, next_hop)
        if not receiver:
            place, bridge = ports[-1]
            if is_unresolved and ports[2:] and next_hop != packet.destination:
                yield place.blame(LINK, f"{bridge.name} has no address {next_hop}, the containers' gateway")
            return
        if packet.protocol == "udp" or not any(place.path or link.vni for place, link in ports):
            # Between hosts, a cloud's network may answer ARP with any address.
            return
        yield from links.check_addressing(ports, next_hop)
        for place, entry, exit_ in links.list_bridge_crossings(ports):
            if self._has_ended_in(place) and self._sightings[-1][1].interface == entry.name:
                frame = replace(packet, outgoing=False, interface=entry.name, forwarded_to=exit_.name)
                yield from self._check_filters(place, frame, bridged=True)
                yield from self._check_filters(
                    place, replace(frame, interface=entry.master, forwarded_to=entry.master)
                )
        yield from self._cross_tunnel(ports, size)
        if is_unresolved and sender.place.find_holder(packet.source):
            yield from _check_duplicate(receiver.place, packet.source)
            yield from links.check_addressing(ports[::-1], packet.source)
            yield from self._cross_tunnel(ports[::-1], 0)
            # A reverse path filter ignores the ARP request of a sender to which there is no route.
            answer = replace(_build_answer(packet), established=not packet.established)
            yield from self._check_route(receiver.place, answer, self._look_up_route(receiver.place, answer))

    def _find_receiver(self, sender: Port, next_hop: Address) -> Port | None:
        """Return the interface that should receive frames for the next hop, if it is in a known namespace."""
        others = [place for place in self._places if place is not sender.place]
        if vni := sender.link.vni:
            return next((Port(p, x) for p in others for x in p.links.values() if x.vni == vni), None)
        holders = [
            Port(place, link)
            for place in others
            if (link := place.find_holder(next_hop)) and link.name != "lo"
        ]
        # Each host has the same addresses on its local bridges.
        local = [port for port in holders if port.place.host == sender.place.host]
        remote = [port for port in holders if bool(port.place.path) == bool(sender.place.path)]
        return next(iter(local or remote), None)

    def _cross_tunnel(self, ports: Sequence[Port], size: int) -> Iterator[Finding]:
        """Yield what stops the VXLAN packet that carries a frame, if the ports include a tunnel."""
        devices = [port for port in ports if port.link.vni]
        if len(devices) != 2:
            return
        (place, device), (far_place, far_device), mac = devices[0], devices[1], ports[-1].link.mac
        here, there = self._hosts[place.host], self._hosts[far_place.host]
        addresses = {str(own.ip): own.ip for link in there.links.values() for own in link.addresses}
        entries = [entry for entry in place.fdb if entry.link == device.name and entry.remote]
        flooded = [entry for entry in entries if entry.mac == FLOOD_MAC and entry.remote in addresses]
        for entry in [entry for entry in entries if entry.mac == mac] or flooded:
            subject = f"the FDB entry of {device.name} for {entry.mac}"
            if entry.vni not in (0, far_device.vni):
                yield place.blame(LINK, f"{subject} has VNI {entry.vni}, not {far_device.vni}")
            if entry.remote in addresses:
                outer = Packet("udp", ANY_SOURCE, addresses[entry.remote], device.udp_port, "", True)
                yield from self._follow_outer_packet(here, there, outer, size and size + VXLAN_BYTES)
            elif far_device.local:
                yield place.blame(LINK, f"{subject} leads to {entry.remote}, not to {far_device.local}")

    def _follow_outer_packet(self, here: Place, there: Place, packet: Packet, size: int) -> Iterator[Finding]:
        route = self._look_up_route(here, packet)
        packet = replace(packet, source=IPv4Address(route.source_address or 0))
        yield from self._check_translation(here, packet)
        yield from self._send(here, packet, size)
        if 0 < route.mtu < size:
            # A host that forwards a published port to a small link teaches its callers that MTU, too.
            yield here.blame(
                ROUTE,
                f"the path to {there.host} has MTU {route.mtu} in the kernel, but VXLAN sends {size} bytes",
                f"`overweave preflight` measures that path; if it fits, look for this MTU on {there.host}",
            )
        if uplink := there.find_holder(packet.destination):
            yield from self._check_filters(there, replace(packet, outgoing=False, interface=uplink.name))

    def _check_filters(self, place: Place, packet: Packet, *, bridged: bool = False) -> Iterator[Finding]:
        for cause, is_certain in filters.find_drops(place, packet, bridged=bridged):
            if is_certain:
                yield cause
            elif self._has_ended_in(place):
                self._leads.append(cause)

    def _has_ended_in(self, place: Place) -> bool:
        return any(seen is place and not hop.outgoing for seen, hop in self._sightings[-1:])


def _check_duplicate(place: Place, address: Address) -> Iterator[Finding]:
    """Yield a cause if a namespace has an address that belongs to another one."""
    if link := place.find_holder(address):
        own = next(own for own in link.addresses if own.ip == address)
        yield place.blame(LINK, f"{link.name} has the address {own}, which belongs to the other end")


def _build_packet(hop: Hop) -> Packet:
    ends = IPv4Address(hop.source_address), IPv4Address(hop.target_address)
    return Packet("tcp", *ends, hop.port, hop.interface, established=hop.reply, source_port=hop.source_port)


def _build_answer(syn: Packet) -> Packet:
    ends = syn.destination, syn.source
    return Packet("tcp", *ends, syn.source_port, "", outgoing=True, established=True, source_port=syn.port)
