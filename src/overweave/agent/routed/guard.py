"""The packet filters of a routed fleet: only a network's containers, its hosts and the networks that BGP
admits reach that network's containers.

There are two layers, since `nft flush ruleset` removes the first. The second is IPsec policies that block,
which no firewall touches. They let in what comes from the same range, and what the first layer has marked.

Every packet passes several chains, and a lookup in a set costs as much as many comparisons. So each rule
begins with its cheapest match that most packets fail, and each chain with the rules for the most packets.
"""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.routed_bgp import BgpMatches, build_bgp_matches
from overweave.agent.model.routed_config import (
    BRIDGE,
    FLANNEL,
    GUARD_TABLE,
    MARK,
    VXLAN,
    RoutedConfig,
)
from overweave.agent.model.segments import VNI

from .nft_text import format_any_of, format_interfaces, format_nft_chain, render_replace_table

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping


ALLOW_PRIORITY, BLOCK_PRIORITY = VNI, VNI + 1
"""Priorities of the IPsec policies, by which they are found again."""
FROM_OUTSIDE = f'iifname != {{ "lo", "{BRIDGE}" }}'
TRACKED = "ct state established,related"
OWN_INTERFACES = '"ow-*"'
"""Matches all our bridges, without a lookup."""
SET_MARK = f"meta mark set meta mark | {MARK:#x}"
PUBLISHED_PORT_RULES = (
    f"FORWARD -i {BRIDGE} -m conntrack --ctstate DNAT --ctdir ORIGINAL -j ACCEPT",
    f"FORWARD -o {BRIDGE} -m conntrack --ctstate DNAT --ctdir REPLY -j ACCEPT",
)
"""These let the main network's containers reach the ports that other bridges of their host publish.

Up to Docker 28, such connections go through docker-proxy, but only from bridges that Docker masquerades, as
it does the segments. Those from other bridges get NAT, and then end in Docker's isolation of bridges.
"""


class LocalSubnet(NamedTuple):
    """The addresses of one family that a network has on this host's bridge."""

    bridge: str
    cidr: str
    internal: bool = False
    masqueraded: bool = True


def list_local_subnets(config: RoutedConfig) -> list[LocalSubnet]:
    """List the subnets of all networks' bridges on this host, those of the main network first."""
    options = {origin.number: dict(origin.options) for origin in config.ledger.origins}
    subnets = [LocalSubnet(BRIDGE, str(subnet)) for subnet in config.slices(config.number)]
    for segment in config.segments:
        for cidr in segment.ranges:
            is_masqueraded = not segment.internal and _wants_masquerade(options.get(segment.number, {}), cidr)
            subnets.append(LocalSubnet(segment.bridge, cidr, segment.internal, is_masqueraded))
    return subnets


def _wants_masquerade(options: Mapping[str, str], cidr: str) -> bool:
    """Return whether Docker masquerades a subnet of a bridge that has these options."""
    prefix, version = "com.docker.network", ip_network(cidr).version
    return (
        options.get(f"{prefix}.bridge.enable_ip_masquerade", "").lower() not in ("0", "f", "false")
        and options.get(f"{prefix}.bridge.gateway_mode_ipv{version}") != "routed"
        and f"{prefix}.host_ipv{version}" not in options
    )


def _group_by_family(addresses: Iterable[str]) -> dict[str, str]:
    """Return the right side of a match on these addresses or subnets, by nft's keyword for their family."""
    groups: dict[str, list[str]] = {}
    for address in addresses:
        groups.setdefault("ip6" if ":" in address else "ip", []).append(address)
    return {ip: format_any_of(group) for ip, group in groups.items()}


class _FamilyAddresses(NamedTuple):
    """The main network's addresses of IPv4 or of IPv6, for the rules about routing between hosts, which
    segments don't need. ``ip`` is nft's keyword for the family."""

    ip: str
    subnet: str
    local_slice: str
    gateway: str
    bgp: BgpMatches


def render_guard_table(config: RoutedConfig) -> str:
    """Return the nftables transaction for the table that isolates the fleet's networks and masquerades their
    egress."""
    guard = _FlannelGuard(config) if config.mode == FLANNEL else _Guard(config)
    chains = [
        *guard.render_source_chains(),
        *guard.render_frame_chains(),
        format_nft_chain("to_slice", guard.render_prerouting(), "filter hook prerouting priority -90"),
        format_nft_chain("passing", guard.render_forward(), "filter hook forward priority -10"),
        format_nft_chain("to_host", guard.render_input(), "filter hook input priority -10"),
        format_nft_chain("no_leak", guard.render_postrouting(), "filter hook postrouting priority 0"),
        format_nft_chain("to_outside", guard.render_source_nat(), "nat hook postrouting priority 99"),
        format_nft_chain("after_docker", guard.render_fallback_nat(), "nat hook postrouting priority 101"),
    ]
    return render_replace_table(GUARD_TABLE, chains)


class _Guard:
    """A generator of the nftables rules that isolate a routed network whose address range nothing else
    uses."""

    def __init__(self, config: RoutedConfig) -> None:
        self._config = config
        self._hosts = [member.address for member in config.members]
        self._underlay_ip = "ip6" if ":" in config.local_member.address else "ip"
        # Only our VNIs: preflight measures the port with another one, also from hosts that are yet to join.
        vnis = format_any_of((VNI, *(segment.vni for segment in config.segments)))
        self._own_vnis = f"@th,96,24 {vnis}"
        self._vxlan_frames = f"udp dport {config.port} {self._own_vnis}"
        self._has_vxlan = config.mode == VXLAN or bool(config.segments)
        self._subnets, self._bridges = list_local_subnets(config), format_interfaces(config.bridges)
        self._segment_subnets = [subnet for subnet in self._subnets if subnet.bridge != BRIDGE]
        self._segment_bridges = format_interfaces(segment.bridge for segment in config.segments)
        self._families: list[_FamilyAddresses] = []
        slices, gateways = config.slices(config.number), config.gateways(config.number)
        for ip, subnet, local_slice, gateway in zip(("ip", "ip6"), config.ranges, slices, gateways):
            bgp = build_bgp_matches(config.bgp, config.number, subnet, self._hosts)
            self._families.append(_FamilyAddresses(ip, subnet, str(local_slice), gateway, bgp))

    def render_prerouting(self) -> Iterator[str]:
        """Yield the rules that mark permitted packets to local containers: from allowed BGP networks, to
        published ports, and of established connections.

        The mark lets them pass the IPsec policies that otherwise block senders outside the network.
        """
        for ip, _, local_slice, _, bgp in self._families:
            if bgp.arriving:
                yield f"{bgp.arriving} {ip} daddr {local_slice} {SET_MARK}"
            yield f"{TRACKED} {ip} daddr {local_slice} {SET_MARK} accept"
        main = {family.ip: f"{family.ip} daddr != {family.subnet} " for family in self._families}
        for ip, subnets in _group_by_family(subnet.cidr for subnet in self._segment_subnets).items():
            yield f"{TRACKED} {main.get(ip, '')}{ip} daddr {subnets} {SET_MARK} accept"
        gateways = _group_by_family(self._config.list_all_gateways(self._config.number))
        for ip, subnets in _group_by_family(subnet.cidr for subnet in self._subnets).items():
            # On a new connection to the host itself, the mark means that it comes from another host.
            yield f"ct status dnat {ip} daddr {subnets} {ip} daddr != {gateways[ip]} {SET_MARK}"

    def render_source_chains(self) -> Iterator[str]:
        """Yield a chain for each bridge, which drops the packets that must not leave its network."""
        rules: dict[str, list[str]] = {}
        for bridge, cidr, is_internal, _ in self._subnets:
            if is_internal:
                rules[bridge] = ["drop"]
            else:
                rules.setdefault(bridge, []).append(f"{'ip6' if ':' in cidr else 'ip'} saddr != {cidr} drop")
        return (format_nft_chain(f"from_{bridge}", drops) for bridge, drops in rules.items())

    def render_forward(self) -> Iterator[str]:
        """Yield the rules for packets that the host forwards to or from containers. Docker keeps networks
        apart, too, but a firewall's reload can remove its rules."""
        yield from self._render_spoofing_drops()
        # The rules below accept these packets, too, but after two lookups.
        if self._config.device:
            yield f'iifname "{self._config.device}" {TRACKED} accept'
        for ip, _, local_slice, *_ in self._families:
            yield f'iifname "{BRIDGE}" {ip} saddr {local_slice} {TRACKED} accept'
        inside = ", ".join(f'"{bridge}" . "{bridge}"' for bridge in self._config.bridges)
        yield f"iifname . oifname {{ {inside} }} accept"
        jumps = ", ".join(f'"{bridge}" : jump from_{bridge}' for bridge in self._config.bridges)
        yield f"iifname vmap {{ {jumps} }}"
        yield f"{TRACKED} accept"
        yield "ct status dnat accept"
        if self._config.segments:
            yield f"oifname {self._segment_bridges} drop"
        yield from self._render_admission()

    def _render_spoofing_drops(self) -> Iterator[str]:
        """Yield the rules that stop a container from posing as its host."""
        for *_, bgp in self._families:
            if bgp.to_router:
                # A container could announce routes in the name of its host.
                yield f'iifname "{BRIDGE}" {bgp.to_router} drop'
        if self._has_vxlan:
            # A container's frames would leave with the address of its host.
            yield f"{self._vxlan_frames} drop"

    def _render_admission(self) -> Iterator[str]:
        """Yield the rules that say who may open a connection to a container."""
        for ip, subnet, local_slice, _, bgp in self._families:
            if bgp.arriving:
                yield f"{bgp.arriving} {ip} daddr {local_slice} accept"
            yield f'iifname {{ "{BRIDGE}", "{self._config.device}" }} {ip} saddr {subnet} accept'
            yield f"{ip} daddr {subnet} drop"

    def render_input(self) -> Iterator[str]:
        """Yield the rules that protect the host itself and its routes."""
        yield from self._render_host_drops()
        if self._has_vxlan:
            yield f"udp dport {self._config.port} jump frames"
        # Unlike the bridges' sysctls, this also holds for a network manager that reads these messages itself.
        yield f"icmpv6 type {{ nd-router-advert, nd-redirect }} iifname {self._bridges} drop"
        if self._config.segments:
            yield from self._render_segment_drops()

    def render_frame_chains(self) -> Iterator[str]:
        """Yield the chain that admits VXLAN packets only from the fleet's hosts, if the fleet uses VXLAN."""
        rules = [
            f"iifname {OWN_INTERFACES} iifname {self._bridges} {self._own_vnis} drop",
            f"{self._underlay_ip} saddr != {format_any_of(self._hosts)} {self._own_vnis} drop",
            f"@th,96,24 {VNI} accept",
        ]
        if segments := self._config.segments:
            # A frame keeps the mark of the VXLAN packet that brought it. Its addresses could be forged.
            rules.append(f"@th,96,24 {format_any_of(segment.vni for segment in segments)} {SET_MARK} accept")
        if self._has_vxlan:
            yield format_nft_chain("frames", rules)

    def _render_segment_drops(self) -> Iterator[str]:
        """Yield the rules that let only a segment's local containers open connections to the host."""
        yield f"ct state new meta mark & {MARK:#x} != 0 iifname {self._segment_bridges} drop"
        # firewalld trusts these sources.
        inside = format_interfaces(("lo", *self._config.bridges))
        for ip, subnets in _group_by_family(subnet.cidr for subnet in self._segment_subnets).items():
            yield f"ct state new {ip} saddr {subnets} iifname != {inside} drop"

    def _render_host_drops(self) -> Iterator[str]:
        """Yield the rules that shield the host from the other slices, and its gateway from outsiders."""
        for ip, subnet, _, gateway, _ in self._families:
            yield f"{ip} saddr {subnet} ct state new {FROM_OUTSIDE} drop"
            yield f"{ip} daddr {gateway} ct state new {FROM_OUTSIDE} drop"

    def render_postrouting(self) -> Iterator[str]:
        """Yield the rules that keep packets for containers from leaving by another interface."""
        if self._config.segments:
            # Their devices learn from whoever sends to them, also while this table is missing.
            to_stranger = f"{self._underlay_ip} daddr != {format_any_of(self._hosts)}"
            yield f"udp dport {self._config.port} {to_stranger} {self._own_vnis} drop"
        # Preflight marks the packets with which it tries direct routes.
        yield f"meta mark & {MARK:#x} != 0 accept"
        yield from self._render_leak_drops()

    def _render_leak_drops(self) -> Iterable[str]:
        """Yield the rules that drop packets for containers if they would leave by an unrelated interface."""
        elsewhere = " ".join(f'oifname != "{name}"' for name in (self._config.device, BRIDGE, "lo"))
        for ip, subnet, *_ in self._families:
            yield f"{ip} daddr {subnet} {elsewhere} drop"

    def render_source_nat(self) -> Iterator[str]:
        """Yield the rules that masquerade egress, except to the networks that BGP admits."""
        for ip, subnet, local_slice, _, bgp in self._families:
            if bgp.leaving:
                # Unlike `accept`, this keeps later chains from masquerading.
                yield f"{ip} saddr {local_slice} {bgp.leaving} snat {ip} to {ip} saddr"
            yield f'{ip} saddr {local_slice} {ip} daddr != {subnet} oifname != "{BRIDGE}" masquerade'

    def render_fallback_nat(self) -> Iterator[str]:
        """Yield the rules that masquerade the segments' egress when a firewall has removed Docker's rules for
        that. They come last, so that other source NAT takes precedence."""
        inside = format_interfaces(("lo", *self._config.bridges))
        senders = (subnet.cidr for subnet in self._segment_subnets if subnet.masqueraded)
        for ip, subnets in _group_by_family(senders).items():
            yield f"{ip} saddr {subnets} oifname != {inside} masquerade"


class _FlannelGuard(_Guard):
    """A generator of the isolation rules for a network on flannel. Flannel's range has other users, so only
    the container subnets of our hosts are protected."""

    def __init__(self, config: RoutedConfig) -> None:
        super().__init__(config)
        self._ipv4 = self._families[0]
        slices = (config.slices(member.number)[0] for member in config.members)
        # The first address of each subnet is that of flannel's own interface.
        spans = ", ".join(f"{addresses[1]}-{addresses[-1]}" for addresses in slices)
        self._fleet = f"{{ {spans} }}"
        # In a VXLAN frame of its own, a container could take any address.
        self._container_frames = f'iifname "{BRIDGE}" udp dport {config.port}'

    def render_prerouting(self) -> Iterator[str]:
        """Yield the rules of `_Guard.render_prerouting`, and one that drops packets from flannel's range
        to our containers if they fail a reverse-path check."""
        yield from super().render_prerouting()
        # Only flannel's routes say by which interface another subnet arrives.
        yield f"ip saddr {self._ipv4.subnet} ip daddr {self._fleet} fib saddr . iif oif missing drop"

    def _render_spoofing_drops(self) -> Iterator[str]:
        """Yield the base anti-spoofing rules, and one that stops containers from sending their own VXLAN
        frames out."""
        yield from super()._render_spoofing_drops()
        yield f"{self._container_frames} ip daddr != {self._fleet} drop"

    def _render_admission(self) -> Iterator[str]:
        """Yield the rules that let only flannel's address range open connections to our containers."""
        yield f"ip saddr {self._ipv4.subnet} accept"
        yield f"ip daddr {self._fleet} drop"

    def _render_host_drops(self) -> Iterator[str]:
        """Yield the rules that shield the host from remote containers, its gateway address from outsiders,
        and its VXLAN port from local containers."""
        yield f"ip saddr {self._fleet} ct state new {FROM_OUTSIDE} drop"
        yield f"ip daddr {self._ipv4.gateway} ct state new {FROM_OUTSIDE} drop"
        yield f"{self._container_frames} drop"

    def _render_leak_drops(self) -> Iterable[str]:
        """Return no rules that restrict the outgoing interface of container traffic, because flannel chooses
        it."""
        return ()

    def render_source_nat(self) -> Iterator[str]:
        """Yield the masquerading rules, and one that gives the host's packets to remote containers its
        gateway address."""
        yield from super().render_source_nat()
        # Flannel's routes name no source, and a policy knows a host by its gateway.
        to_other_slices = f"ip daddr {self._fleet} ip daddr != {self._ipv4.local_slice}"
        yield f"{to_other_slices} fib saddr type local snat ip to {self._ipv4.gateway}"


def build_xfrm_policies(config: RoutedConfig) -> dict[str, str]:
    """Return the action of each wanted IPsec policy, by its selector. Those that allow come first."""
    allow, block = f"action allow priority {ALLOW_PRIORITY}", f"action block priority {BLOCK_PRIORITY}"
    guarded_ranges = (*config.guarded_ranges, *config.all_ranges[len(config.ranges) :])
    from_anywhere = [("::/0" if ":" in guarded else "0.0.0.0/0", guarded) for guarded in guarded_ranges]
    actions = {}
    for subnet, guarded in zip(config.all_ranges, guarded_ranges):
        actions[f"src {subnet} dst {guarded} dir fwd"] = allow
    for anywhere, guarded in from_anywhere:
        actions[f"src {anywhere} dst {guarded} dir fwd mark {MARK:#x} mask {MARK:#x}"] = allow
    for anywhere, guarded in from_anywhere:
        actions[f"src {anywhere} dst {guarded} dir fwd"] = block
    return actions
