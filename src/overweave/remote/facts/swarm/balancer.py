"""What the kernel's IPVS does with a virtual address. Each host has a balancer for each overlay it uses."""

from __future__ import annotations

import re
from ipaddress import IPv4Address

from overweave.core.command import query, query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.namespaces import FOLDER
from overweave.remote.facts.question import Question, success_of

HAS_IPVS = success_of(query_script("[ -e /proc/net/ip_vs ] || modprobe -n -q ip_vs"))
"""The engine loads the module when it makes the first virtual address."""
GET_IPVS = (
    "run `modprobe ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host "
    "work without it"
)


@frozen
class Balancer:
    """A rule gives packets for the address a ``mark``, 0 without a rule. IPVS sends those to ``targets`` in
    turn. ``forwards``: the namespace passes packets on."""

    mark: int
    targets: frozenset[str]
    forwards: bool


def path_of(network_id: str) -> str:
    """The balancer's network namespace, since Docker 18.09."""
    return f"{FOLDER}/lb_{network_id[:9]}"


def question(network_id: str, address: str) -> Question[Balancer]:
    inside = ("nsenter", f"--net={path_of(network_id)}")
    return Question(
        (
            query(*inside, "iptables-save", "-t", "mangle"),
            query(*inside, "cat", "/proc/net/ip_vs"),
            query(*inside, "cat", "/proc/sys/net/ipv4/ip_forward"),
        ),
        lambda results: parse_balancer(address, *(result.stdout for result in results)),
    )


def parse_balancer(address: str, rules: str, table: str, forwarding: str) -> Balancer:
    marks = re.findall(r" -d ([0-9.]{7,15})/32 -j MARK --set-xmark 0x([0-9a-f]{1,8})", rules)
    mark = int(dict(marks).get(address, "0"), 16)
    targets, ours = set(), False
    for line in table.splitlines():
        if not line.startswith(" "):
            ours = line.split()[:2] == ["FWM", f"{mark:08X}"]
        # A task that is ending has the weight 0, and gets no new connections.
        elif ours and (server := re.match(r"  -> ([0-9A-F]{8}):[0-9A-F]{4} {1,9}\w{1,9} {1,9}[1-9]", line)):
            targets.add(str(IPv4Address(int(server[1], 16))))
    return Balancer(mark, frozenset(targets), forwarding.strip() != "0")
