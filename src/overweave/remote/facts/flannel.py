"""What flanneld has given a host."""

from __future__ import annotations

import re
from ipaddress import IPv4Interface, IPv4Network

from overweave.core.command import Result, query_file
from overweave.core.frozen import frozen

from .question import asks

SUBNET_FILE = "/run/flannel/subnet.env"
_STATE = """\
echo there
! grep -qs '^flannel' /proc/[0-9]*/comm || echo runs
ip -d -o link show type vxlan | grep -m 1 '^[0-9]*: flannel[.][0-9]*:'
"""


@frozen
class Lease:
    """The host's ``subnet`` of flannel's ``whole`` range, and the ``mtu`` of containers."""

    whole: IPv4Network
    subnet: IPv4Network
    mtu: int

    def __str__(self) -> str:
        return f"{self.subnet} of {self.whole}"


@frozen
class FlannelFacts:
    """``there``: the host has the file, which stays when flanneld ends. ``lease`` is None if that is damaged.
    ``port`` is that of flannel's VXLAN device, 0 without one. With ``gbp``, no other device can share it."""

    there: bool = False
    runs: bool = False
    lease: Lease | None = None
    port: int = 0
    gbp: bool = False


def parse_lease(text: str) -> Lease | None:
    """Scripts source the file, so the last line with a key counts."""
    values = dict(re.findall(r"^FLANNEL_(\w+)=(\S*)$", text, re.M))
    try:
        whole, subnet = IPv4Network(values["NETWORK"]), IPv4Interface(values["SUBNET"]).network
        mtu = int(values["MTU"])
    except (KeyError, ValueError):
        return None
    is_unicast = whole.prefixlen >= 8 and not (whole.is_loopback or whole.is_multicast)
    return (
        Lease(whole, subnet, mtu) if is_unicast and subnet.subnet_of(whole) and 576 <= mtu < 65536 else None
    )


@asks(query_file('test -f "$1" && head -c 4096 "$1"', SUBNET_FILE), query_file(_STATE, SUBNET_FILE))
def question(file: Result, state: Result) -> FlannelFacts:
    words, port = state.stdout.split(), re.search(r" dstport ([0-9]{1,5}) ", state.stdout)
    lease = parse_lease(file.stdout)
    return FlannelFacts("there" in words, "runs" in words, lease, int(port[1]) if port else 0, "gbp" in words)
