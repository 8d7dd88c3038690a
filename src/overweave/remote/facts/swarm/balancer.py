"""What the kernel's IPVS does with a virtual address. Each host has a balancer for each overlay it uses."""

from __future__ import annotations

import re
from ipaddress import IPv4Address

from overweave.core.command import query, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import Question, make_success_question
from overweave.remote.facts.net.overlay_namespaces import DOCKER_NETNS_FOLDER

HAS_IPVS = make_success_question(query_script("[ -e /proc/net/ip_vs ] || modprobe -n -q ip_vs"))
"""Tests whether IPVS is loaded or can be. The engine loads the module when it creates the first virtual
address."""
MISSING_IPVS_HINT = (
    "run `modprobe ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host "
    "work without it"
)


@frozen
class Balancer:
    """The IPVS load balancing of one virtual address on a host.

    - ``mark``: the mark that a firewall rule gives to packets for the address; 0 without such a rule.
    - ``targets``: the destinations to which IPVS sends the marked packets in turn.
    - ``forwards``: whether IP forwarding is on in the load balancer's namespace.
    """

    mark: int
    targets: frozenset[str]
    forwards: bool


def get_balancer_netns_path(network_id: str) -> str:
    """Return the path of the network namespace of an overlay's load balancer (Docker 18.09 and later)."""
    return f"{DOCKER_NETNS_FOLDER}/lb_{network_id[:9]}"


def question(network_id: str, address: str) -> Question[Balancer]:
    """Build the queries that read how an overlay's load balancer handles a virtual address."""
    nsenter = ("nsenter", f"--net={get_balancer_netns_path(network_id)}")
    return Question(
        (
            query(*nsenter, "iptables-save", "-t", "mangle"),
            query(*nsenter, "cat", "/proc/net/ip_vs"),
            query(*nsenter, "cat", "/proc/sys/net/ipv4/ip_forward"),
        ),
        lambda results: parse_balancer(address, *(result.stdout for result in results)),
    )


def parse_balancer(address: str, mangle_rules: str, ipvs_table: str, forwarding: str) -> Balancer:
    """Parse a virtual address's firewall mark and active IPVS targets from the mangle table and
    /proc/net/ip_vs. ``forwarding`` is the value of ip_forward."""
    marks = re.findall(r" -d ([0-9.]{7,15})/32 -j MARK --set-xmark 0x([0-9a-f]{1,8})", mangle_rules)
    mark = int(dict(marks).get(address, "0"), 16)
    targets, has_our_mark = set(), False
    for line in ipvs_table.splitlines():
        if not line.startswith(" "):
            has_our_mark = line.split()[:2] == ["FWM", f"{mark:08X}"]
        # A task that is ending has the weight 0, and gets no new connections.
        elif has_our_mark and (
            server := re.match(r"  -> ([0-9A-F]{8}):[0-9A-F]{4} {1,9}\w{1,9} {1,9}[1-9]", line)
        ):
            targets.add(str(IPv4Address(int(server[1], 16))))
    return Balancer(mark, frozenset(targets), forwarding.strip() != "0")
