"""Writes the command that lets dropped packets through, for the firewall that the host uses."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from ipaddress import IPv4Interface, collapse_addresses
from ipaddress import IPv4Network as Network

from overweave.core.printable import one_line

from .judge import Dropped
from .rules import Packet, Tool

OF_FIREWALLD = re.compile(r"(?:PREROUTING|INPUT|OUTPUT)_(?:direct|dispatch|ZONES|POLICIES(?:_pre|_post)?)")
"""Chains that firewalld makes with iptables. They lead to those of zones and policies: `INPUT_ZONES` up to
1.x, `INPUT_POLICIES` from 2.0, and `INPUT_dispatch` from 2.5 on."""
RULES_OF = re.compile(r"(?:filter_)?IN_(.+?)(?:_to_HOST|_pre|_log|_deny|_allow|_post)?")
"""A chain with incoming packets of a zone or a policy."""
OWN_RULES = ("_pre", "_deny", "_post")
"""The chains with rules by which somebody wants packets to be dropped."""
IPTABLES = {Tool.IPTABLES_NFT: "iptables-nft", Tool.IPTABLES_LEGACY: "iptables-legacy"}


def ruler(dropped: Dropped) -> str:
    """The program that manages the rules of this chain. ``ufw`` and ``firewalld`` would undo changes that are
    not made through them."""
    if any(name.startswith("ufw-") for name in dropped.path):
        return "ufw"
    if dropped.table.name == "firewalld" or any(map(OF_FIREWALLD.fullmatch, dropped.path)):
        return "firewalld"
    return {Tool.NFT: "nft", Tool.IPTABLES_LEGACY: "iptables-legacy"}.get(dropped.table.tool, "iptables")


def culprit(dropped: Dropped) -> str:
    """The rule and its table, as the subject of a sentence."""
    where = f"table {one_line(dropped.table.name, 60)} ({ruler(dropped)})"
    if dropped.rule is None:
        return f"the policy of {one_line(dropped.chain.name, 60)}, {where},"
    return f"`{one_line(dropped.rule.text, 300)}`, {where},"


def remedy(
    dropped: Dropped, packets: Sequence[Packet], *, own: IPv4Interface | None, tool: Tool | None
) -> str:
    """The command that lets all of ``packets`` through the chain that drops them.

    ``own`` is the address of this host with its network, or None to open the ports for all addresses.
    ``tool`` is the variant that plain `iptables` runs.
    """
    outgoing = packets[0].outgoing
    others = _others(packets, own) if own else []
    by_protocol: dict[str, list[int]] = {}
    for packet in packets:
        ports = by_protocol.setdefault(packet.protocol, [])
        if packet.port not in ports:
            ports.append(packet.port)
    match ruler(dropped):
        case "ufw":
            return " && ".join(
                _ufw(dropped, protocol, ports, other, outgoing=outgoing)
                for protocol, ports in by_protocol.items()
                for other in others or ["any"]
            )
        case "firewalld":
            return _firewalld(dropped, by_protocol, outgoing=outgoing)
        case "nft":
            return " && ".join(
                _nft(dropped, protocol, ports, others, outgoing=outgoing)
                for protocol, ports in by_protocol.items()
            )
    return " && ".join(
        _iptables(dropped, protocol, ports, others, tool, outgoing=outgoing)
        for protocol, ports in by_protocol.items()
    )


def _others(packets: Sequence[Packet], own: IPv4Interface) -> list[str]:
    """The addresses of the peers, or the host's own network if all of them are in it."""
    peers = {packet.destination if packet.outgoing else packet.source for packet in packets}
    if len(peers) > 1 and all(peer in own.network for peer in peers):
        return [str(own.network)]
    networks = collapse_addresses(Network(peer) for peer in peers)
    return [str(n.network_address) if n.prefixlen == 32 else str(n) for n in networks]


def _ufw(dropped: Dropped, protocol: str, ports: Sequence[int], other: str, *, outgoing: bool) -> str:
    # If a rule of the user drops the packet, a new one at the end would come too late.
    own_rule = dropped.rule is not None and "-A ufw-user-" in dropped.rule.text
    where = "insert 1 " if own_rule else ""
    listed = ",".join(map(str, ports))
    if outgoing:
        return f"ufw {where}allow out proto {protocol} to {other} port {listed}"
    if other == "any":
        return f"ufw {where}allow {listed}/{protocol}"
    return f"ufw {where}allow proto {protocol} from {other} to any port {listed}"


def _firewalld(dropped: Dropped, by_protocol: dict[str, list[int]], *, outgoing: bool) -> str:
    if outgoing:
        return "see `firewall-cmd --list-all-policies` and `firewall-cmd --direct --get-all-rules`"
    chain = _chain_of(dropped)
    if chain.endswith("_direct"):
        return "remove the rule that denies it: see `firewall-cmd --direct --get-all-rules`"
    kind, name = _owner(dropped, chain)
    option = f" --{kind}={shlex.quote(name)}" if name else ""
    if chain.endswith(OWN_RULES):
        return f"remove the rule that denies it: see `firewall-cmd{option} --list-rich-rules`"
    ports = " ".join(
        f"--add-port={port}/{protocol}" for protocol, ports_of in by_protocol.items() for port in ports_of
    )
    return f"firewall-cmd --permanent{option} {ports} && firewall-cmd --reload"


def _chain_of(dropped: Dropped) -> str:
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


def _iptables(
    dropped: Dropped,
    protocol: str,
    ports: Sequence[int],
    others: Sequence[str],
    tool: Tool | None,
    *,
    outgoing: bool,
) -> str:
    program = "iptables" if dropped.table.tool is tool else IPTABLES[dropped.table.tool]
    table = "" if dropped.table.name == "filter" else f" -t {_word(dropped.table.name)}"
    end = f" -{'d' if outgoing else 's'} {','.join(others)}" if others else ""
    port = f"--dport {ports[0]}" if len(ports) == 1 else f"-m multiport --dports {','.join(map(str, ports))}"
    return f"{program}{table} -I {_word(dropped.chain.name)} -p {protocol}{end} {port} -j ACCEPT"


def _nft(
    dropped: Dropped, protocol: str, ports: Sequence[int], others: Sequence[str], *, outgoing: bool
) -> str:
    end = f" ip {'daddr' if outgoing else 'saddr'} {_set(others)}" if others else ""
    where = f"{dropped.table.family} {_word(dropped.table.name)} {_word(dropped.chain.name)}"
    return f"nft insert rule {where}{end} {protocol} dport {_set(ports)} accept"


def _set(values: Sequence[object]) -> str:
    return str(values[0]) if len(values) == 1 else shlex.quote(f"{{ {', '.join(map(str, values))} }}")


def _word(text: str) -> str:
    """A name from a host, quoted for a command that users may paste."""
    return shlex.quote(one_line(text, limit=60))
