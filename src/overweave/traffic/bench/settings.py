"""What may make the overlay faster: advice, and the steps to settings of an interface and back. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from overweave.checks.preflight.kernel import RISKY_OFFLOAD_DRIVERS, STACKED_DRIVERS
from overweave.core.render import render_template
from overweave.remote.facts.installed.tuning import FILES, GRO, OFFLOADS, QUEUE, UNITS, LinkSettings
from overweave.remote.steps import RemoveUnit, TuneLink

from .figures import USER_SPACE, Benchmark, SpeedLimit

CHECKSUM_FEATURES = (
    "tx-checksum-ip-generic",
    "tx-checksum-ipv4",
    "tx-udp_tnl-segmentation",
    "tx-udp_tnl-csum-segmentation",
)
"""The features with which the NIC computes checksums inside VXLAN."""
FEATURES_BY_KIND = {
    # These need each other, so one alone would show no gain.
    OFFLOADS: (
        *CHECKSUM_FEATURES,
        "rx-checksumming",
        "tx-scatter-gather",
        "tx-tcp-segmentation",
        "generic-segmentation-offload",
    ),
    GRO: ("generic-receive-offload",),
}
ETHTOOL_SHORT_NAMES = {
    "rx-checksumming": "rx",
    "generic-segmentation-offload": "gso",
    "generic-receive-offload": "gro",
}
"""The names that ethtool accepts for features that it prints under other names."""
DEFAULT_QUEUE_LENGTH = 1000
"""Linux's default. A longer one makes requests wait behind streams, which we don't measure."""
SAFE_INTERFACE_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
"""Names of interfaces that mean nothing else in a unit file."""
TUNING_REASONS = {
    OFFLOADS: "a processor cuts and sums each packet",
    GRO: "a processor receives each packet by itself",
    QUEUE: "a short queue drops packets",
}


def list_tuning_candidates(links: Mapping[str, LinkSettings]) -> dict[str, list[TuneLink]]:
    """Return the interface changes that are worth benchmarking, by kind of setting, in the order to try
    them."""
    steps: dict[str, list[TuneLink]] = {kind: [] for kind in UNITS}
    for host, link in links.items():
        for kind, command, undo_command in (
            _iter_tuning_commands(link) if SAFE_INTERFACE_NAME.fullmatch(link.interface) else ()
        ):
            # An existing unit has the only record of the former settings.
            if kind not in link.tuned:
                unit = render_template(
                    "traffic/bench/tune.service.j2",
                    interface=link.interface,
                    command=command,
                    back=undo_command,
                )
                steps[kind].append(
                    TuneLink(host, TUNING_REASONS[kind], UNITS[kind], {FILES[kind]: unit}, {}, "", command)
                )
    return {kind: kind_steps for kind, kind_steps in steps.items() if kind_steps}


def explain_skipped_settings(link: LinkSettings) -> Iterator[str]:
    """Yield the reasons why settings of an interface are not tried."""
    if link.off is None:
        yield "offloads are unknown: install ethtool"
    if not SAFE_INTERFACE_NAME.fullmatch(link.interface):
        yield f"a unit can't name interface {link.interface}: give it a name of letters and digits"
    if _is_offload_off_on_purpose(link):
        yield f"offloads of {link.interface} stay off: its NIC may compute wrong checksums (moby/moby#41775)"
    for kind, _, _ in _iter_tuning_commands(link):
        if kind in link.tuned:
            yield f"what {UNITS[kind]} had set is lost: `systemctl restart {UNITS[kind]}` sets it again"


def make_untune_step(host: str, kind: str, why: str) -> RemoveUnit:
    """Return the step that undoes one kind of interface tuning by removing its systemd unit."""
    return RemoveUnit(host, why, UNITS[kind], (FILES[kind],))


def _is_offload_off_on_purpose(link: LinkSettings) -> bool:
    """Return whether checksum offloads may have been turned off deliberately. Preflight advises that for some
    NICs, and a bond or a VLAN may be on top of such a NIC."""
    return link.driver in (*RISKY_OFFLOAD_DRIVERS, *STACKED_DRIVERS) and any(
        name in (link.off or ()) for name in CHECKSUM_FEATURES
    )


def _iter_tuning_commands(link: LinkSettings) -> Iterator[tuple[str, str, str]]:
    """Yield (kind, command, undo command) for each setting that could be improved."""
    for kind, features in FEATURES_BY_KIND.items():
        names = [ETHTOOL_SHORT_NAMES.get(name, name) for name in features if name in (link.off or ())]
        if names and not (kind == OFFLOADS and _is_offload_off_on_purpose(link)):
            on, off = (" ".join(f"{name} {state}" for name in names) for state in ("on", "off"))
            yield kind, f"ethtool -K {link.interface} {on}", f"ethtool -K {link.interface} {off}"
    if link.queue is not None and link.queue < DEFAULT_QUEUE_LENGTH:
        command = f"ip link set dev {link.interface} txqueuelen"
        yield QUEUE, f"{command} {DEFAULT_QUEUE_LENGTH}", f"{command} {link.queue}"


JUMBO_MTU = 9000
KERNEL_MODULE_ADVICE = (
    "boot a kernel in which `modprobe wireguard` works (Linux 5.6 or later, with its modules); the tunnel "
    "then uses it by itself"
)


def suggest_speedups(
    result: Benchmark, links: Mapping[str, LinkSettings], tried: Collection[str] = ()
) -> tuple[SpeedLimit, ...]:
    """Return advice on making the overlay faster. ``tried`` are the kinds of interface settings that were
    just benchmarked, and need no advice."""
    if slow := tuple(host for host, device in result.devices.items() if device.tunnel == USER_SPACE):
        # No setting of an interface makes up for that.
        return (SpeedLimit("advice", KERNEL_MODULE_ADVICE, slow),)
    hosts: dict[str, list[str]] = {}
    for kind, steps in list_tuning_candidates(links).items():
        if kind not in tried:
            hosts[f"`overweave bench-overlay --tune` tries {kind}, as {TUNING_REASONS[kind]}"] = [
                step.host for step in steps
            ]
    for host, link in links.items():
        for reason in explain_skipped_settings(link):
            hosts.setdefault(reason, []).append(host)
    is_busy = any(limit.kind == "cpu" for limit in result.limits)
    # An interface with less than Ethernet's MTU is mostly a VPN's, which must not get more.
    if is_busy and all(d.mtu <= 1500 if d.tunnel else d.mtu == 1500 for d in result.devices.values()):
        larger = (
            f"fewer, larger packets: if the switches support an MTU of {JUMBO_MTU}, "
            f"set it on the interfaces, and run `overweave deploy-overlay --mtu {JUMBO_MTU} "
            "--replace-network`"
        )
        hosts[larger] = list(result.hosts)
    return tuple(SpeedLimit("advice", text, tuple(names)) for text, names in hosts.items())
