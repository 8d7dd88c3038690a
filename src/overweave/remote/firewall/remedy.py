"""Writes every firewall command that is printed: for the firewall that the host uses, and in the form that
survives a reboot."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network, collapse_addresses, ip_address

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.remote.facts.firewall import Firewall
from overweave.remote.facts.tunnel import INTERFACE

from .evaluate import Dropped, drops
from .rules import Address, Packet, Tool
from .saved import Key

OF_FIREWALLD = re.compile(
    r"(?:PREROUTING|INPUT|OUTPUT|FORWARD)_(?:direct|dispatch|ZONES|POLICIES(?:_pre|_post)?)"
)
"""Chains that firewalld makes with iptables. They lead to those of zones and policies: `INPUT_ZONES` up to
1.x, `INPUT_POLICIES` from 2.0, and `INPUT_dispatch` from 2.5 on."""
RULES_OF = re.compile(r"(?:filter_)?(?:IN|FWDI?)_(.+?)(?:_to_HOST|_pre|_log|_deny|_allow|_post)?")
"""A chain with incoming or forwarded packets of a zone or a policy."""
OWN_RULES = ("_pre", "_deny", "_post")
"""The chains with rules by which somebody wants packets to be dropped."""
DOCKER_USER = "DOCKER-USER"
STRANGERS = {"ip": ip_address("198.51.100.1"), "ip6": ip_address("2001:db8:ffff::1")}
"""Addresses on the Internet that no host has."""
UNTIL_REBOOT = "  # a reboot undoes this: no enabled service restores that chain from a file"
KEEP_RUNNING_RULES = "firewall-cmd --runtime-to-permanent"
_POLICY = "firewall-cmd --permanent --policy docker-forwarding"
FORWARD_TO_DOCKER = (
    f"`firewall-cmd --permanent --new-policy docker-forwarding && {_POLICY} --set-target ACCEPT && "
    f"{_POLICY} --add-ingress-zone ANY && {_POLICY} --add-egress-zone docker && firewall-cmd --reload`"
)
"""The policy that Docker 27 and later add to firewalld."""
BY_HAND = ("see ", "remove ")
"""How the remedies begin that are no commands."""


@frozen
class _Match:
    """The packets of one new rule. Without ``ports`` these are all that come out of the tunnel; without
    ``others`` they may have any address."""

    protocol: str = ""
    ports: Sequence[int] = ()
    others: Sequence[str] = ()
    outgoing: bool = False
    forwarded: bool = False
    accept: bool = True

    @property
    def directions(self) -> tuple[str, ...]:
        return ("in", "out") if self.forwarded else ("out" if self.outgoing else "in",)


def managed_by(dropped: Dropped) -> str:
    """The program that manages the rules of this chain. ``ufw`` and ``firewalld`` would undo changes that are
    not made through them."""
    # Of forwarded packets, ufw decides only those that get as far as its chain for them.
    forwarded = dropped.chain.hook == "forward"
    if any(re.match("ufw6?-user-forward" if forwarded else "ufw6?-", name) for name in dropped.path):
        return "ufw"
    if dropped.table.name == "firewalld" or any(map(OF_FIREWALLD.fullmatch, dropped.path)):
        return "firewalld"
    if dropped.table.tool is Tool.NFT:
        return "nft"
    return _program(dropped.table.tool, dropped.table.family, Tool.IPTABLES_NFT)


def describe_rule(dropped: Dropped) -> str:
    """The rule and its table, as the subject of a sentence."""
    where = f"table {one_line(dropped.table.name, 60)} ({managed_by(dropped)})"
    if dropped.rule is None:
        return f"the policy of {one_line(dropped.chain.name, 60)}, {where},"
    return f"`{one_line(dropped.rule.text, 300)}`, {where},"


def remedy(
    dropped: Dropped,
    packets: Sequence[Packet],
    *,
    own: IPv4Interface | IPv6Interface | None,
    firewall: Firewall,
) -> str:
    """The command that lets all of ``packets`` through the chain that drops them, now and after a reboot.

    ``own`` is the address of this host with its network, or None to open the ports for all addresses.
    """
    first = packets[0]
    shape = _Match(outgoing=first.outgoing, forwarded=bool(first.forwarded_to))
    ports = ((packet.protocol, packet.port) for packet in packets)
    by_port = _by_protocol(replace(shape, others=_others(packets, own) if own else ()), ports)
    # Only the fleet's hosts can send through the tunnel, so one rule serves all their ports.
    matches = [shape] if first.interface == INTERFACE and not first.dnat else by_port
    match managed_by(dropped):
        case "ufw":
            # If a rule of the user drops the packet, a new one at the end would come too late.
            denied = dropped.rule is not None and re.match("-A ufw6?-user-", dropped.rule.text) is not None
            return joined(command for match in matches for command in _ufw(match, first=denied))
        case "firewalld":
            return _firewalld(dropped, first, by_port)
    table = dropped.table
    # The engine moves its jump to the users' chain back to the top, above any rule in FORWARD.
    chain = DOCKER_USER if chain_of(dropped) == DOCKER_USER else dropped.chain.name
    return _insert(firewall, (table.tool, table.family, table.name, chain), matches, first.family)


def restrict_ports(firewall: Firewall, ports: Iterable[tuple[str, int]], fleet: Sequence[str]) -> str:
    """The command after which only the IPv4 addresses of ``fleet`` reach the ports; "" under firewalld, where
    that depends on the zones."""
    allowed = _by_protocol(_Match(others=fleet), ports)
    # Each new rule goes to the top.
    matches = [one for match in allowed for one in (replace(match, others=(), accept=False), match)]
    hooked = [(t, chain) for t in firewall.tables for chain in t.chains.values() if chain.hook == "input"]
    targets = {rule.target for t in firewall.tables for chain in t.chains.values() for rule in chain.rules}
    if "ufw-user-input" in targets:
        return joined(command for match in matches for command in _ufw(match, first=True))
    if any(t.name == "firewalld" for t, _ in hooked) or any(map(OF_FIREWALLD.fullmatch, targets)):
        return ""
    places = ((t.tool, t.family, t.name, chain.name) for t, chain in hooked if t.family in ("ip", "inet"))
    plain = (firewall.tool or Tool.IPTABLES_NFT, "ip", "filter", "INPUT")
    return _insert(firewall, next((p for p in (plain, *places) if p in firewall.saved), plain), matches, "ip")


def joined(remedies: Iterable[str]) -> str:
    """Several remedies for one host as one."""
    parts = list(dict.fromkeys(remedies))
    commands = " && ".join(part.removesuffix(UNTIL_REBOOT) for part in parts if not part.startswith(BY_HAND))
    if any(part.endswith(UNTIL_REBOOT) for part in parts):
        commands += UNTIL_REBOOT
    by_hand = [part for part in parts if part.startswith(BY_HAND)]
    return "; then: ".join(filter(None, (*by_hand, commands)))


def with_comment(commands: str, comment: str) -> str:
    """A remedy with a remark that a shell skips. One that is no command stays as it is."""
    if commands.startswith(BY_HAND):
        return commands
    return f"{commands}{'; ' if commands.endswith(UNTIL_REBOOT) else '  # '}{comment}"


def listed(addresses: Collection[Address]) -> list[str]:
    """The addresses, with neighbours merged into networks."""
    networks: list[IPv4Network | IPv6Network] = [
        *collapse_addresses(IPv4Network(a) for a in addresses if a.version == 4),
        *collapse_addresses(IPv6Network(a) for a in addresses if a.version == 6),
    ]
    return [str(n.network_address if n.num_addresses == 1 else n) for n in networks]


def _by_protocol(shape: _Match, ports: Iterable[tuple[str, int]]) -> list[_Match]:
    numbers = grouped(dict.fromkeys(ports))
    return [replace(shape, protocol=protocol, ports=its) for protocol, its in numbers.items()]


def _others(packets: Sequence[Packet], own: IPv4Interface | IPv6Interface) -> list[str]:
    """The addresses of the peers, or the host's own network if all of them are in it."""
    peers = {packet.destination if packet.outgoing else packet.source for packet in packets}
    if len(peers) > 1 and all(peer in own.network for peer in peers):
        return [str(own.network)]
    return listed(peers)


def _ufw(match: _Match, *, first: bool) -> Iterator[str]:
    # ufw numbers the rules for IPv6 after all others, and refuses to insert one among those.
    top = "prepend " if any(":" in other for other in match.others) else "insert 1 "
    start = f"ufw {'route ' * match.forwarded}{top * first}{'allow' if match.accept else 'deny'}"
    ports = ",".join(map(str, match.ports))
    if not match.ports:
        yield " ".join((start, *(f"{direction} on {INTERFACE}" for direction in match.directions)))
    elif match.outgoing:
        yield from (
            f"{start} out proto {match.protocol} to {to} port {ports}" for to in match.others or ["any"]
        )
    elif match.others:
        yield from (f"{start} proto {match.protocol} from {a} to any port {ports}" for a in match.others)
    else:
        yield f"{start} {ports}/{match.protocol}"


def _firewalld(dropped: Dropped, packet: Packet, matches: Sequence[_Match]) -> str:
    if packet.outgoing or packet.dnat:
        return "see `firewall-cmd --list-all-policies` and `firewall-cmd --direct --get-all-rules`"
    chain = chain_of(dropped)
    if chain.endswith("_direct"):
        return "remove the rule that denies it: see `firewall-cmd --direct --get-all-rules`"
    kind, name = _owner(dropped, chain)
    option = f" --{kind}={shlex.quote(name)}" if name else ""
    if chain.endswith(OWN_RULES):
        return f"remove the rule that denies it: see `firewall-cmd{option} --list-rich-rules`"
    if packet.interface == INTERFACE and kind == "zone" and not _by_source(dropped, packet):
        change = f" --zone=trusted --change-interface={INTERFACE}"
    elif packet.forwarded_to:
        return f"see `firewall-cmd{option} --list-all`: it has to forward from {INTERFACE} to {INTERFACE}"
    else:
        change = option + "".join(f" --add-port={port}/{m.protocol}" for m in matches for port in m.ports)
    # Before Docker 29, a reload takes the published ports of services away (moby/moby#50443).
    return f"firewall-cmd{change} && firewall-cmd --permanent{change}"


def _by_source(dropped: Dropped, packet: Packet) -> bool:
    """Whether the sender's address chose the packet's zone. The zone of the interface does not count then."""
    of_stranger = drops([dropped.table], replace(packet, source=STRANGERS[packet.family]))
    return all(_owner(other, "") != _owner(dropped, "") for other in of_stranger)


def zone_of(dropped: Dropped) -> str:
    """The zone of firewalld that drops a packet; "" if a policy or a direct rule does."""
    chain = chain_of(dropped)
    kind, name = _owner(dropped, chain)
    return name if kind == "zone" and dropped.chain.hook != "output" and not chain.endswith("_direct") else ""


def chain_of(dropped: Dropped) -> str:
    """The chain whose rule drops the packet, "" if a policy does."""
    chains = dropped.table.chains.values()
    return next((chain.name for chain in chains if any(rule is dropped.rule for rule in chain.rules)), "")


def _owner(dropped: Dropped, chain: str) -> tuple[str, str]:
    """The policy of firewalld to which the chain belongs, or else the zone whose rules the packet met. The
    name is "" if that is unknown."""
    chains = dropped.table.chains
    own = RULES_OF.fullmatch(chain)
    if own and not _is_zone(own[1], chains):
        return "policy", one_line(own[1].removeprefix("policy_"), limit=40)
    met = (match[1] for name in dropped.path if (match := RULES_OF.fullmatch(name)))
    return "zone", one_line(next((name for name in met if _is_zone(name, chains)), ""), limit=40)


def _is_zone(name: str, chains: Collection[str]) -> bool:
    """Only a zone has chains for forwarded packets, too."""
    return any(f"{start}_{name}" in chains for start in ("filter_FWD", "FWD", "filter_FWDI", "FWDI"))


def _insert(firewall: Firewall, place: Key, matches: Sequence[_Match], family: str) -> str:
    """Puts rules at the top of a chain, and into the file that the chain is restored from.

    Saving the whole ruleset instead would also save the rules of Docker and of the tunnel, which would
    come back stale.
    """
    tool, table_family, table, chain = place
    file = shlex.quote(firewall.saved.get(place, ""))
    if tool is Tool.NFT:
        where = f"{table_family} {_word(table)} {_word(chain)}"
        rules = [f"insert rule {where} {_nft(match, family)}" for match in matches]
        commands = [f"nft {re.sub('{.*?}', lambda set_: shlex.quote(set_[0]), rule)}" for rule in rules]
        # The file may lack its last line break.
        save = f"printf '\\n%s\\n' {shlex.join(rules)} >> {file}"
    else:
        rules = [f"-I {_word(chain)} {_iptables(match)}" for match in matches]
        program = _program(tool, family, firewall.tool) + ("" if table == "filter" else f" -t {_word(table)}")
        commands = [f"{program} {rule}" for rule in rules]
        lines = "".join(f"{rule}\\n" for rule in rules)
        save = f"sed -i {shlex.quote(f'/^[*]{table}/,/^COMMIT/s|^COMMIT|{lines}&|')} {file}"
    return " && ".join(commands) + (f" && {save}" if place in firewall.saved else UNTIL_REBOOT)


def _program(tool: Tool, family: str, plain: Tool | None) -> str:
    name = "iptables" if tool is plain else str(tool)
    return name.replace("ip", "ip6", 1) if family == "ip6" else name


def _iptables(match: _Match) -> str:
    if not match.ports:
        return " ".join((*(f"-{direction[0]} {INTERFACE}" for direction in match.directions), "-j ACCEPT"))
    end = f" -{'d' if match.outgoing else 's'} {','.join(match.others)}" if match.others else ""
    option = "--dport" if len(match.ports) == 1 else "-m multiport --dports"
    packets = f"-p {match.protocol}{end} {option} {','.join(map(str, match.ports))}"
    return f"{packets} -j ACCEPT" if match.accept else f"! -i lo {packets} -j DROP"


def _nft(match: _Match, family: str) -> str:
    if not match.ports:
        return " ".join((*(f"{direction[0]}ifname {INTERFACE}" for direction in match.directions), "accept"))
    end = f"{family} {'daddr' if match.outgoing else 'saddr'} {_set(match.others)} " if match.others else ""
    packets = f"{end}{match.protocol} dport {_set(match.ports)}"
    return f"{packets} accept" if match.accept else f"iifname ne lo {packets} drop"


def _set(values: Sequence[object]) -> str:
    return str(values[0]) if len(values) == 1 else f"{{ {', '.join(map(str, values))} }}"


def _word(text: str) -> str:
    """A name from a host, quoted for a command that users may paste."""
    return shlex.quote(one_line(text, limit=60))
