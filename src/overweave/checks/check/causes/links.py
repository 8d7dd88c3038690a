"""Finds what stops a frame between two interfaces: on veths, bridges and VXLAN devices. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from overweave.core.findings import Finding
from overweave.remote.firewall.rules import Address

from .places import LINK, SETTING, Link, Place

IGNORE_ALL_ARP = "8"


class Port(NamedTuple):
    """An interface in its namespace."""

    place: Place
    link: Link


def list_attachment(port: Port, places: Sequence[Place]) -> list[Port]:
    """Return an interface and, as far as a container's has them, its other end and the bridge of that."""
    peers = (
        Port(place, link)
        for place in places
        if port.place.path and place.host == port.place.host and place is not port.place
        for link in place.links.values()
        if (link.index, link.peer_index) == (port.link.peer_index, port.link.index)
    )
    if not (peer := next(peers, None)):
        return [port]
    bridge = peer.place.links.get(peer.link.master)
    return [port, peer, *([Port(peer.place, bridge)] if bridge else [])]


def list_crossed_ports(sender: Port, receiver: Port | None, places: Sequence[Place]) -> list[Port]:
    """Return the known interfaces that a frame passes, in order."""
    near, far = list_attachment(sender, places), list_attachment(receiver, places) if receiver else []
    if receiver and receiver.place.host != sender.place.host:
        for side in (near, far):
            place, bridge = side[-1]
            side += [Port(place, x) for x in place.links.values() if x.vni and x.master == bridge.name][:1]
    return list(dict.fromkeys((*near, *reversed(far))))


def check_ports(ports: Sequence[Port], size: int = 0) -> Iterator[Finding]:
    """Yield what keeps these interfaces from passing a packet. ``size`` is 0 if small ones are lost, too."""
    # These come first, because they also disable the bridge port at the other end.
    yield from (place.blame(LINK, f"{x.name} is down") for place, x in ports if "UP" not in x.flags)
    for place, link in ports:
        if link.kind == "veth" and not (link.master or link.addresses):
            yield place.blame(LINK, f"{link.name} is on no bridge, and has no address")
        if link.kind == "veth" and link.addresses and "NOARP" in link.flags:
            yield place.blame(LINK, f"{link.name} has ARP switched off (NOARP)")
        if link.port_state not in ("", "forwarding"):
            yield place.blame(LINK, f"port {link.name} of {link.master} has state {link.port_state}")
        if link.mtu < size and link.kind != "bridge":
            sender = f"{ports[0].link.name} {ports[0].place.title} sends {size} bytes"
            yield place.blame(LINK, f"{link.name} has MTU {link.mtu}, but {sender}")
    for place, entry, exit_ in list_bridge_crossings(ports):
        if entry.isolated and exit_.isolated:
            yield place.blame(LINK, f"the bridge ports {entry.name} and {exit_.name} have `isolated on`")


def check_queues(ports: Sequence[Port]) -> Iterator[Finding]:
    for place, link in ports:
        if kind := place.dropping_queues.get(link.name):
            yield place.blame(LINK, f"the {kind} qdisc of {link.name} drops packets")


def list_bridge_crossings(ports: Sequence[Port]) -> Iterator[tuple[Place, Link, Link]]:
    """Yield the ports by which a frame enters and leaves each bridge."""
    for (_, entry), (place, bridge), (_, exit_) in zip(ports, ports[1:], ports[2:], strict=False):
        if entry.master == bridge.name == exit_.master:
            yield place, entry, exit_


def check_addressing(ports: Sequence[Port], address: Address) -> Iterator[Finding]:
    """Yield the entries and settings that keep frames for ``address`` from its holder, the last port."""
    receiver, holder = ports[-1]
    # A VXLAN device answers ARP from its entry, so the sender's may be only a copy.
    proxies = [port for port in ports if port.link.vni and port.place.host == ports[0].place.host]
    for place, link in (*proxies, ports[0]):
        if (mac := place.neighbours.get((link.name, str(address)))) and mac != holder.mac:
            actual = f"{holder.name} {receiver.title} has {holder.mac}"
            yield place.blame(
                LINK, f"the neighbour entry for {address} on {link.name} is {mac}, but {actual}"
            )
    for place, _, exit_ in list_bridge_crossings(ports):
        for entry in place.fdb:
            if (entry.mac, entry.bridge) == (holder.mac, exit_.master) and entry.link != exit_.name:
                leads = f"({entry.state or 'learned'}) leads to {entry.link}, not to {exit_.name}"
                yield place.blame(LINK, f"the FDB entry of {entry.bridge} for {entry.mac} {leads}")
    for name in (f"conf.{scope}.arp_ignore" for scope in ("all", holder.name)):
        if is_unresolved(ports[0], address) and receiver.sysctls.get(name) == IGNORE_ALL_ARP:
            yield receiver.blame(SETTING, f"ARP gets no answer, because {receiver.format_sysctl(name)}")


def is_unresolved(sender: Port, address: Address) -> bool:
    """Return whether an interface has asked for a neighbour's MAC address in vain."""
    return sender.place.neighbours.get((sender.link.name, str(address))) == ""
