"""Finds what keeps an overlay from being as fast as its underlay: tunnel, MTU, offloads, processors. Pure.

Offloads: https://docs.kernel.org/networking/segmentation-offloads.html. If a device
can't cut VXLAN packets itself, a processor has to. That is the usual reason for a slow overlay on fast links.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from overweave.core.grouping import grouped

from .figures import MANY, ONE, OVERLAY, USER_SPACE, Device, Limit, Measured, middle

ENOUGH = 0.9
"""Share of the underlay's rate that an overlay should reach. Below that, there is a reason to find."""
FULL = 0.9
"""Share of the time from which a processor counts as always busy."""
HEADERS, FRAME = 52, 38
"""Bytes: IPv4 and TCP with time stamps; Ethernet with preamble, checksum and gap."""
FEATURES = {
    "tx-udp_tnl-segmentation": "a processor cuts VXLAN packets",
    "tcp-segmentation-offload": "a processor cuts TCP data into packets",
    "generic-receive-offload": "a processor receives each packet by itself",
    "tx-checksumming": "a processor calculates checksums",
}
"""Features in ``ethtool -k``, and what it means when one is off."""


def features(text: str) -> dict[str, bool]:
    """Parse ``ethtool -k``. Distributions don't have the versions yet that print JSON."""
    enabled = {}
    for line in text.splitlines()[:500]:
        name, _, rest = line.strip().partition(":")
        if name in FEATURES and rest.split()[:1] in (["on"], ["off"]):
            enabled[name] = rest.split()[0] == "on"
    return enabled


def limits(pairs: Sequence[Measured], devices: Mapping[str, Device]) -> tuple[Limit, ...]:
    """The most general ones first; hosts with the same limit share one entry."""
    medians = (middle(pair.ratio(name) for pair in pairs) for name in (ONE, MANY))
    share = min((median for median in medians if median is not None), default=None)
    slow = share is not None and share < ENOUGH
    mtu = list(_mtu_limits(devices))
    cpu = list(_processor_limits(pairs, devices))
    tunnel = list(_tunnel_limits(devices, slow=slow))
    # Offloads of VXLAN and TCP don't apply to encrypted packets.
    offload = list(_offload_limits(devices)) if slow and not tunnel else []
    best = min((best_share(device) for device in devices.values()), default=1.0)
    if share is not None and share < ENOUGH * best and not (tunnel or cpu or offload):
        why = "neither MTU, offloads nor processors explain it"
        return (
            *mtu,
            Limit("unknown", f"the overlay has {share:.2f} of the underlay's throughput, and {why}"),
        )
    return (*tunnel, *mtu, *cpu, *offload)


def best_share(device: Device) -> float:
    """The share of the underlay's rate that the overlay could reach if only the wire limited it."""
    overlay_share = (device.inner_mtu - HEADERS) / (device.inner_mtu + device.overhead + FRAME)
    return overlay_share / ((device.mtu - HEADERS) / (device.mtu + FRAME))


def _tunnel_limits(devices: Mapping[str, Device], *, slow: bool) -> Iterator[Limit]:
    if hosts := tuple(host for host, device in devices.items() if device.tunnel == USER_SPACE):
        text = "WireGuard runs in user space (wireguard-go), which is many times slower than in a kernel"
        yield Limit("tunnel", text, hosts)
    elif slow and (hosts := tuple(host for host, device in devices.items() if device.tunnel)):
        yield Limit("tunnel", "a processor encrypts every packet", hosts)


def _mtu_limits(devices: Mapping[str, Device]) -> Iterator[Limit]:
    alike = grouped(((d.mtu, d.inner_mtu, d.overhead), host) for host, d in devices.items())
    for (mtu, inner, overhead), hosts in alike.items():
        share = best_share(devices[hosts[0]])
        text = (
            f"{inner - HEADERS} bytes of data in a packet, compared with {mtu - HEADERS} on the underlay: "
            f"at best {share:.2f} of it"
        )
        spare = mtu - overhead - inner
        # A tunnel needs room of its own, and the path below it may be narrower than the interfaces.
        if spare > 0 and not devices[hosts[0]].tunnel:
            text += (
                f"; packets could be {spare} bytes larger if the paths between the hosts pass them: "
                f"`fab deploy-overlay --mtu {mtu} --replace-network`"
            )
        yield Limit("mtu", text, tuple(hosts))


def _processor_limits(pairs: Sequence[Measured], order: Iterable[str]) -> Iterator[Limit]:
    flows = (flow for pair in pairs for flow in pair.planes[OVERLAY].flows.values())
    loads = grouped(load for flow in flows for load in flow.busy.items())
    every = {host: max(busy.all for busy in loads[host]) for host in order if host in loads}
    one = {host: max(busy.busiest for busy in loads[host]) for host in every if every[host] < FULL}
    for which, shares in (("all processors are", every), ("one processor is", one)):
        if hosts := tuple(host for host, share in shares.items() if share >= FULL):
            load = f"up to {max(shares.values()):.0%} of the time"
            yield Limit("cpu", f"{which} busy, {load}, while the overlay is under load", hosts)


def _offload_limits(devices: Mapping[str, Device]) -> Iterator[Limit]:
    for feature, means in FEATURES.items():
        off = grouped(
            (d.interface, h) for h, d in devices.items() if (d.features or {}).get(feature) is False
        )
        for interface, hosts in off.items():
            yield Limit("offload", f"{feature} of {interface} is off: {means}", tuple(hosts))
    if unknown := [host for host, device in devices.items() if device.features is None]:
        yield Limit("offload", "unknown: ethtool is not installed", tuple(unknown))
