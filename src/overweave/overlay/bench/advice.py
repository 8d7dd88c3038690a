"""What would make an overlay faster. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.remote.facts.tuning import LinkSettings

from .figures import USER_SPACE, Benchmark, Limit
from .settings import WHY, candidates, left_alone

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
