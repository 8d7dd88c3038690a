"""Sets up the bridges, VXLAN devices and flood entries of the segments, or removes them.

The kernel learns where each container is, as a switch does, so packets need no program of ours. Docker adopts
a bridge that exists, and gives it its address.
"""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Any

from overweave.agent.model.routed_config import RoutedConfig
from overweave.agent.model.segments import FLOOD_MAC, SEGMENT_INTERFACE, Segment

from .drift import BRIDGE_BATCH, IP_BATCH, Drift, read_json_objects

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


def find_unwanted_interfaces(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the removal of the interfaces of former segments."""
    segments = config.segments if config else ()
    wanted = {name for segment in segments for name in (segment.bridge, segment.device)}
    present = (name for _, name in socket.if_nameindex() if SEGMENT_INTERFACE.fullmatch(name))
    if unwanted := [name for name in present if name not in wanted]:
        commands = "".join(f"link delete {name}\n" for name in unwanted)
        yield Drift(f"the interface {unwanted[0]} is not wanted", IP_BATCH, commands)


def find_segment_drift(config: RoutedConfig | None) -> Iterator[Drift]:
    """Yield the fixes for the segments' interfaces, and then for their flood entries."""
    if not config or not config.segments:
        return
    links = {
        link["ifname"]: link
        for kind in ("bridge", "vxlan")
        for link in read_json_objects("ip", "-details", "link", "show", "type", kind)
    }
    for segment in config.segments:
        if commands := "".join(_list_link_commands(config, segment, links)):
            interfaces = f"{segment.bridge} or {segment.device} of network {segment.network}"
            yield Drift(f"the interface {interfaces} is missing, down or changed", IP_BATCH, commands)
    flooded: dict[str, set[str]] = {}
    for entry in read_json_objects("bridge", "fdb", "show"):
        if entry["mac"] == FLOOD_MAC and "dst" in entry:
            flooded.setdefault(entry.get("ifname") or entry["dev"], set()).add(entry["dst"])
    peers = {peer.address for peer in config.peers}
    for segment in config.segments:
        if differing := sorted(peers ^ flooded.get(segment.device, set())):
            commands = "".join(
                f"fdb {'append' if peer in peers else 'del'} {FLOOD_MAC} dev {segment.device} dst {peer}\n"
                for peer in differing
            )
            state = "missing" if differing[0] in peers else "not wanted"
            entry = f"the FDB entry of network {segment.network} for {differing[0]}"
            yield Drift(f"{entry} is {state}", BRIDGE_BATCH, commands)


def _list_link_commands(config: RoutedConfig, segment: Segment, links: Mapping[str, Any]) -> Iterator[str]:
    """Yield the lines of ``ip -batch`` that a segment's bridge and VXLAN device need."""
    bridge, device = links.get(segment.bridge), links.get(segment.device, {})
    if not bridge:
        # Otherwise a bridge has the lowest MAC of its ports, which changes as containers come and go.
        mac = (0x0258 << 32 | segment.number << 16 | config.number).to_bytes(6, "big").hex(":")
        yield f"link add {segment.bridge} address {mac} mtu {segment.mtu} type bridge\n"
    if not bridge or "UP" not in bridge["flags"]:
        yield f"link set {segment.bridge} up\n"
    data = device.get("linkinfo", {}).get("info_data", {})
    vni, local = segment.vni, config.local_member.address
    if (data.get("id"), data.get("port"), data.get("local") or data.get("local6")) != (
        vni,
        config.port,
        local,
    ):
        if device:
            yield f"link delete {segment.device}\n"
        yield f"link add {segment.device} type vxlan id {vni} dstport {config.port} local {local}\n"
    elif (device["mtu"], device.get("master")) == (segment.mtu, segment.bridge) and "UP" in device["flags"]:
        return
    yield f"link set {segment.device} mtu {segment.mtu} master {segment.bridge} up\n"
