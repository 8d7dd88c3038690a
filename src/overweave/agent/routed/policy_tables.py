"""Writes the nftables tables that enforce a policy on one host. Pure.

The *judge* (family inet) checks each packet by the ends of its connection, so a right that is gone ends a
connection at once, and the cost does not grow with the rules: containers that the same rules select share a
chain, which a map finds. Both hosts of a connection check both ends. One of them may know too little, because
its agent is dead, but then nothing new has come up behind its own gate.

The *gate* (family bridge) ties each address to the port that its container had when the agent saw it. So a
new container is closed, whoever had its address before. A segment's VXLAN device is a port, too: what
arrives there has passed the gate of another host.
"""

from __future__ import annotations

import re
from ipaddress import collapse_addresses, ip_address, ip_network
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.packets import PROBE_PORT
from overweave.agent.model.policy import (
    ANYBODY,
    CONTAINERS,
    EGRESS,
    HOSTS,
    ICMP,
    INGRESS,
    LAST_PORT,
    RANGES,
    Allow,
    Policy,
    Ports,
)
from overweave.agent.model.routed_config import BRIDGE, POLICY_TABLE

from .nft_text import format_any_of, format_interfaces, format_nft_chain

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from .names import RoutedContainer

UNKNOWN_MARK, JUDGED_MARK = 1 << 26, 1 << 25
"""Bits of the packet mark: the gate does not know its sender, and the judge has allowed it. Both: it passes
the gate to any port."""
PORT_NAME = re.compile(r"[\w.-]{1,15}", re.ASCII)
DROPPED_SECONDS, MAX_DROPPED = 3600, 4096
"""The sets ``dropped_ip`` and ``dropped_ip6`` remember client, server, protocol and port of what was dropped
for so long, and ``other_ip`` and ``other_ip6`` what has no ports."""
FIRST_CLIENT_PORT = 32768
NEIGHBOUR_ICMP_TYPES = "nd-neighbor-solicit, nd-neighbor-advert, mld-listener-query, mld-listener-report"


def _format_set(items: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, items))} }}"


def _format_set_mark(bits: int) -> str:
    """Return the nftables statement that adds these bits to the packet mark."""
    return f"meta mark set meta mark | {bits:#x}"


def _build_port_matches(allows: Sequence[Allow], ip: str) -> Iterator[str]:
    """Yield nftables matches for the allowed protocols and merged port ranges, or one empty match if all are
    allowed."""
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


class _FamilyRules:
    """A builder of a network policy's nftables rules for IPv4 or for IPv6.

    - ``at``: the address family, 0 for IPv4 and 1 for IPv6.
    - ``containers``: each host's containers, by the index of the host's container subnet.
    - ``whole``: the address ranges of all networks.
    - ``own``: the subnets of this host's bridges.
    - ``bound``: the bridge port of each local container, by the container's address.
    """

    def __init__(self, policy: Policy, at: int, containers: Mapping[int, Sequence[RoutedContainer]]) -> None:
        config = policy.config
        self.ip, self._policy, self._at, self._containers = ("ip", "ip6")[at], policy, at, containers
        self._ranges = self._filter_by_family(config.all_ranges)
        self._segments = [segment for segment in config.segments if segment.ranges[at:]]
        self._subnets = {BRIDGE: str(config.slices(config.number)[at])} if config.ranges[at:] else {}
        self._subnets.update((segment.bridge, segment.ranges[at]) for segment in self._segments)
        self.whole, self.own = format_any_of(self._ranges), format_any_of(self._subnets.values())
        self._gateway = format_any_of(self._filter_by_family(config.list_all_gateways(config.number)))
        self.to_slice = f"{self.ip} daddr {self.own}"
        self._client, self._server = f"ct original {self.ip} saddr", f"ct reply {self.ip} saddr"
        by_address = {
            n: {a: c for c in its for a in self._filter_by_family(c.addresses)}
            for n, its in containers.items()
        }
        self._local = by_address.get(config.number, {})
        self.bound = {a: c.port for a, c in self._local.items() if PORT_NAME.fullmatch(c.port)}
        self._alike: dict[frozenset[str], list[str]] = {}
        # A container that takes the static address of one on another host does not get its rights.
        known = dict(item for of_host in (*by_address.values(), self._local) for item in of_host.items())
        self._bridged = [
            address for address, one in known.items() if one.segment and address not in self._local
        ]
        for address, one in known.items():
            self._alike.setdefault(policy.terms.intersection(one.terms), []).append(address)
        self._selected: dict[tuple[str, ...], list[str]] = {}
        self.chains: list[str] = []

    def _filter_by_family(self, addresses: Iterable[str]) -> list[str]:
        return [address for address in addresses if (":" in address) == bool(self._at)]

    def build_boundary_rules(self) -> Iterator[str]:
        """Yield the rules that drop packets from the bridge whose source, or to the bridge whose destination,
        is outside this host's container subnet.

        Otherwise forged senders would gain rights, and broadcasts and link-local addresses would reach
        anybody.
        """
        yield from self._build_boundary_drops("iifname", "saddr")
        yield from self._build_boundary_drops("oifname", "daddr")

    def _build_boundary_drops(self, interface: str, end: str) -> Iterator[str]:
        """Yield the rules that drop a packet whose address at this ``end`` is not of its bridge's subnet."""
        for bridge in self._policy.config.bridges:
            subnet = self._subnets.get(bridge)
            stray = f"{self.ip} {end} != {subnet}" if subnet else "meta nfproto ipv6"
            yield f'{interface} "{bridge}" {stray} drop'

    def build_exemption_rules(self, resolvers: Collection[str]) -> Iterator[str]:
        """Yield the rules for what any container may do without waiting for the agent: query the host's name
        servers, and leave the network if no rule limits egress."""
        local_client, subnets = f"{self._client} {self.own}", list(map(ip_network, self._ranges))
        outside_resolvers = [
            resolver
            for resolver in self._filter_by_family(resolvers)
            if not any(ip_address(resolver) in subnet for subnet in subnets)
        ]
        if outside_resolvers:
            to_resolvers = f"{local_client} {self._server} {_format_set(outside_resolvers)}"
            yield f"meta l4proto udp ct reply proto-src 53 {to_resolvers} goto exempt"
            yield f"meta l4proto tcp ct reply proto-src 53 {to_resolvers} goto exempt"
        if all(rule.direction == INGRESS for rule in self._policy.rules):
            yield f"{self._server} != {self.whole} {local_client} goto exempt"

    def build_fast_path_rule(self) -> str:
        """Return the rule that sends established connections to containers straight to the policy check, past
        the exemptions for DNS, ICMP and egress. Most packets belong to such connections, and no exemption
        applies to them."""
        server = f"{self._server} {self.whole} {self._server} != {self._gateway}"
        return f"ct state established {server} goto ends_{self.ip}"

    def build_verdict_rules(self) -> Iterator[str]:
        """Yield the rules that check both ends of a connection against the policy, and add the chains that
        they jump to."""
        yield from self._build_unheard_drops()
        jumps = {
            self._client: self._add_container_chains(EGRESS),
            self._server: self._add_container_chains(INGRESS),
        }
        if servers := jumps[self._server]:
            # Of a connection that is older than its tracking, whoever sends first counts as the client.
            ports = f"tcp sport < {FIRST_CLIENT_PORT} tcp dport >= {FIRST_CLIENT_PORT}"
            yield f"ct state new tcp flags & syn == 0 {ports} {self.ip} saddr {_format_set(servers)} drop"
        self.chains.append(format_nft_chain(f"ends_{self.ip}", self._render_end_checks(jumps)))
        yield f"meta nfproto ipv{6 if self._at else 4} goto ends_{self.ip}"

    def _build_unheard_drops(self) -> Iterator[str]:
        """Yield the rules that keep containers from connecting to a host whose agent is not heard. That host
        may still give an address the rights of its last owner."""
        config = self._policy.config
        unheard = [peer.number for peer in config.peers if peer.number not in self._containers]
        opening = f"ct state new {self._client} {self.own} {self._client} != {self._gateway} {self._server}"
        if unheard and BRIDGE in self._subnets:
            slices: list[Any] = [config.slices(number)[self._at] for number in unheard]
            yield f"{opening} {_format_set(collapse_addresses(slices))} drop"
        if unheard and self._segments:
            # Any address of a segment may be on that host.
            subnets = format_any_of(segment.ranges[self._at] for segment in self._segments)
            gateways = self._filter_by_family(config.list_all_gateways(config.number))
            known = _format_set((*gateways, *self._local, *self._bridged))
            yield f"{opening} {subnets} {self._server} != {known} drop"

    def _render_end_checks(self, jumps: Mapping[str, Mapping[str, str]]) -> Iterator[str]:
        """Yield the rules that apply the client's egress and the server's ingress policy, and mark allowed
        packets.

        ``jumps`` has an entry for each side of the connection. The key is the nftables expression that
        reads that side's address, and the value maps container addresses to the chains that check them.
        """
        yield from self.build_boundary_rules()
        yield f"meta mark & {UNKNOWN_MARK:#x} != 0 drop"
        for end, chain_names in jumps.items():
            if chain_names:
                targets = _format_set(f"{address} : jump {name}" for address, name in chain_names.items())
                yield f"{end} vmap {targets}"
        yield f"{self.to_slice} {_format_set_mark(JUDGED_MARK)}"

    def _add_container_chains(self, direction: str) -> dict[str, str]:
        """Append to ``chains`` the nftables chains that check the ingress or egress of the containers that
        the policy restricts. Return the chain name for each container address."""
        names: dict[tuple[int, ...], str] = {}
        jumps: dict[str, str] = {}
        for terms, addresses in self._alike.items():
            if numbers := self._policy.selecting(direction, terms):
                if numbers not in names:
                    names[numbers] = name = f"{direction}_{self.ip}_{len(names)}"
                    allowed = self._build_allow_rules(
                        direction, self._policy.list_allowed_peers(direction, terms) or ()
                    )
                    self.chains.append(format_nft_chain(name, [*allowed, "goto denied"]))
                jumps.update(dict.fromkeys(addresses, names[numbers]))
        return jumps

    def _build_allow_rules(self, direction: str, allows: Iterable[Allow]) -> Iterator[str]:
        """Yield an nftables rule for each allowed peer and port range. Rules for outside address ranges
        come last, so that the faster traffic between containers passes fewer rules."""
        by_peer: dict[str, list[Allow]] = {}
        for allow in sorted(allows, key=lambda allow: allow.kind == RANGES):
            if (test := self._build_peer_match(direction, allow)) is not None:
                by_peer.setdefault(test, []).append(allow)
        for peer, peer_allows in by_peer.items():
            yield from (f"{peer} {ports} return" for ports in _build_port_matches(peer_allows, self.ip))

    def _build_peer_match(self, direction: str, allow: Allow) -> str | None:
        """Return the nftables match for an allowed peer, or None if no such peer exists now."""
        end = self._client if direction == INGRESS else self._server
        members: Sequence[object]
        if allow.kind == ANYBODY:
            return ""
        if allow.kind == CONTAINERS:
            if allow.values not in self._selected:
                matching = (
                    addresses for terms, addresses in self._alike.items() if terms.issuperset(allow.values)
                )
                self._selected[allow.values] = [address for addresses in matching for address in addresses]
            members = self._selected[allow.values]
        elif allow.kind == HOSTS:
            members = sorted(
                {*self._filter_by_family(self._policy.list_host_addresses(direction, allow.values))}
            )
        else:
            ranges: list[Any] = [ip_network(cidr) for cidr in self._filter_by_family(allow.values)]
            members, end = list(collapse_addresses(ranges)), f"{end} != {self.whole} {end}"
        return f"{end} {_format_set(members)}" if members else None

    def build_host_output_rules(self) -> Iterator[str]:
        """Yield the rules for packets from the host to its containers.

        They match by address, because after a published port's NAT this hook still sees the former interface.
        """
        to_container = f"{self.to_slice} {self.ip} daddr != {self._gateway}"
        known = (*self.bound, *self._bridged)
        unknown = f"{self.ip} daddr != {_format_set(known)}" if known else ""
        # A SYN that was only dropped would be repeated, and docker-proxy would bring a stranger's data.
        yield f"{to_container} {unknown} tcp flags == syn reject with tcp reset"
        yield f"{to_container} goto judge"

    def build_proxy_block_rules(self) -> Iterator[str]:
        """Yield the rules that keep clients away from docker-proxy at restricted published ports. The proxy
        would make any client look like this host."""
        for container in self._local.values():
            allows = self._policy.list_allowed_peers(
                INGRESS, self._policy.terms.intersection(container.terms)
            )
            for protocol, address, port, container_port in container.published if allows is not None else ():
                is_public = any(
                    a.kind == ANYBODY and a.has_port(protocol, container_port) for a in allows or ()
                )
                if not is_public and (self._filter_by_family([address]) if address else not self._at):
                    address_match = f"{self.ip} daddr {address} " if address else ""
                    yield f'iifname != "lo" {address_match}{protocol} dport {port} ct direction original drop'

    def build_gate_rule(self, end: str, interface: str, condition: str = "") -> str:
        """Return the bridge rule that accepts packets whose bridge port and address belong to the same
        known container, or "" if no container is known.

        ``end`` and ``interface`` are "saddr" and "iifname" to check the sender, or "daddr" and "oifname"
        for the receiver. ``condition`` is an additional nftables match.
        """
        pairs = _format_set(f'"{port}" . {address}' for address, port in self.bound.items())
        return f"{condition} {interface} . {self.ip} {end} {pairs} accept" if self.bound else ""


def _build_drop_recording() -> tuple[list[str], str]:
    """Return the nftables sets that remember which connections the policy dropped, and the chain that fills
    them."""
    return list(_render_drop_sets()), format_nft_chain("denied", _render_denied())


def _render_drop_sets() -> Iterator[str]:
    """Yield the definitions of the nftables sets that remember recently dropped connections."""
    limits = f"flags dynamic,timeout; timeout {DROPPED_SECONDS}s; size {MAX_DROPPED};"
    for ip, address in (("ip", "ipv4_addr"), ("ip6", "ipv6_addr")):
        yield f"dropped_{ip} {{ type {address} . {address} . inet_proto . inet_service; {limits} }}"
        yield f"other_{ip} {{ type {address} . {address} . inet_proto; {limits} }}"


def _render_denied() -> Iterator[str]:
    """Yield the rules that record and drop a packet that the policy forbids."""
    yield "ct direction reply drop"
    # The probes of `check` are not worth recording.
    yield "tcp window 8192 tcp option maxseg size 1200 drop"
    yield f"udp sport {PROBE_PORT} udp length 8 drop"
    yield f"icmp type echo-request icmp id {PROBE_PORT} drop"
    for ip in ("ip", "ip6"):
        key = f"{ip} saddr . {ip} daddr . meta l4proto"
        yield f"meta l4proto tcp update @dropped_{ip} {{ {key} . tcp dport }} drop"
        yield f"meta l4proto udp update @dropped_{ip} {{ {key} . udp dport }} drop"
        yield f"update @other_{ip} {{ {key} }}"
    yield "drop"


def render_policy_tables(
    policy: Policy, containers: Mapping[int, Sequence[RoutedContainer]], resolvers: Collection[str] = ()
) -> str:
    """Return the nftables transaction that enforces the policy on this host.

    ``containers`` has the known containers by host number. ``resolvers`` are name servers that all may query.
    """
    config = policy.config
    indexes = sorted({int(":" in subnet) for subnet in config.all_ranges})
    families = [_FamilyRules(policy, index, containers) for index in indexes]
    bridges, devices = format_interfaces(config.bridges), [segment.device for segment in config.segments]
    # This comes first, because it fills each family's `chains`.
    judge = format_nft_chain("judge", _render_judge(families, resolvers))
    sets, denied = _build_drop_recording()
    inet = [
        denied,
        format_nft_chain("exempt", _render_exempt(families)),
        *(text for family in families for text in family.chains),
        judge,
        format_nft_chain("passing", _render_forward(bridges), "filter hook forward priority -5"),
        format_nft_chain("to_host", _render_input(families, bridges), "filter hook input priority -5"),
        format_nft_chain("from_host", _render_output(families, bridges), "filter hook output priority -5"),
    ]
    return _render_table_refill("inet", inet, sets) + _render_table_refill(
        "bridge", _build_gate_chains(families, devices)
    )


def _render_judge(families: Sequence[_FamilyRules], resolvers: Collection[str]) -> Iterator[str]:
    """Yield the rules of the main policy chain, which allows or drops each packet to or from a container."""
    for family in families:
        yield family.build_fast_path_rule()
    yield f"icmpv6 type {{ {NEIGHBOUR_ICMP_TYPES} }} goto exempt"
    if len(families) == 1:
        yield "meta nfproto ipv6 drop"
    for family in families:
        yield from family.build_boundary_rules()
    yield "ct state related meta l4proto { 1, 58 } goto exempt"
    yield "ct state invalid,untracked drop"
    for family in families:
        yield from family.build_exemption_rules(resolvers)
    for family in families:
        yield from family.build_verdict_rules()


def _render_exempt(families: Sequence[_FamilyRules]) -> Iterator[str]:
    """Yield the rules that accept a packet that is exempt from the policy, and mark it so that the bridge
    filter delivers it even to a container that the agent does not know yet."""
    for family in families:
        yield f"{family.to_slice} {_format_set_mark(JUDGED_MARK | UNKNOWN_MARK)}"
    yield "accept"


def _render_forward(bridges: str) -> Iterator[str]:
    """Yield the rules for packets that the host forwards."""
    yield f"iifname {bridges} goto judge"
    yield f"oifname {bridges} goto judge"


def _render_input(families: Sequence[_FamilyRules], bridges: str) -> Iterator[str]:
    """Yield the rules for packets to the host itself, each rule once."""
    yield from dict.fromkeys(rule for family in families for rule in family.build_proxy_block_rules())
    yield f"iifname {bridges} goto judge"


def _render_output(families: Sequence[_FamilyRules], bridges: str) -> Iterator[str]:
    """Yield the rules for packets that the host itself sends."""
    for family in families:
        yield from family.build_host_output_rules()
    yield f"oifname {bridges} goto judge"


def _build_gate_chains(families: Sequence[_FamilyRules], devices: Sequence[str]) -> list[str]:
    """Return the nftables bridge chains that block a container until the agent has tied its address to its
    bridge port. They see all bridges of the host, and recognise ours by the addresses. ``devices`` are the
    segments' VXLAN devices."""
    return [
        format_nft_chain(
            "entering", _render_gate_entry(families, devices), "filter hook prerouting priority -200"
        ),
        format_nft_chain(
            "leaving", _render_gate_exit(families, devices), "filter hook postrouting priority 0"
        ),
    ]


def _render_gate_entry(families: Sequence[_FamilyRules], devices: Sequence[str]) -> Iterator[str]:
    """Yield the rules that mark a frame whose source address is not bound to its bridge port."""
    if devices:
        yield from _render_non_ip_drop("iifname", devices)
        yield f"iifname {format_interfaces(devices)} accept"
    for family in families:
        yield family.build_gate_rule("saddr", "iifname")
    for family in families:
        yield f"{family.ip} saddr {family.own} {_format_set_mark(UNKNOWN_MARK)}"
    yield from _render_non_ip_drop("iifname", families[0].bound.values())


def _render_gate_exit(families: Sequence[_FamilyRules], devices: Sequence[str]) -> Iterator[str]:
    """Yield the bridge rules that deliver a frame only if it is exempt from the policy, or is allowed and
    leaves by the port of the container that owns its destination address."""
    exempt = JUDGED_MARK | UNKNOWN_MARK
    for family in families:
        yield family.build_gate_rule("daddr", "oifname", f"meta mark & {JUDGED_MARK:#x} != 0")
    if devices:
        yield f"meta mark & {JUDGED_MARK:#x} != 0 oifname {format_interfaces(devices)} accept"
    yield f"meta mark & {exempt:#x} == {exempt:#x} accept"
    for family in families:
        yield f"{family.to_slice} drop"
    yield from _render_non_ip_drop("oifname", families[0].bound.values())


def _render_non_ip_drop(interface: str, ports: Collection[str]) -> Iterator[str]:
    """Yield the rule that drops all frames except IP and ARP on these bridge ports. ``interface`` is
    "iifname" or "oifname".

    VLAN frames would bypass the policy: its IP rules don't see inside the tag, and a container's kernel
    treats VLAN 0 as untagged.
    """
    if ports:
        names = _format_set(f'"{port}"' for port in ports)
        yield f"{interface} {names} ether type != {{ ip, ip6, arp }} drop"


def _render_table_refill(family: str, chains: list[str], sets: Iterable[str] = ()) -> str:
    """Return the commands that flush a policy table and fill it with these chains.

    The table itself stays, with its record of drops. Sets are added separately, because nft 0.9.8 crashes if
    the block of a table that it flushes has a set.
    """
    table = f"table {family} {POLICY_TABLE}"
    added = (f"add set {family} {POLICY_TABLE} {definition}" for definition in sets)
    return "\n".join((f"add {table}", *added, f"flush {table}", f"{table} {{", *chains, "}\n"))
