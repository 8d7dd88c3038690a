"""What IPVS or nftables does with a virtual address. Each host has a balancer for each overlay it uses."""

from __future__ import annotations

import re
from collections.abc import Iterable
from ipaddress import IPv4Address

from overweave.agent.model.docker_insides import BALANCER_MAP, BALANCER_NAMESPACE, BALANCER_TABLE
from overweave.core.command import query, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import Question, make_success_question
from overweave.remote.facts.fleet import FleetFacts

IPVS, NFTABLES = "IPVS", "nftables"
HAS_IPVS = make_success_question(query_script("[ -e /proc/net/ip_vs ] || modprobe -n -q ip_vs"))
"""Tests whether IPVS is loaded or can be. The engine loads the module when it creates the first virtual
address."""
MISSING_IPVS_HINT = (
    "run `modprobe ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host "
    "work without it"
)


@frozen
class Balancer:
    """The load balancing of one virtual address on a host.

    - ``mark``: the mark that a firewall rule gives to packets for the address, so that IPVS takes them; 0
      without such a rule.
    - ``targets``: the destinations among which the connections are spread.
    - ``forwards``: whether IP forwarding is on in the load balancer's namespace.
    - ``tool``: `IPVS` or `NFTABLES`.
    """

    mark: int
    targets: frozenset[str]
    forwards: bool
    tool: str = IPVS

    @property
    def knows_address(self) -> bool:
        """Whether it takes the packets for the virtual address."""
        return bool(self.mark if self.tool == IPVS else self.targets)


def select_hosts_needing_ipvs(facts: FleetFacts, hosts: Iterable[str]) -> list[str]:
    """Return those of the hosts whose engines balance with IPVS."""
    return [
        name for name in hosts if not (name in facts.engines and facts.engines[name].balances_with_nftables)
    ]


def question(network_id: str, address: str) -> Question[Balancer]:
    """Build the queries that read how an overlay's load balancer handles a virtual address."""
    nsenter = ("nsenter", f"--net={BALANCER_NAMESPACE.format(network_id)}")
    return Question(
        (
            query(*nsenter, "iptables-save", "-t", "mangle"),
            query(*nsenter, "cat", "/proc/net/ip_vs"),
            query(*nsenter, "cat", "/proc/sys/net/ipv4/ip_forward"),
            query(*nsenter, "nft", "list", "map", "ip", BALANCER_TABLE, BALANCER_MAP),
        ),
        lambda results: parse_balancer(address, *(result.stdout for result in results)),
    )


def parse_balancer(
    address: str, mangle_rules: str, ipvs_table: str, forwarding: str, nft_map: str
) -> Balancer:
    """Parse a virtual address's active targets from ``nft_map`` or, if the engine has made none, from the
    mangle table and /proc/net/ip_vs. ``forwarding`` is the value of ip_forward."""
    forwards = forwarding.strip() != "0"
    if nft_map:
        # An element gives a target its share of the random numbers.
        elements = re.findall(r"([0-9.]{7,15}) \. [0-9-]{1,11} [a-z0-9 ]{0,80}: ([0-9.]{7,15})", nft_map)
        return Balancer(0, frozenset(to for own, to in elements if own == address), forwards, NFTABLES)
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
    return Balancer(mark, frozenset(targets), forwards)
