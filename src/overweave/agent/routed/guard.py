"""The packet filters of a routed network: only its containers, its hosts and the networks that BGP admits
reach its containers.

There are two layers, since `nft flush ruleset` removes the first. The second is IPsec policies that block,
which no firewall touches. They let in what comes from the range, and what the first layer has marked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.routed_bgp import BgpMatches, build_bgp_matches, filter_same_family
from overweave.agent.model.routed_config import (
    BRIDGE,
    FLANNEL,
    GUARD_TABLE,
    MARK,
    POLICY_TABLE,
    VNI,
    VXLAN,
    RoutedConfig,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ALLOW_PRIORITY, BLOCK_PRIORITY = VNI, VNI + 1
"""Priorities of the IPsec policies, by which they are found again."""
IPTABLES_CHAIN = "overweave-routed"
"""Our chain of iptables. Comments can't mark our rules: a kernel may lack their module, and nft 1.1.7 lists
them in a form that it can't load."""
FROM_OUTSIDE = f'iifname != {{ "lo", "{BRIDGE}" }}'
SET_MARK = f"meta mark set meta mark | {MARK:#x}"


class _FamilyAddresses(NamedTuple):
    """The addresses of IPv4 or of IPv6 that the rules match. ``ip`` is nft's keyword for the family."""

    ip: str
    subnet: str
    local_slice: str
    gateway: str
    bgp: BgpMatches


def render_guard_table(config: RoutedConfig) -> str:
    """Return the nftables transaction for the table that isolates the routed network and masquerades its
    egress."""
    guard = _FlannelGuard(config) if config.mode == FLANNEL else _Guard(config)
    chains = [
        format_nft_chain("to_slice", guard.render_prerouting(), "filter hook prerouting priority -90"),
        format_nft_chain("passing", guard.render_forward(), "filter hook forward priority -10"),
        format_nft_chain("to_host", guard.render_input(), "filter hook input priority -10"),
        format_nft_chain("no_leak", guard.render_postrouting(), "filter hook postrouting priority 0"),
        format_nft_chain("to_outside", guard.render_source_nat(), "nat hook postrouting priority 99"),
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
        self._vxlan_frames = f"udp dport {config.port} @th,96,24 {vnis}"
        self._has_vxlan = config.mode == VXLAN or bool(config.segments)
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
            yield f"{ip} daddr {local_slice} ct status dnat {SET_MARK}"
            yield f"{ip} daddr {local_slice} ct state established,related {SET_MARK}"

    def render_forward(self) -> Iterator[str]:
        """Yield the rules for packets that the host forwards to or from containers."""
        yield from self._render_spoofing_drops()
        yield "ct state established,related accept"
        yield "ct status dnat accept"
        yield f'iifname "{BRIDGE}" oifname "{BRIDGE}" accept'
        yield from self._render_segment_isolation()
        yield from self._render_admission()

    def _render_segment_isolation(self) -> Iterator[str]:
        """Yield the rules that keep segments apart. Docker has such rules, too, but a firewall's reload can
        remove them."""
        if segments := self._config.segments:
            inside = ", ".join(f'"{segment.bridge}" . "{segment.bridge}"' for segment in segments)
            yield f"iifname . oifname {{ {inside} }} accept"
            yield f"oifname {format_interfaces(segment.bridge for segment in segments)} drop"
        if internal := [segment.bridge for segment in segments if segment.internal]:
            yield f"iifname {format_interfaces(internal)} drop"

    def _render_spoofing_drops(self) -> Iterator[str]:
        """Yield the rules that stop a container from posing as another sender."""
        for ip, _, local_slice, _, bgp in self._families:
            if bgp.to_router:
                # A container could announce routes in the name of its host.
                yield f'iifname "{BRIDGE}" {bgp.to_router} drop'
            yield f'iifname "{BRIDGE}" oifname != "{BRIDGE}" {ip} saddr != {local_slice} drop'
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
        """Yield the rules that protect the host itself and its VXLAN port."""
        for ip, subnet, _, gateway, _ in self._families:
            yield f"{FROM_OUTSIDE} {ip} saddr {subnet} ct state new drop"
            yield f"{FROM_OUTSIDE} {ip} daddr {gateway} ct state new drop"
        if self._has_vxlan:
            hosts = ", ".join(self._hosts)
            yield f"{self._vxlan_frames} iifname {format_interfaces(self._config.bridges)} drop"
            yield f"{self._vxlan_frames} {self._underlay_ip} saddr != {{ {hosts} }} drop"

    def render_postrouting(self) -> Iterator[str]:
        """Yield the rules that keep packets for containers from leaving by another interface."""
        if self._config.segments:
            # Their devices learn from whoever sends to them, also while this table is missing.
            yield f"{self._vxlan_frames} {self._underlay_ip} daddr != {format_any_of(self._hosts)} drop"
        # Preflight marks the packets with which it tries direct routes.
        yield f"meta mark & {MARK:#x} != 0 accept"
        yield from self._render_leak_drops()

    def _render_leak_drops(self) -> Iterable[str]:
        """Yield the rules that drop packets for containers if they would leave by an unrelated interface."""
        for ip, subnet, *_ in self._families:
            yield f'{ip} daddr {subnet} oifname != {{ "lo", "{BRIDGE}", "{self._config.device}" }} drop'

    def render_source_nat(self) -> Iterator[str]:
        """Yield the rules that masquerade egress, except to the networks that BGP admits."""
        for ip, subnet, local_slice, _, bgp in self._families:
            if bgp.leaving:
                # Unlike `accept`, this keeps later chains from masquerading.
                yield f"{ip} saddr {local_slice} {bgp.leaving} snat {ip} to {ip} saddr"
            yield f'{ip} saddr {local_slice} {ip} daddr != {subnet} oifname != "{BRIDGE}" masquerade'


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

    def render_input(self) -> Iterator[str]:
        """Yield the rules that shield the host from remote containers, its gateway address from outsiders,
        and its VXLAN port from local containers."""
        yield f"{FROM_OUTSIDE} ip saddr {self._fleet} ct state new drop"
        yield f"{FROM_OUTSIDE} ip daddr {self._ipv4.gateway} ct state new drop"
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


def format_any_of(values: Iterable[object]) -> str:
    """Format the right side of a match: a single value as it is, and several as a set."""
    texts = list(map(str, values))
    return texts[0] if len(texts) == 1 else f"{{ {', '.join(texts)} }}"


def format_interfaces(names: Iterable[str]) -> str:
    return format_any_of(f'"{name}"' for name in names)


def format_nft_chain(name: str, rules: Iterable[str], type_and_hook: str = "") -> str:
    """Render a chain without its empty rules. ``type_and_hook`` is the type, hook and priority of a base
    chain."""
    head = [f"type {type_and_hook};"] if type_and_hook else []
    return "\n".join((f"chain {name} {{", *head, *filter(None, rules), "}"))


def render_replace_table(name: str, parts: list[str]) -> str:
    """Return the nft commands that replace a table in one transaction, so that no packet meets half of a
    table."""
    return "\n".join((render_delete_table(name), f"table inet {name} {{", *parts, "}\n"))


def render_delete_table(name: str, family: str = "inet") -> str:
    """Return the nft commands that delete a table, whether or not it exists."""
    return f"add table {family} {name}\ndelete table {family} {name}\n"


def render_delete_policy_tables() -> str:
    return render_delete_table(POLICY_TABLE) + render_delete_table(POLICY_TABLE, "bridge")


def build_xfrm_policies(config: RoutedConfig) -> dict[str, str]:
    """Return the action of each wanted IPsec policy, by its selector. Those that allow come first."""
    allow, block = f"action allow priority {ALLOW_PRIORITY}", f"action block priority {BLOCK_PRIORITY}"
    from_anywhere = list(zip(("0.0.0.0/0", "::/0"), config.guarded_ranges))
    actions = {}
    for subnet, guarded in zip(config.ranges, config.guarded_ranges):
        actions[f"src {subnet} dst {guarded} dir fwd"] = allow
    for anywhere, guarded in from_anywhere:
        actions[f"src {anywhere} dst {guarded} dir fwd mark {MARK:#x} mask {MARK:#x}"] = allow
    for anywhere, guarded in from_anywhere:
        actions[f"src {anywhere} dst {guarded} dir fwd"] = block
    return actions


def build_iptables_accepts(config: RoutedConfig, family_index: int) -> list[str]:
    """Return the ACCEPT rules of `IPTABLES_CHAIN` for IPv4 (index 0) or IPv6 (1), as `-S` prints them.

    They are needed because no table of ours can overrule the DROP policy that an engine gives to FORWARD.
    """
    network_range, guarded = config.ranges[family_index], config.guarded_ranges[family_index]
    sources = dict.fromkeys(
        (network_range, *filter_same_family(config.bgp.admitted if config.bgp else (), network_range))
    )
    senders = ("" if source.endswith("/0") else f"-s {source} " for source in sources)
    return [f"{IPTABLES_CHAIN} {sender}-d {guarded} -j ACCEPT" for sender in senders]


def build_firewalld_sources(config: RoutedConfig | None) -> dict[str, tuple[str, ...]]:
    """Return the source ranges that each firewalld zone should have.

    - "trusted" gets the network's ranges, except with flannel, where that is the administrator's decision.
    - "docker" gets this host's container subnets if BGP is configured, since firewalld forwards from
      anywhere into that zone. Trusting the allowed outside networks instead would open the host itself to
      them.
    """
    announced = config.slices(config.number) if config and config.bgp else ()
    trusted = config.ranges if config and config.mode != FLANNEL else ()
    return {"trusted": trusted, "docker": tuple(map(str, announced))}
