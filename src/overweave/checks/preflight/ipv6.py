"""Can a host have a bridge with IPv6, and keep its own IPv6 routes?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.command import query_script
from overweave.core.findings import Finding, error
from overweave.remote.facts.base.question import make_stdout_question
from overweave.remote.facts.host import HostFacts

from .engine import NFTABLES

_IPV6_SETTINGS_SCRIPT = """\
cd /proc/sys/net/ipv6/conf && grep -qx 0 lo/disable_ipv6 && grep -qx 0 default/disable_ipv6 ||
  { echo off; exit; }
grep -qx 0 all/forwarding || exit 0
for link in $(ip -6 route show default proto ra | sed -n 's/.* dev \\([^ ]*\\).*/\\1/p'); do
  ! grep -qx 1 "$link/accept_ra" || echo "ra $link"
done
echo no-forwarding
"""
IPV6_SETTINGS = make_stdout_question(query_script(_IPV6_SETTINGS_SCRIPT))


def check_ipv6_settings(host: HostFacts, settings: str) -> Iterator[Finding]:
    """Check the kernel's IPv6 settings; ``settings`` is the answer to `IPV6_SETTINGS`."""
    name, words = host.name, settings.split()
    if "no-forwarding" in words and NFTABLES.is_on(host):
        yield error(
            "kernel.ipv6",
            "IPv6 forwarding is off",
            matters="an engine with the nftables backend does not turn it on, and refuses the network",
            fix="`sysctl -w net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.forwarding=1`, and in "
            "/etc/sysctl.d",
            host=name,
        )
    match words:
        case ["off"]:
            fix = "`sysctl -w net.ipv6.conf.lo.disable_ipv6=0 net.ipv6.conf.default.disable_ipv6=0`"
            yield error("kernel.ipv6", "IPv6 is turned off", fix=f"{fix}, and in /etc/sysctl.d", host=name)
        case ["ra", link, *_] if link.replace(".", "").replace("-", "").isalnum():
            yield error(
                "kernel.ipv6",
                f"its default route of IPv6 comes from router advertisements on {link}",
                matters="the engine turns forwarding on, and the kernel then drops that route",
                fix=f"`sysctl -w net/ipv6/conf/{link}/accept_ra=2`, and in /etc/sysctl.d",
                host=name,
            )
