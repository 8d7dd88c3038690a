"""Writes every firewall command that is printed: for the firewall that the host uses, and in the form that
survives a reboot."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network, collapse_addresses, ip_address

from overweave.agent.model.docker_insides import USER_CHAIN
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.firewall import Firewall

from .evaluate import PacketDrop, find_packet_drops
from .rules import Address, Packet, Tool
from .saved import ChainKey

FIREWALLD_DISPATCH_CHAIN = re.compile(
    r"(?:PREROUTING|INPUT|OUTPUT|FORWARD)_(?:direct|dispatch|ZONES|POLICIES(?:_pre|_post)?)"
)
"""Chains that firewalld makes with iptables. They lead to those of zones and policies: `INPUT_ZONES` up to
1.x, `INPUT_POLICIES` from 2.0, and `INPUT_dispatch` from 2.5 on."""
ZONE_OR_POLICY_CHAIN = re.compile(r"(?:filter_)?(?:IN|FWDI?)_(.+?)(?:_to_HOST|_pre|_log|_deny|_allow|_post)?")
"""A chain with incoming or forwarded packets of a zone or a policy."""
DENY_CHAIN_SUFFIXES = ("_pre", "_deny", "_post")
"""The suffixes of the firewalld chains that hold a user's own rules for dropping packets."""
OUTSIDE_ADDRESSES = {"ip": ip_address("198.51.100.1"), "ip6": ip_address("2001:db8:ffff::1")}
"""Addresses on the Internet that no host has."""
NOT_PERSISTENT_COMMENT = "  # a reboot undoes this: no enabled service restores that chain from a file"
KEEP_RUNNING_RULES = "firewall-cmd --runtime-to-permanent"
_POLICY_COMMAND = "firewall-cmd --permanent --policy docker-forwarding"
FORWARD_TO_DOCKER = (
    f"`firewall-cmd --permanent --new-policy docker-forwarding && {_POLICY_COMMAND} --set-target ACCEPT && "
    f"{_POLICY_COMMAND} --add-ingress-zone ANY && {_POLICY_COMMAND} --add-egress-zone docker && "
    "firewall-cmd --reload`"
)
"""The policy that Docker 27 and later add to firewalld."""
MANUAL_REMEDY_PREFIXES = ("see ", "remove ")
"""The first words of remedies that are instructions for a person, not commands."""


@frozen
class _RuleSpec:
    """The packets that one new firewall rule accepts or drops.

    - ``ports``: the ports to match; if empty, the rule matches all traffic on the WireGuard tunnel's
      interface.
    - ``others``: the peers' addresses to match; if empty, any address matches.
    - ``bridge``: if set, the rule matches only by the bridge that packets come from, or go to if they are
      ``outgoing``. A name that ends in ``*`` is a prefix.
    """

    protocol: str = ""
    ports: Sequence[int] = ()
    others: Sequence[str] = ()
    outgoing: bool = False
    forwarded: bool = False
    accept: bool = True
    bridge: str = ""

    @property
    def directions(self) -> tuple[str, ...]:
        """The directions in which the packets pass an interface: "in", "out", or both if they are
        forwarded."""
        return ("in", "out") if self.forwarded else ("out" if self.outgoing else "in",)


def identify_firewall_manager(dropped: PacketDrop) -> str:
    """Return the program that manages the chain that drops a packet. ``ufw`` and ``firewalld`` would undo
    changes that are not made through them."""
    # Of forwarded packets, ufw decides only those that get as far as its chain for them.
    forwarded = dropped.chain.hook == "forward"
    if any(re.match("ufw6?-user-forward" if forwarded else "ufw6?-", name) for name in dropped.path):
        return "ufw"
    if dropped.table.name == "firewalld" or any(map(FIREWALLD_DISPATCH_CHAIN.fullmatch, dropped.path)):
        return "firewalld"
    if dropped.table.tool is Tool.NFT:
        return "nft"
    return _choose_iptables_program(dropped.table.tool, dropped.table.family, Tool.IPTABLES_NFT)


def describe_rule(dropped: PacketDrop) -> str:
    """Describe the rule or policy that drops a packet, with its table, as the subject of a sentence."""
    table_text = f"table {to_safe_line(dropped.table.name, 60)} ({identify_firewall_manager(dropped)})"
    if dropped.rule is None:
        return f"the policy of {to_safe_line(dropped.chain.name, 60)}, {table_text},"
    return f"`{to_safe_line(dropped.rule.text, 300)}`, {table_text},"


def format_allow_command(
    dropped: PacketDrop,
    packets: Sequence[Packet],
    *,
    local_address: IPv4Interface | IPv6Interface | None,
    firewall: Firewall,
) -> str:
    """Return the command that lets all of ``packets`` through the chain that drops them, now and after a
    reboot.

    ``local_address`` is the address of this host with its network, or None to open the ports for all
    addresses.
    """
    first_packet = packets[0]
    base_spec = _RuleSpec(outgoing=first_packet.outgoing, forwarded=bool(first_packet.forwarded_to))
    ports = ((packet.protocol, packet.port) for packet in packets)
    by_port = _split_spec_by_protocol(
        replace(base_spec, others=_list_peer_addresses(packets, local_address) if local_address else ()),
        ports,
    )
    # Only the fleet's hosts can send through the tunnel, so one rule serves all their ports.
    matches = [base_spec] if first_packet.interface == INTERFACE and not first_packet.dnat else by_port
    match identify_firewall_manager(dropped):
        case "ufw":
            # If a rule of the user drops the packet, a new one at the end would come too late.
            denied = dropped.rule is not None and re.match("-A ufw6?-user-", dropped.rule.text) is not None
            return join_remedies(
                command for match in matches for command in _format_ufw_commands(match, at_top=denied)
            )
        case "firewalld":
            return _format_firewalld_remedy(dropped, first_packet, by_port)
    table = dropped.table
    # The engine moves its jump to the users' chain back to the top, above any rule in FORWARD.
    chain = USER_CHAIN if find_dropping_chain(dropped) == USER_CHAIN else dropped.chain.name
    return _format_insert_command(
        firewall, (table.tool, table.family, table.name, chain), matches, first_packet.family
    )


def format_bridge_allow_command(
    dropped: PacketDrop, bridge: str, firewall: Firewall, *, to_bridge: bool
) -> str:
    """Return the command that lets the packets from a bridge, or those to it, through the forward chain that
    drops them. Docker's own rules still decide who reaches the containers."""
    table = dropped.table
    if table.tool is not Tool.NFT:
        # Here, an accepting rule would bypass Docker's.
        return f"see `iptables -S {USER_CHAIN}`: let {bridge.replace('*', '+')} pass like Docker's bridges"
    matches = [_RuleSpec(bridge=bridge, outgoing=to_bridge)]
    chain_key = (table.tool, table.family, table.name, dropped.chain.name)
    return _format_insert_command(firewall, chain_key, matches, "ip")


def format_restrict_command(
    firewall: Firewall, ports: Iterable[tuple[str, int]], fleet: Sequence[str]
) -> str:
    """Return the command after which only the IPv4 addresses of ``fleet`` reach the ports. Return "" under
    firewalld, where that depends on the zones."""
    allowed = _split_spec_by_protocol(_RuleSpec(others=fleet), ports)
    # Each new rule goes to the top.
    matches = [spec for match in allowed for spec in (replace(match, others=(), accept=False), match)]
    input_chains = [
        (t, chain) for t in firewall.tables for chain in t.chains.values() if chain.hook == "input"
    ]
    targets = {rule.target for t in firewall.tables for chain in t.chains.values() for rule in chain.rules}
    if "ufw-user-input" in targets:
        return join_remedies(
            command for match in matches for command in _format_ufw_commands(match, at_top=True)
        )
    if any(t.name == "firewalld" for t, _ in input_chains) or any(
        map(FIREWALLD_DISPATCH_CHAIN.fullmatch, targets)
    ):
        return ""
    chain_keys = (
        (t.tool, t.family, t.name, chain.name) for t, chain in input_chains if t.family in ("ip", "inet")
    )
    default_chain = (firewall.tool or Tool.IPTABLES_NFT, "ip", "filter", "INPUT")
    return _format_insert_command(
        firewall,
        next((p for p in (default_chain, *chain_keys) if p in firewall.saved), default_chain),
        matches,
        "ip",
    )


def join_remedies(remedies: Iterable[str]) -> str:
    """Combine several suggested firewall fixes for one host into one text: the manual steps first, then the
    shell commands joined by &&."""
    parts = list(dict.fromkeys(remedies))
    commands = " && ".join(
        part.removesuffix(NOT_PERSISTENT_COMMENT)
        for part in parts
        if not part.startswith(MANUAL_REMEDY_PREFIXES)
    )
    if any(part.endswith(NOT_PERSISTENT_COMMENT) for part in parts):
        commands += NOT_PERSISTENT_COMMENT
    by_hand = [part for part in parts if part.startswith(MANUAL_REMEDY_PREFIXES)]
    return "; then: ".join(filter(None, (*by_hand, commands)))


def append_shell_comment(commands: str, comment: str) -> str:
    """Append a shell comment to a suggested fix. Instructions for a person, rather than commands, are
    returned unchanged."""
    if commands.startswith(MANUAL_REMEDY_PREFIXES):
        return commands
    return f"{commands}{'; ' if commands.endswith(NOT_PERSISTENT_COMMENT) else '  # '}{comment}"


def summarize_addresses(addresses: Collection[Address]) -> list[str]:
    """Return the addresses as strings, with adjacent addresses merged into CIDR networks."""
    networks: list[IPv4Network | IPv6Network] = [
        *collapse_addresses(IPv4Network(a) for a in addresses if a.version == 4),
        *collapse_addresses(IPv6Network(a) for a in addresses if a.version == 6),
    ]
    return [str(n.network_address if n.num_addresses == 1 else n) for n in networks]


def _split_spec_by_protocol(spec: _RuleSpec, ports: Iterable[tuple[str, int]]) -> list[_RuleSpec]:
    """Return one copy of a rule for each protocol in ``ports``, with that protocol's port numbers."""
    ports_by_protocol = group_by_key(dict.fromkeys(ports))
    return [
        replace(spec, protocol=protocol, ports=port_numbers)
        for protocol, port_numbers in ports_by_protocol.items()
    ]


def _list_peer_addresses(
    packets: Sequence[Packet], local_address: IPv4Interface | IPv6Interface
) -> list[str]:
    """Return the remote addresses of ``packets``, for use in a firewall rule. If there are several and all
    lie in the subnet of ``local_address``, return only that subnet."""
    peers = {packet.destination if packet.outgoing else packet.source for packet in packets}
    if len(peers) > 1 and all(peer in local_address.network for peer in peers):
        return [str(local_address.network)]
    return summarize_addresses(peers)


def _format_ufw_commands(match: _RuleSpec, *, at_top: bool) -> Iterator[str]:
    """Yield the ufw commands that add a rule; with ``at_top``, before all existing rules."""
    # ufw numbers the rules for IPv6 after all others, and refuses to insert one among those.
    insert_verb = "prepend " if any(":" in other for other in match.others) else "insert 1 "
    start = (
        f"ufw {'route ' if match.forwarded else ''}{insert_verb if at_top else ''}"
        f"{'allow' if match.accept else 'deny'}"
    )
    ports = ",".join(map(str, match.ports))
    if not match.ports:
        yield " ".join((start, *(f"{direction} on {INTERFACE}" for direction in match.directions)))
    elif match.outgoing:
        yield from (
            f"{start} out proto {match.protocol} to {destination} port {ports}"
            for destination in match.others or ["any"]
        )
    elif match.others:
        yield from (f"{start} proto {match.protocol} from {a} to any port {ports}" for a in match.others)
    else:
        yield f"{start} {ports}/{match.protocol}"


def _format_firewalld_remedy(dropped: PacketDrop, packet: Packet, matches: Sequence[_RuleSpec]) -> str:
    """Return the firewall-cmd commands that let a dropped packet through, or advice on where to look if it
    needs a manual fix."""
    if packet.outgoing or packet.dnat:
        return "see `firewall-cmd --list-all-policies` and `firewall-cmd --direct --get-all-rules`"
    chain = find_dropping_chain(dropped)
    if chain.endswith("_direct"):
        return "remove the rule that denies it: see `firewall-cmd --direct --get-all-rules`"
    kind, name = _find_zone_or_policy(dropped, chain)
    option = f" --{kind}={shlex.quote(name)}" if name else ""
    if chain.endswith(DENY_CHAIN_SUFFIXES):
        return f"remove the rule that denies it: see `firewall-cmd{option} --list-rich-rules`"
    if packet.interface == INTERFACE and kind == "zone" and not _is_zone_chosen_by_source(dropped, packet):
        change = f" --zone=trusted --change-interface={INTERFACE}"
    elif packet.forwarded_to:
        return f"see `firewall-cmd{option} --list-all`: it has to forward from {INTERFACE} to {INTERFACE}"
    else:
        change = option + "".join(f" --add-port={port}/{m.protocol}" for m in matches for port in m.ports)
    # Before Docker 29, a reload takes the published ports of services away (moby/moby#50443).
    return f"firewall-cmd{change} && firewall-cmd --permanent{change}"


def _is_zone_chosen_by_source(dropped: PacketDrop, packet: Packet) -> bool:
    """Whether firewalld chose the zone that drops a packet by the source address, which takes precedence
    over the interface's zone."""
    outsider_drops = find_packet_drops(
        [dropped.table], replace(packet, source=OUTSIDE_ADDRESSES[packet.family])
    )
    return all(
        _find_zone_or_policy(other, "") != _find_zone_or_policy(dropped, "") for other in outsider_drops
    )


def find_dropping_zone(dropped: PacketDrop) -> str:
    """Return the firewalld zone that drops a packet, or "" if a policy or a direct rule does."""
    chain = find_dropping_chain(dropped)
    kind, name = _find_zone_or_policy(dropped, chain)
    return name if kind == "zone" and dropped.chain.hook != "output" and not chain.endswith("_direct") else ""


def find_dropping_chain(dropped: PacketDrop) -> str:
    """Return the name of the chain whose rule drops the packet, or "" if a chain's policy does."""
    chains = dropped.table.chains.values()
    return next((chain.name for chain in chains if any(rule is dropped.rule for rule in chain.rules)), "")


def _find_zone_or_policy(dropped: PacketDrop, chain: str) -> tuple[str, str]:
    """Return ("policy", name) if the chain belongs to a firewalld policy, or else ("zone", name) for the zone
    whose rules the packet passed. The name is "" if it is unknown."""
    chains = dropped.table.chains
    chain_match = ZONE_OR_POLICY_CHAIN.fullmatch(chain)
    if chain_match and not _is_zone(chain_match[1], chains):
        return "policy", to_safe_line(chain_match[1].removeprefix("policy_"), limit=40)
    visited_names = (match[1] for name in dropped.path if (match := ZONE_OR_POLICY_CHAIN.fullmatch(name)))
    return "zone", to_safe_line(
        next((name for name in visited_names if _is_zone(name, chains)), ""), limit=40
    )


def _is_zone(name: str, chains: Collection[str]) -> bool:
    """Return whether ``name`` is a firewalld zone rather than a policy. Only a zone also has chains for
    forwarded packets."""
    return any(f"{start}_{name}" in chains for start in ("filter_FWD", "FWD", "filter_FWDI", "FWDI"))


def _format_insert_command(
    firewall: Firewall, chain_key: ChainKey, matches: Sequence[_RuleSpec], family: str
) -> str:
    """Return the shell command that inserts the rules ``matches`` at the top of a chain, and adds them to
    the file that restores the chain at boot, if there is one.

    Only the new rules are saved. A dump of the whole ruleset would include the rules of Docker and of the
    WireGuard tunnel, which would be stale after a reboot.
    """
    tool, table_family, table, chain = chain_key
    file = shlex.quote(firewall.saved.get(chain_key, ""))
    if tool is Tool.NFT:
        chain_path = f"{table_family} {_quote_name(table)} {_quote_name(chain)}"
        rules = [f"insert rule {chain_path} {_format_nft_rule(match, family)}" for match in matches]
        commands = [
            "nft " + re.sub('{.*?}|(?<=ifname )".*?"', lambda part: shlex.quote(part[0]), rule)
            for rule in rules
        ]
        # The file may lack its last line break.
        save = f"printf '\\n%s\\n' {shlex.join(rules)} >> {file}"
    else:
        rules = [f"-I {_quote_name(chain)} {_format_iptables_rule(match)}" for match in matches]
        program = _choose_iptables_program(tool, family, firewall.tool) + (
            "" if table == "filter" else f" -t {_quote_name(table)}"
        )
        commands = [f"{program} {rule}" for rule in rules]
        lines = "".join(f"{rule}\\n" for rule in rules)
        save = f"sed -i {shlex.quote(f'/^[*]{table}/,/^COMMIT/s|^COMMIT|{lines}&|')} {file}"
    return " && ".join(commands) + (f" && {save}" if chain_key in firewall.saved else NOT_PERSISTENT_COMMENT)


def _choose_iptables_program(tool: Tool, family: str, default_tool: Tool | None) -> str:
    """Return the command for an iptables variant and IP family, such as ip6tables-legacy. The host's default
    variant gets no suffix."""
    name = "iptables" if tool is default_tool else str(tool)
    return name.replace("ip", "ip6", 1) if family == "ip6" else name


def _format_iptables_rule(match: _RuleSpec) -> str:
    if not match.ports:
        return " ".join((*(f"-{direction[0]} {INTERFACE}" for direction in match.directions), "-j ACCEPT"))
    address_match = f" -{'d' if match.outgoing else 's'} {','.join(match.others)}" if match.others else ""
    option = "--dport" if len(match.ports) == 1 else "-m multiport --dports"
    packets = f"-p {match.protocol}{address_match} {option} {','.join(map(str, match.ports))}"
    return f"{packets} -j ACCEPT" if match.accept else f"! -i lo {packets} -j DROP"


def _format_nft_rule(match: _RuleSpec, family: str) -> str:
    if match.bridge:
        return f'{"o" if match.outgoing else "i"}ifname "{match.bridge}" accept'
    if not match.ports:
        return " ".join((*(f"{direction[0]}ifname {INTERFACE}" for direction in match.directions), "accept"))
    address_match = (
        f"{family} {'daddr' if match.outgoing else 'saddr'} {_format_nft_set(match.others)} "
        if match.others
        else ""
    )
    packets = f"{address_match}{match.protocol} dport {_format_nft_set(match.ports)}"
    return f"{packets} accept" if match.accept else f"iifname ne lo {packets} drop"


def _format_nft_set(values: Sequence[object]) -> str:
    return str(values[0]) if len(values) == 1 else f"{{ {', '.join(map(str, values))} }}"


def _quote_name(text: str) -> str:
    """Quote a name that came from a host, for a command that users may paste."""
    return shlex.quote(to_safe_line(text, limit=60))
