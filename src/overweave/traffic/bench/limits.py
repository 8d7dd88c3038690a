"""Finds what keeps an overlay from being as fast as its underlay: tunnel, MTU, offloads, processors. Pure.

Offloads: https://docs.kernel.org/networking/segmentation-offloads.html. If a device
can't cut VXLAN packets itself, a processor has to. That is the usual reason for a slow overlay on fast links.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from overweave.core.grouping import group_by_key
from overweave.core.model import VXLAN_OVERHEAD

from .figures import (
    MANY_STREAMS,
    ONE_STREAM,
    OVERLAY,
    USER_SPACE,
    EgressDevice,
    MeasuredPair,
    SpeedLimit,
    compute_low_median,
)

MIN_OVERLAY_SHARE = 0.9
"""Share of the underlay's rate that an overlay should reach. Below that, there is a reason to find."""
SATURATED_CPU_SHARE = 0.9
"""Share of the time from which a processor counts as always busy."""
TCP_IP_HEADER_BYTES, ETHERNET_FRAMING_BYTES = 52, 38
"""Bytes: IPv4 and TCP with time stamps; Ethernet with preamble, checksum and gap."""
OFFLOAD_EFFECTS = {
    "tx-udp_tnl-segmentation": "a processor cuts VXLAN packets",
    "tcp-segmentation-offload": "a processor cuts TCP data into packets",
    "generic-receive-offload": "a processor receives each packet by itself",
    "tx-checksumming": "a processor calculates checksums",
}
"""Features in ``ethtool -k``, and what it means when one is off."""


def parse_ethtool_features(text: str) -> dict[str, bool]:
    """Parse the text output of ``ethtool -k`` into whether each relevant offload is on.

    Text is parsed because the ethtool versions that distributions ship can't print JSON.
    """
    enabled = {}
    for line in text.splitlines()[:500]:
        name, _, rest = line.strip().partition(":")
        if name in OFFLOAD_EFFECTS and rest.split()[:1] in (["on"], ["off"]):
            enabled[name] = rest.split()[0] == "on"
    return enabled


def find_speed_limits(
    pairs: Sequence[MeasuredPair], devices: Mapping[str, EgressDevice]
) -> tuple[SpeedLimit, ...]:
    """Return what limits the overlay's speed, the most general limits first. Hosts with the same limit share
    one entry."""
    medians = (compute_low_median(pair.ratio(name) for pair in pairs) for name in (ONE_STREAM, MANY_STREAMS))
    share = min((median for median in medians if median is not None), default=None)
    slow = share is not None and share < MIN_OVERLAY_SHARE
    mtu = list(_find_mtu_limits(devices))
    cpu = list(_find_processor_limits(pairs, devices))
    tunnel = list(_find_tunnel_limits(devices, slow=slow))
    # Offloads of VXLAN and TCP don't apply to encrypted packets.
    offload = list(_find_offload_limits(devices)) if slow and not tunnel else []
    best = min((compute_best_share(device) for device in devices.values()), default=1.0)
    if share is not None and share < MIN_OVERLAY_SHARE * best and not (tunnel or cpu or offload):
        why = "neither MTU, offloads nor processors explain it"
        return (
            *mtu,
            SpeedLimit("unknown", f"the overlay has {share:.2f} of the underlay's throughput, and {why}"),
        )
    return (*tunnel, *mtu, *cpu, *offload)


def compute_best_share(device: EgressDevice) -> float:
    """Return the highest possible ratio of overlay to underlay throughput, given only the MTUs and the header
    overhead."""
    overlay_share = (device.inner_mtu - TCP_IP_HEADER_BYTES) / (
        device.inner_mtu + device.overhead + ETHERNET_FRAMING_BYTES
    )
    return overlay_share / ((device.mtu - TCP_IP_HEADER_BYTES) / (device.mtu + ETHERNET_FRAMING_BYTES))


def _find_tunnel_limits(devices: Mapping[str, EgressDevice], *, slow: bool) -> Iterator[SpeedLimit]:
    """Yield WireGuard as a bottleneck: always if it runs in user space, and otherwise only if the overlay was
    measured as ``slow``."""
    if hosts := tuple(host for host, device in devices.items() if device.tunnel == USER_SPACE):
        text = "WireGuard runs in user space (wireguard-go), which is many times slower than in a kernel"
        yield SpeedLimit("tunnel", text, hosts)
    elif slow and (hosts := tuple(host for host, device in devices.items() if device.tunnel)):
        yield SpeedLimit("tunnel", "a processor encrypts every packet", hosts)


def _find_mtu_limits(devices: Mapping[str, EgressDevice]) -> Iterator[SpeedLimit]:
    """Yield how much throughput the overlay's smaller packets cost, for each group of hosts with the same
    MTUs."""
    hosts_by_mtus = group_by_key(((d.mtu, d.inner_mtu, d.overhead), host) for host, d in devices.items())
    for (mtu, inner, overhead), hosts in hosts_by_mtus.items():
        share = compute_best_share(devices[hosts[0]])
        text = (
            f"{inner - TCP_IP_HEADER_BYTES} bytes of data in a packet, "
            f"compared with {mtu - TCP_IP_HEADER_BYTES} on the underlay: at best {share:.2f} of it"
        )
        spare = mtu - overhead - inner
        # A tunnel needs room of its own, and the path below it may be narrower than the interfaces.
        # No network is replaced for the room that an older engine needed for IPv6.
        if spare > overhead - VXLAN_OVERHEAD and not devices[hosts[0]].tunnel:
            text += (
                f"; packets could be {spare} bytes larger if the paths between the hosts pass them: "
                f"`overweave deploy-overlay --mtu {mtu} --replace-network`"
            )
        yield SpeedLimit("mtu", text, tuple(hosts))


def _find_processor_limits(pairs: Sequence[MeasuredPair], host_order: Iterable[str]) -> Iterator[SpeedLimit]:
    """Yield a bottleneck for the hosts on which all processors, or a single one, were saturated during the
    overlay's measurements."""
    flows = (flow for pair in pairs for flow in pair.planes[OVERLAY].flows.values())
    loads = group_by_key(load for flow in flows for load in flow.busy.items())
    total_load = {host: max(busy.all for busy in loads[host]) for host in host_order if host in loads}
    busiest_core_load = {
        host: max(busy.busiest for busy in loads[host])
        for host in total_load
        if total_load[host] < SATURATED_CPU_SHARE
    }
    for subject, shares in (("all processors are", total_load), ("one processor is", busiest_core_load)):
        if hosts := tuple(host for host, share in shares.items() if share >= SATURATED_CPU_SHARE):
            load = f"up to {max(shares.values()):.0%} of the time"
            yield SpeedLimit("cpu", f"{subject} busy, {load}, while the overlay is under load", hosts)


def _find_offload_limits(devices: Mapping[str, EgressDevice]) -> Iterator[SpeedLimit]:
    """Yield a bottleneck for each NIC offload that is turned off, and a note for hosts without ethtool."""
    for feature, effect in OFFLOAD_EFFECTS.items():
        hosts_by_interface = group_by_key(
            (d.interface, h) for h, d in devices.items() if (d.features or {}).get(feature) is False
        )
        for interface, hosts in hosts_by_interface.items():
            yield SpeedLimit("offload", f"{feature} of {interface} is off: {effect}", tuple(hosts))
    if unknown := [host for host, device in devices.items() if device.features is None]:
        yield SpeedLimit("offload", "unknown: ethtool is not installed", tuple(unknown))
