"""What flanneld has given a host."""

from __future__ import annotations

import re
from ipaddress import IPv4Interface, IPv4Network

from overweave.core.command import CommandResult, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import define_question

SUBNET_FILE = "/run/flannel/subnet.env"
_STATE_SCRIPT = """\
echo there
! grep -qs '^flannel' /proc/[0-9]*/comm || echo runs
ip -d -o link show type vxlan | grep -m 1 '^[0-9]*: flannel[.][0-9]*:'
"""


@frozen
class FlannelLease:
    """The subnet that flannel has leased to one host.

    - ``whole``: flannel's address range for all hosts.
    - ``subnet``: this host's part of that range.
    - ``mtu``: the MTU of containers.
    """

    whole: IPv4Network
    subnet: IPv4Network
    mtu: int

    def __str__(self) -> str:
        return f"{self.subnet} of {self.whole}"


@frozen
class FlannelFacts:
    """The state of flannel on one host.

    - ``there``: whether the host has flannel's subnet file, which stays when flanneld ends.
    - ``runs``: whether flanneld is running.
    - ``lease``: the lease in the subnet file; None if the file is missing or damaged.
    - ``port``: the UDP port of flannel's VXLAN device; 0 without such a device.
    - ``gbp``: whether that device uses VXLAN group policy (GBP), so that no other device can share its port.
    """

    there: bool = False
    runs: bool = False
    lease: FlannelLease | None = None
    port: int = 0
    gbp: bool = False


def parse_lease(text: str) -> FlannelLease | None:
    """Parse flannel's subnet.env; None if it is incomplete or invalid. Scripts source the file, so the last
    line with a key counts."""
    values = dict(re.findall(r"^FLANNEL_(\w+)=(\S*)$", text, re.M))
    try:
        flannel_range, subnet = IPv4Network(values["NETWORK"]), IPv4Interface(values["SUBNET"]).network
        mtu = int(values["MTU"])
    except (KeyError, ValueError):
        return None
    is_unicast = flannel_range.prefixlen >= 8 and not (
        flannel_range.is_loopback or flannel_range.is_multicast
    )
    return (
        FlannelLease(flannel_range, subnet, mtu)
        if is_unicast and subnet.subnet_of(flannel_range) and 576 <= mtu < 65536
        else None
    )


@define_question(
    query_file('test -f "$1" && head -c 4096 "$1"', SUBNET_FILE), query_file(_STATE_SCRIPT, SUBNET_FILE)
)
def question(file: CommandResult, state: CommandResult) -> FlannelFacts:
    """Read a host's flannel lease, whether flanneld runs, and the settings of its VXLAN device."""
    words, port = state.stdout.split(), re.search(r" dstport ([0-9]{1,5}) ", state.stdout)
    lease = parse_lease(file.stdout)
    return FlannelFacts("there" in words, "runs" in words, lease, int(port[1]) if port else 0, "gbp" in words)
