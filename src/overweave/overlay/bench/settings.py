"""What may make the overlay faster: advice, and the steps to settings of an interface and back. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from overweave.core.render import render
from overweave.overlay.preflight.kernel import RISKY, STACKED_DRIVERS
from overweave.remote.facts.tuning import FILES, GRO, OFFLOADS, QUEUE, UNITS, LinkSettings
from overweave.remote.steps import RemoveUnit, TuneLink

from .figures import USER_SPACE, Benchmark, Limit

CHECKSUMS = (
    "tx-checksum-ip-generic",
    "tx-checksum-ipv4",
    "tx-udp_tnl-segmentation",
    "tx-udp_tnl-csum-segmentation",
)
"""With these the NIC computes checksums inside VXLAN."""
FEATURES = {
    # These need each other, so one alone would show no gain.
    OFFLOADS: (
        *CHECKSUMS,
        "rx-checksumming",
        "tx-scatter-gather",
        "tx-tcp-segmentation",
        "generic-segmentation-offload",
    ),
    GRO: ("generic-receive-offload",),
}
SHORT = {"rx-checksumming": "rx", "generic-segmentation-offload": "gso", "generic-receive-offload": "gro"}
"""ethtool prints these by other names than it takes."""
USUAL_QUEUE = 1000
"""Linux's default. A longer one makes requests wait behind streams, which we don't measure."""
PLAIN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
"""Names of interfaces that mean nothing else in a unit file."""
WHY = {
    OFFLOADS: "a processor cuts and sums each packet",
    GRO: "a processor receives each packet by itself",
    QUEUE: "a short queue drops packets",
}


def candidates(links: Mapping[str, LinkSettings]) -> dict[str, list[TuneLink]]:
    """What is worth a trial, by its kind, in the order of the trials."""
    steps: dict[str, list[TuneLink]] = {kind: [] for kind in UNITS}
    for host, link in links.items():
        for kind, command, back in _commands(link) if PLAIN.fullmatch(link.interface) else ():
            # An existing unit has the only record of the former settings.
            if kind not in link.tuned:
                unit = render("tune.service.j2", interface=link.interface, command=command, back=back)
                steps[kind].append(
                    TuneLink(host, WHY[kind], UNITS[kind], {FILES[kind]: unit}, {}, "", command)
                )
    return {kind: found for kind, found in steps.items() if found}


def left_alone(link: LinkSettings) -> Iterator[str]:
    """Why something is not tried."""
    if link.off is None:
        yield "offloads are unknown: install ethtool"
    if not PLAIN.fullmatch(link.interface):
        yield f"a unit can't name interface {link.interface}: give it a name of letters and digits"
    if _off_on_purpose(link):
        yield f"offloads of {link.interface} stay off: its NIC may compute wrong checksums (moby/moby#41775)"
    for kind, _, _ in _commands(link):
        if kind in link.tuned:
            yield f"what {UNITS[kind]} had set is lost: `systemctl restart {UNITS[kind]}` sets it again"


def removal(host: str, kind: str, why: str) -> RemoveUnit:
    return RemoveUnit(host, why, UNITS[kind], (FILES[kind],))


def _off_on_purpose(link: LinkSettings) -> bool:
    """Preflight advises it for some NICs, and a bond or a VLAN may be on top of one."""
    return link.driver in (*RISKY, *STACKED_DRIVERS) and any(name in (link.off or ()) for name in CHECKSUMS)


def _commands(link: LinkSettings) -> Iterator[tuple[str, str, str]]:
    """The kind, the command, and the one that undoes it."""
    for kind, features in FEATURES.items():
        names = [SHORT.get(name, name) for name in features if name in (link.off or ())]
        if names and not (kind == OFFLOADS and _off_on_purpose(link)):
            on, off = (" ".join(f"{name} {state}" for name in names) for state in ("on", "off"))
            yield kind, f"ethtool -K {link.interface} {on}", f"ethtool -K {link.interface} {off}"
    if link.queue is not None and link.queue < USUAL_QUEUE:
        command = f"ip link set dev {link.interface} txqueuelen"
        yield QUEUE, f"{command} {USUAL_QUEUE}", f"{command} {link.queue}"


JUMBO = 9000
KERNEL_MODULE = (
    "boot a kernel in which `modprobe wireguard` works (Linux 5.6 or later, with its modules); the tunnel "
    "then uses it by itself"
)


def advice(
    result: Benchmark, links: Mapping[str, LinkSettings], tried: Collection[str] = ()
) -> tuple[Limit, ...]:
    """``tried`` are the kinds of settings that have just had their trial."""
    if slow := tuple(host for host, device in result.devices.items() if device.tunnel == USER_SPACE):
        # No setting of an interface makes up for that.
        return (Limit("advice", KERNEL_MODULE, slow),)
    hosts: dict[str, list[str]] = {}
    for kind, steps in candidates(links).items():
        if kind not in tried:
            hosts[f"`fab bench-overlay --tune` tries {kind}, as {WHY[kind]}"] = [step.host for step in steps]
    for host, link in links.items():
        for reason in left_alone(link):
            hosts.setdefault(reason, []).append(host)
    is_busy = any(limit.kind == "cpu" for limit in result.limits)
    # An interface with less than Ethernet's MTU is mostly a VPN's, which must not get more.
    if is_busy and all(d.mtu <= 1500 if d.tunnel else d.mtu == 1500 for d in result.devices.values()):
        larger = (
            f"fewer, larger packets: if the switches support an MTU of {JUMBO}, set it on the interfaces, "
            f"and run `fab deploy-overlay --mtu {JUMBO} --replace-network`"
        )
        hosts[larger] = list(result.hosts)
    return tuple(Limit("advice", text, tuple(names)) for text, names in hosts.items())
