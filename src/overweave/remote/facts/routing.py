"""Where a host's kernel sends packets, from route lookups, so that rules and all routing tables count.

A host whose routes are as expected answers with one line for each flow, however many peers it has. Only a
host with an unexpected answer is asked for more.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field
from enum import Enum, auto
from ipaddress import IPv4Address, IPv4Network
from itertools import pairwise, repeat
from typing import Any

from overweave.core.command import Result, query_script
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.protocols import Reader

from .interfaces import Route
from .parsing import NONSENSE, ipv4, objects, text
from .question import Answers, Question, ask_all, asks

MAIN = "main"
NO_ROUTE = "no route"
FAILURES = {
    "Network is unreachable": NO_ROUTE,
    "No route to host": "unreachable",
    "Host is unreachable": "unreachable",
    "Permission denied": "prohibit",
    "Invalid argument": "blackhole",
}
"""The type of route that each error of a lookup stands for."""
PROTOCOLS = {"tcp": 6, "udp": 17}
"""By number, because a small system has no /etc/protocols."""

# Protocol and port are given only where a rule can match them: iproute2 before 4.18 does not know them.
# Without their destination, the answers for neighbouring addresses are equal, and uniq counts them.
_LOOKUPS = """\
export LC_ALL=C
family=$1 words=$2 port=$3
shift 3
[ ! "$port" ] || case $(ip "$family" rule show) in *" ipproto "* | *" dport "*) words="$words $port" ;; esac
printf "route get %s $words\\n" "$@" | ip "$family" -json -force -batch - |
  sed 's/"dst":"[0-9a-f.:]*",//' | uniq -c
"""
# Tunnels have no Ethernet header, except those that are tap devices.
_TUNNELS = """\
cd /sys/class/net || exit 0
grep -LxE '1|32|772' -- */type
for flags in */tun_flags; do [ ! -e "$flags" ] || echo "$flags"; done
"""
# Not JSON, so that grep can leave out routes to single addresses: a VPN has one for each peer.
_POLICY_ROUTES = "ip -4 -oneline route show table all | grep -E -m 1000 '^[0-9.]+/.* table '"
_SNAT = "{ iptables-save; ip6tables-save; nft list ruleset; } 2> /dev/null | grep -iw snat | head -n 1000"


class Traffic(Enum):
    VXLAN = auto()
    CONTROL = auto()
    """The gossip, and the connections to managers."""
    WIREGUARD = auto()
    """The encrypted packets of the tunnel."""
    BRIDGE = auto()
    """Packets for the containers on one of the host's own bridges."""


@frozen
class Flow:
    """Packets to ``addresses``, all of one family, that should leave by ``interface`` from the address
    ``source``. ``port`` is as in ``udp/4789``, "" for any."""

    traffic: Traffic
    addresses: tuple[str, ...]
    interface: str
    source: str
    port: str = ""

    @property
    def family(self) -> str:
        """The option of ``ip``."""
        return "-6" if ":" in self.source else "-4"

    @property
    def port_selector(self) -> str:
        protocol, _, number = self.port.partition("/")
        return f"ipproto {PROTOCOLS[protocol]} dport {number}" if self.port else ""

    @property
    def source_selector(self) -> str:
        """The engine answers from the address that it was called at. For all else the route chooses one."""
        return f"from {self.source}" if self.traffic is Traffic.CONTROL else ""


@frozen
class Lookup:
    """The answer to a route lookup. ``failure`` is a value of `FAILURES` or the kernel's words, "" if there
    is a route. ``prefix`` is the destination of the route that matched, "" for a single address."""

    interface: str = ""
    source: str = ""
    gateway: str = ""
    table: str = MAIN
    prefix: str = ""
    failure: str = ""


@frozen
class Detour:
    """Addresses of a flow for which the kernel has chosen ``taken``, which is another interface or source
    than expected. ``prefix`` is the destination of that route. ``direct`` is the route that the expected
    interface has to them, None without one."""

    flow: Flow
    addresses: tuple[str, ...]
    taken: Lookup
    prefix: str = ""
    direct: Lookup | None = None


@frozen
class Routing:
    """What is unexpected in a host's routing. ``tunnels`` are the interfaces of VPNs and other tunnels.

    Only with ``detours``: ``priorities`` has the priority of the first rule that leads to a table, by family
    and table, and ``snat`` the addresses that the host's SNAT rules name.
    """

    detours: tuple[Detour, ...] = ()
    priorities: Mapping[tuple[str, str], int] = field(default_factory=dict)
    tunnels: frozenset[str] = frozenset()
    snat: frozenset[str] = frozenset()


def lookups(
    flow: Flow, addresses: Sequence[str], words: str = ""
) -> Question[list[tuple[Lookup, Sequence[str]]]]:
    """Look up ``addresses`` with one process. ``words`` are more arguments of ``ip route get``."""
    asked = query_script(
        _LOOKUPS, flow.family, f"{flow.source_selector} {words}", flow.port_selector, *addresses
    )
    return Question((asked,), lambda results: parse_lookups(results[0], addresses))


def parse_lookups(result: Result, addresses: Sequence[str]) -> list[tuple[Lookup, Sequence[str]]]:
    """Each answer with its addresses. Empty if the answers can't be read, as those of iproute2 before 5.0,
    which are not JSON."""
    errors = re.findall(r"^RTNETLINK answers: (.*)\nCommand failed -:(\d{1,9})$", result.stderr, re.M)
    failed = {int(line) - 1: FAILURES.get(why) or one_line(why, 100) for why, line in errors}
    routed = [address for at, address in enumerate(addresses) if at not in failed] if failed else addresses
    answers: list[tuple[Lookup, Sequence[str]]] = []
    done = 0
    try:
        for line in result.stdout.splitlines():
            count, answer = line.split(maxsplit=1)
            answers.append((parse_lookup(answer), routed[done : (done := done + int(count))]))
        answers += [(Lookup(failure=why), (addresses[at],)) for at, why in failed.items()]
    except NONSENSE:
        return []
    return answers if done == len(routed) else []


def parse_lookup(answer: str) -> Lookup:
    """An answer of ``ip -json route get``. Raises one of `NONSENSE`."""
    (raw,) = json.loads(answer)
    # If there are several next hops, the first one stands for all.
    hop = raw if "dev" in raw else raw["nexthops"][0]
    return Lookup(
        interface=text(hop["dev"]),
        source=text(raw.get("prefsrc", "")),
        gateway=text(hop.get("gateway") or hop.get("via", {}).get("host", "")),
        table=text(str(raw.get("table", MAIN))),
        prefix=text(raw.get("dst", "")),
    )


class RouteLookups:
    """The lookups of some flows. Their ``questions`` can share a round trip with others."""

    def __init__(self, flows: Sequence[Flow]) -> None:
        self._asked = [(flow, lookups(flow, flow.addresses)) for flow in flows if flow.addresses]
        self.questions: list[Question[Any]] = [_tunnels, *(question for _, question in self._asked)]

    def routing(self, reader: Reader, answers: Answers) -> Routing:
        """Needs one more round trip if an answer is unexpected. Raises `ConnectionProblem`."""
        suspects = []
        for flow, question in self._asked:
            taken = {
                address: lookup
                for lookup, addresses in answers[question]
                if not _is_expected(flow, lookup)
                for address in addresses
            }
            if taken:
                matched = lookups(flow, list(taken), "fibmatch")
                direct = lookups(flow, list(taken), f"fibmatch oif {flow.interface}")
                suspects.append((flow, taken, matched, direct))
        if not suspects:
            return Routing(tunnels=answers[_tunnels])
        more = ask_all(reader, _priorities, _snat, *(q for _, _, *questions in suspects for q in questions))
        detours = (
            detour
            for flow, taken, matched, direct in suspects
            for detour in _detours(flow, taken, _by_address(more[matched]), _by_address(more[direct]))
        )
        return Routing(tuple(detours), more[_priorities], answers[_tunnels], more[_snat])


def _is_expected(flow: Flow, lookup: Lookup) -> bool:
    # Only the peers' kernels mind the source, and only that of VXLAN.
    any_source = flow.traffic is not Traffic.VXLAN
    return lookup.interface == flow.interface and (any_source or lookup.source == flow.source)


def _by_address(answers: Sequence[tuple[Lookup, Sequence[str]]]) -> dict[str, Lookup]:
    """Without the lookups that failed."""
    routed = (zip(addresses, repeat(lookup)) for lookup, addresses in answers if not lookup.failure)
    return dict(pair for pairs in routed for pair in pairs)


def _detours(
    flow: Flow, taken: Mapping[str, Lookup], matched: Mapping[str, Lookup], direct: Mapping[str, Lookup]
) -> Iterator[Detour]:
    alike: dict[tuple[Lookup, str, Lookup | None], list[str]] = {}
    for address, lookup in taken.items():
        prefix = matched.get(address, lookup).prefix
        alike.setdefault((lookup, prefix, direct.get(address)), []).append(address)
    for key, addresses in alike.items():
        yield Detour(flow, tuple(addresses), *key)


@asks(*(query_script('ip "$1" -json rule show', family) for family in ("-4", "-6")))
def _priorities(*results: Result) -> dict[tuple[str, str], int]:
    priorities: dict[tuple[str, str], int] = {}
    for family, result in zip(("-4", "-6"), results, strict=True):
        try:
            for rule in objects(json.loads(result.stdout)):
                priorities.setdefault((family, text(str(rule.get("table")))), int(rule["priority"]))
        except (*NONSENSE, OverflowError):
            continue
    return priorities


@asks(query_script(_POLICY_ROUTES))
def policy_routes(result: Result) -> tuple[Route, ...]:
    """The routes to subnets in all other tables than the main one."""
    routes = []
    for line in result.stdout.splitlines():
        # If there are several next hops, the first one stands for all.
        words = line.split()
        after = dict(reversed(list(pairwise(words))))
        router = IPv4Address(after["via"]) if ipv4(after.get("via", "")) else None
        with suppress(*NONSENSE):
            routes.append(Route(IPv4Network(words[0]), text(after["dev"]), "via" in after, router))
    return tuple(routes)


@asks(query_script(_TUNNELS))
def _tunnels(result: Result) -> frozenset[str]:
    return frozenset(one_line(line.partition("/")[0]) for line in result.stdout.splitlines())


@asks(query_script(_SNAT))
def _snat(result: Result) -> frozenset[str]:
    return frozenset(re.findall(r"(?:--to-source|\bto) ([0-9a-f.:]+)", result.stdout))
