"""Writes the nftables tables that enforce a policy on one host. Pure.

The *judge* (family inet) checks each packet by the ends of its connection, so a right that is gone ends a
connection at once, and the cost does not grow with the rules: containers that the same rules select share a
chain, which a map finds. Both hosts of a connection check both ends. One of them may know too little, because
its agent is dead, but then nothing new has come up behind its own gate.

The *gate* (family bridge) ties each address to the port that its container had when the agent saw it. So a
new container is closed, whoever had its address before.
"""

from __future__ import annotations

import re
from ipaddress import collapse_addresses, ip_address, ip_network
from typing import TYPE_CHECKING, Any

from .packets import PROBE_PORT
from .policy import ANYBODY, CONTAINERS, EGRESS, HOSTS, ICMP, INGRESS, LAST_PORT, RANGES, Allow, Policy, Ports
from .routed_config import BRIDGE, POLICY_TABLE
from .routed_guard import chain

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from .routed_names import Container

UNKNOWN, JUDGED = 1 << 26, 1 << 25
"""Bits of the packet mark: the gate does not know its sender, and the judge has allowed it. Both: it passes
the gate to any port."""
PORT_NAME = re.compile(r"[\w.-]{1,15}", re.ASCII)
DROPPED_SECONDS, MOST_DROPPED = 3600, 4096
"""The sets ``dropped_ip`` and ``dropped_ip6`` remember client, server, protocol and port of what was dropped
for so long, and ``other_ip`` and ``other_ip6`` what has no ports."""
ON_BRIDGE, TO_BRIDGE = f'iifname "{BRIDGE}"', f'oifname "{BRIDGE}"'
FIRST_CLIENT_PORT = 32768
NEIGHBOURS = "nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld-listener-report"


def _set(items: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, items))} }}"


def _mark(bits: int) -> str:
    return f"meta mark set meta mark | {bits:#x}"


def _port_tests(allows: Sequence[Allow], ip: str) -> Iterator[str]:
    if not all(allow.ports for allow in allows):
        yield ""
        return
    merged: dict[str, list[Ports]] = {}
    for span in sorted({span for allow in allows for span in allow.ports}):
        spans = merged.setdefault(span.protocol, [])
        if spans and span.first <= spans[-1].last + 1:
            spans[-1] = spans[-1]._replace(last=max(span.last, spans[-1].last))
        else:
            spans.append(span)
    for protocol, spans in merged.items():
        if protocol == ICMP:
            yield f"meta l4proto {1 if ip == 'ip' else 58}"
        elif spans[0][1:] == (0, LAST_PORT):
            yield f"meta l4proto {protocol}"
        else:
            # nft before 1.0.9 lists a set of these ports in a form that it can't load again.
            for _, first, last in spans:
                ports = f"{first}-{last}" if first != last else first
                yield f"meta l4proto {protocol} ct reply proto-src {ports}"


class _Family:
    """The rules for IPv4 or for IPv6."""

    def __init__(self, policy: Policy, at: int, containers: Mapping[int, Sequence[Container]]) -> None:
        config = policy.config
        self.ip, self._policy, self._at, self._containers = ("ip", "ip6")[at], policy, at, containers
        self.whole, self.own = config.ranges[at], config.slices(config.number)[at]
        self._gateway = config.gateways(config.number)[at]
        self.to_slice = f"{self.ip} daddr {self.own}"
        self._client, self._server = f"ct original {self.ip} saddr", f"ct reply {self.ip} saddr"
        by_address = {
            n: {a: c for c in its for a in self._of_family(c.addresses)} for n, its in containers.items()
        }
        self._local = by_address.get(config.number, {})
        self.bound = {a: c.port for a, c in self._local.items() if PORT_NAME.fullmatch(c.port)}
        self._alike: dict[frozenset[str], list[str]] = {}
        for address, one in (item for of_host in by_address.values() for item in of_host.items()):
            self._alike.setdefault(policy.terms.intersection(one.terms), []).append(address)
        self._selected: dict[tuple[str, ...], list[str]] = {}
        self.chains: list[str] = []

    def _of_family(self, addresses: Iterable[str]) -> list[str]:
        return [address for address in addresses if (":" in address) == bool(self._at)]

    def boundary(self) -> Iterator[str]:
        """Forged senders would have rights. Broadcasts and link-local addresses would reach anybody."""
        yield f"{ON_BRIDGE} {self.ip} saddr != {self.own} drop"
        yield f"{TO_BRIDGE} {self.ip} daddr != {self.own} drop"

    def exemptions(self, resolvers: Collection[str]) -> Iterator[str]:
        """What any container may do, so that it need not wait for the agent."""
        local, whole = f"{self._client} {self.own}", ip_network(self.whole)
        outside = [one for one in self._of_family(resolvers) if ip_address(one) not in whole]
        for protocol in ("udp", "tcp"):
            port = f"meta l4proto {protocol} ct reply proto-src"
            yield f"{port} 53 {local} {self._server} {_set(outside)} goto exempt" if outside else ""
        if all(rule.direction == INGRESS for rule in self._policy.rules):
            yield f"{self._server} != {self.whole} {local} goto exempt"

    def shortcut(self) -> str:
        """Most packets are of established connections to containers, and no exemption is about those."""
        server = f"{self._server} {self.whole} {self._server} != {self._gateway}"
        return f"ct state established {server} goto ends_{self.ip}"

    def verdicts(self) -> Iterator[str]:
        config = self._policy.config
        unheard: list[Any] = [
            config.slices(peer.number)[self._at]
            for peer in config.peers
            if peer.number not in self._containers
        ]
        if unheard:
            # That host may still give this address the rights of its last owner.
            sender = f"{self._client} {self.own} {self._client} != {self._gateway}"
            yield f"ct state new {sender} {self._server} {_set(collapse_addresses(unheard))} drop"
        jumps = {self._client: self._jumps(EGRESS), self._server: self._jumps(INGRESS)}
        if servers := jumps[self._server]:
            # Of a connection that is older than its tracking, whoever sends first counts as the client.
            ports = f"tcp sport < {FIRST_CLIENT_PORT} tcp dport >= {FIRST_CLIENT_PORT}"
            yield f"ct state new tcp flags & syn == 0 {ports} {self.ip} saddr {_set(servers)} drop"
        maps = (
            f"{end} vmap {_set(f'{address} : jump {name}' for address, name in its.items())}"
            for end, its in jumps.items()
            if its
        )
        ends = [
            *self.boundary(),
            f"meta mark & {UNKNOWN:#x} != 0 drop",
            *maps,
            f"{self.to_slice} {_mark(JUDGED)}",
        ]
        self.chains.append(chain(f"ends_{self.ip}", ends))
        yield f"meta nfproto ipv{6 if self._at else 4} goto ends_{self.ip}"

    def _jumps(self, direction: str) -> dict[str, str]:
        """Make the chains of the selected containers, and return the name of each one's."""
        names: dict[tuple[int, ...], str] = {}
        jumps: dict[str, str] = {}
        for terms, addresses in self._alike.items():
            if numbers := self._policy.selecting(direction, terms):
                if numbers not in names:
                    names[numbers] = name = f"{direction}_{self.ip}_{len(names)}"
                    allowed = self._allowed(direction, self._policy.allowing(direction, terms) or ())
                    self.chains.append(chain(name, [*allowed, "goto denied"]))
                jumps.update(dict.fromkeys(addresses, names[numbers]))
        return jumps

    def _allowed(self, direction: str, allows: Iterable[Allow]) -> Iterator[str]:
        """Containers come first: theirs are the fast connections."""
        by_peer: dict[str, list[Allow]] = {}
        for allow in sorted(allows, key=lambda allow: allow.kind == RANGES):
            if (test := self._peer_test(direction, allow)) is not None:
                by_peer.setdefault(test, []).append(allow)
        for peer, its in by_peer.items():
            yield from (f"{peer} {ports} return" for ports in _port_tests(its, self.ip))

    def _peer_test(self, direction: str, allow: Allow) -> str | None:
        """None if there is no such peer now."""
        end = self._client if direction == INGRESS else self._server
        members: Sequence[object]
        if allow.kind == ANYBODY:
            return ""
        if allow.kind == CONTAINERS:
            if allow.values not in self._selected:
                matching = (its for terms, its in self._alike.items() if terms.issuperset(allow.values))
                self._selected[allow.values] = [address for its in matching for address in its]
            members = self._selected[allow.values]
        elif allow.kind == HOSTS:
            members = sorted({*self._of_family(self._policy.host_addresses(direction, allow.values))})
        else:
            ranges: list[Any] = [ip_network(one) for one in self._of_family(allow.values)]
            members, end = list(collapse_addresses(ranges)), f"{end} != {self.whole} {end}"
        return f"{end} {_set(members)}" if members else None

    def from_host(self) -> Iterator[str]:
        """By address: after a published port's NAT, this hook still sees the former interface."""
        to_container = f"{self.to_slice} {self.ip} daddr != {self._gateway}"
        unknown = f"{self.ip} daddr != {_set(self.bound)}" * bool(self.bound)
        # A SYN that was only dropped would be repeated, and docker-proxy would bring a stranger's data.
        yield f"{to_container} {unknown} tcp flags == syn reject with tcp reset"
        yield f"{to_container} goto judge"

    def proxies(self) -> Iterator[str]:
        """docker-proxy would make any client look like this host."""
        for one in self._local.values():
            allows = self._policy.allowing(INGRESS, self._policy.terms.intersection(one.terms))
            for protocol, address, port, inner in one.published if allows is not None else ():
                is_public = any(a.kind == ANYBODY and a.has_port(protocol, inner) for a in allows or ())
                if not is_public and (self._of_family([address]) if address else not self._at):
                    at = f"{self.ip} daddr {address} " if address else ""
                    yield f'iifname != "lo" {at}{protocol} dport {port} ct direction original drop'

    def gate(self, end: str, interface: str, condition: str = "") -> str:
        pairs = _set(f'"{port}" . {address}' for address, port in self.bound.items())
        return f"{condition} {interface} . {self.ip} {end} {pairs} accept" if self.bound else ""


def _denied() -> tuple[list[str], str]:
    """The sets that record drops, and the chain that fills them."""
    sets, rules = [], ["ct direction reply drop"]
    # The probes of `check` are no news.
    rules.append("tcp window 8192 tcp option maxseg size 1200 drop")
    rules += [
        f"udp sport {PROBE_PORT} udp length 8 drop",
        f"icmp type echo-request icmp id {PROBE_PORT} drop",
    ]
    limits = f"flags dynamic,timeout; timeout {DROPPED_SECONDS}s; size {MOST_DROPPED};"
    for ip, family in (("ip", "ipv4"), ("ip6", "ipv6")):
        types, key = f"{family}_addr . {family}_addr . inet_proto", f"{ip} saddr . {ip} daddr . meta l4proto"
        sets += [f"dropped_{ip} {{ type {types} . inet_service; {limits} }}"]
        sets += [f"other_{ip} {{ type {types}; {limits} }}"]
        rules += [
            f"meta l4proto {p} update @dropped_{ip} {{ {key} . {p} dport }} drop" for p in ("tcp", "udp")
        ]
        rules += [f"update @other_{ip} {{ {key} }}"]
    return sets, chain("denied", [*rules, "drop"])


def tables(
    policy: Policy, containers: Mapping[int, Sequence[Container]], resolvers: Collection[str] = ()
) -> str:
    """One transaction. ``containers`` are by slice, of this host and of those that it hears."""
    families = [_Family(policy, at, containers) for at in range(len(policy.config.ranges))]
    judge = [
        *(family.shortcut() for family in families),
        f"icmpv6 type {{ {NEIGHBOURS} }} goto exempt",
        "meta nfproto ipv6 drop" * (len(families) == 1),
        *(rule for family in families for rule in family.boundary()),
        "ct state related meta l4proto { 1, 58 } goto exempt",
        "ct state invalid,untracked drop",
        *(rule for family in families for rule in family.exemptions(resolvers)),
        *(rule for family in families for rule in family.verdicts()),
    ]
    proxies = dict.fromkeys(rule for family in families for rule in family.proxies())
    sets, denied = _denied()
    inet = [
        denied,
        chain("exempt", [*(f"{family.to_slice} {_mark(JUDGED | UNKNOWN)}" for family in families), "accept"]),
        *(one for family in families for one in family.chains),
        chain("judge", judge),
        chain(
            "passing",
            [f"{it} goto judge" for it in (ON_BRIDGE, TO_BRIDGE)],
            "filter hook forward priority -5",
        ),
        chain("to_host", [*proxies, f"{ON_BRIDGE} goto judge"], "filter hook input priority -5"),
        chain(
            "from_host",
            [*(rule for family in families for rule in family.from_host()), f"{TO_BRIDGE} goto judge"],
            "filter hook output priority -5",
        ),
    ]
    return _refilling("inet", inet, sets) + _refilling("bridge", _gate(families))


def _gate(families: Sequence[_Family]) -> list[str]:
    """It sees all bridges of the host, and knows ours by the addresses."""
    both, ports = JUDGED | UNKNOWN, _set(f'"{port}"' for port in families[0].bound.values())
    entering = [family.gate("saddr", "iifname") for family in families]
    entering += [f"{family.ip} saddr {family.own} {_mark(UNKNOWN)}" for family in families]
    leaving = [family.gate("daddr", "oifname", f"meta mark & {JUDGED:#x} != 0") for family in families]
    leaving += [f"meta mark & {both:#x} == {both:#x} accept", *(f"{one.to_slice} drop" for one in families)]
    if families[0].bound:
        # The judge does not see what is inside a VLAN tag, and a container's kernel takes VLAN 0 for none.
        for rules, interface in ((entering, "iifname"), (leaving, "oifname")):
            rules.append(f"{interface} {ports} ether type != {{ ip, ip6, arp }} drop")
    return [
        chain("entering", entering, "filter hook prerouting priority -200"),
        chain("leaving", leaving, "filter hook postrouting priority 0"),
    ]


def _refilling(family: str, chains: list[str], sets: Iterable[str] = ()) -> str:
    """The table itself stays, with its record of what was dropped. nft 0.9.8 crashes if the block of a table
    that it flushes has a set."""
    table = f"table {family} {POLICY_TABLE}"
    added = (f"add set {family} {POLICY_TABLE} {one}" for one in sets)
    return "\n".join((f"add {table}", *added, f"flush {table}", f"{table} {{", *chains, "}\n"))
