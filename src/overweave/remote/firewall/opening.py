"""Overweave's own rules in a host's firewall: where they go, and the script that writes them. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator
from ipaddress import ip_network

from overweave.core.grouping import group_by_key
from overweave.core.render import read_bundled_script, render_template
from overweave.remote.ask_systemd import ASK_SYSTEMD
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.installed.openings import (
    FIREWALLD,
    FOLDER,
    IN,
    OUT,
    RECORD,
    RELAY,
    SCRIPT,
    TUNNEL_IN,
    TUNNEL_OUT,
    UFW,
    Openings,
    RuleLocation,
)
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.firewall import Firewall

from .evaluate import PacketDrop
from .remedy import find_dropping_zone, identify_firewall_manager, summarize_addresses
from .rules import Tool

RICH_RULE_PRIORITY = -4789
"""Marks our rich rules, which have no comment, and puts them before the zone's own."""
_TUNNEL_SIDES = {TUNNEL_IN: "i", TUNNEL_OUT: "o", RELAY: "io"}


def choose_rule_location(dropped: PacketDrop, traffic: str, firewall: Firewall) -> RuleLocation | None:
    """Return where in a host's firewall to add a rule that accepts a dropped packet. ``traffic`` is the
    packet's direction, one of `TRAFFIC`, such as "in" or "tunnel out".

    Return None if the user has to fix the drop by hand, because it happens before routing, in a table
    meant for rewriting packets, or in a firewalld policy or direct rule.
    """
    table, chain = dropped.table, dropped.chain
    if chain.hook not in ("input", "output", "forward"):
        return None
    match identify_firewall_manager(dropped):
        case "ufw" if traffic != RELAY:
            place = RuleLocation(UFW, table.family)
        case "firewalld" if zone := find_dropping_zone(dropped):
            place = RuleLocation(FIREWALLD, table=zone if traffic == IN else "")
        case kind if kind == "nft" or (kind.startswith("ip") and table.name == "filter"):
            key = (table.tool, table.family, table.name, chain.name)
            place = RuleLocation(*key, firewall.saved.get(key, ""))
        case _:
            return None
    return place if place.is_valid else None


def render_transition_script(former: Openings, wanted: Openings) -> str:
    """Render the shell script that changes Overweave's firewall rules on a host from ``former`` to
    ``wanted``.

    It is safe to run again, also after an interruption: until it is done, the host's record.json lists both
    sets of rules.
    """
    kept = {place for place, _ in wanted.places}
    lines = [
        _read_shell_functions(),
        f"(umask 022 && mkdir -p {FOLDER})",
        _format_shell_call("save", RECORD, (former | wanted).text()),
        *(
            _format_apply_call(p, "")
            for p in sorted({p for p, _ in former.places} - kept, key=lambda p: p.words)
        ),
    ]
    if wanted:
        lines += [_format_shell_call("save", SCRIPT, _render_rules_script(wanted)), f"sh {SCRIPT} open"]
        lines.append(_format_shell_call("save", RECORD, wanted.text()))
    else:
        lines += ["at_boot ''", f"rm -r {FOLDER}", 'rmdir "${folder%/*}" 2> /dev/null || :']
    return "\n".join(lines) + "\n"


def _render_rules_script(openings: Openings) -> str:
    """Render rules.sh, which adds Overweave's accept rules to a host's firewall. It also installs a systemd
    unit if nothing else would restore them at boot."""
    lines = [_read_shell_functions()]
    places = group_by_key(sorted(openings.places, key=lambda entry: (entry[0].words, entry[1])))
    for place, kinds in places.items():
        rules = (rule for traffic in kinds for rule in _render_accept_rules(place, traffic, openings))
        lines.append(_format_apply_call(place, "\n".join(rules)))
    unsaved = any(place.chain and not place.file for place in places)
    lines.append(
        _format_shell_call(
            "at_boot",
            render_template("remote/firewall/firewall.service.j2", script=SCRIPT).strip() if unsaved else "",
        )
    )
    return "\n".join(lines)


def _read_shell_functions() -> str:
    """Return the shell functions that change a firewall, and those that they call."""
    functions = read_bundled_script("remote/firewall/firewall.sh")
    return functions + read_bundled_script("remote/install-unit.sh") + ASK_SYSTEMD


def _format_shell_call(*words: str) -> str:
    return shlex.join(words)


def _format_apply_call(place: RuleLocation, rules: str) -> str:
    """Return the call of the function in firewall.sh that sets Overweave's rules at a location. Empty
    ``rules`` remove them."""
    ipv6_suffix = "6" if place.family == "ip6" else ""
    if place.kind == UFW:
        return _format_shell_call("in_ufw", ipv6_suffix, rules)
    if place.kind == FIREWALLD:
        # Several kinds of traffic need the one interface.
        return (
            _format_shell_call("in_zone", place.table, rules)
            if place.table
            else _format_shell_call("in_trusted_zone", rules and INTERFACE)
        )
    if place.kind == Tool.NFT:
        return _format_shell_call("in_nftables", place.family, place.table, place.chain, place.file, rules)
    return _format_shell_call(
        "in_iptables", place.kind.replace("ip", f"ip{ipv6_suffix}", 1), place.chain, place.file, rules
    )


def _render_accept_rules(place: RuleLocation, traffic: str, openings: Openings) -> Iterator[str]:
    """Yield the rules that accept one kind of ``traffic`` (from or to peers, or through the tunnel), in the
    syntax of the firewall at ``place``."""
    if traffic in _TUNNEL_SIDES:
        yield _render_tunnel_rule(place, _TUNNEL_SIDES[traffic])
        return
    outgoing = traffic == OUT
    ports = join_ports_by_protocol(openings.peer_ports if outgoing else openings.ports)
    for family, version in (("ip", 4), ("ip6", 6)):
        peers = summarize_addresses([peer for peer in openings.peers if peer.version == version])
        if not peers or place.family not in (family, "inet", ""):
            continue
        if place.kind == UFW:
            yield from (_render_ufw_rule(peer, *port, outgoing) for peer in peers for port in ports.items())
        elif place.kind == FIREWALLD:
            yield from (
                _render_firewalld_rule(peer, port) for peer in peers for port in sorted(openings.ports)
            )
        elif place.kind == Tool.NFT:
            address_match = f"{family} {'daddr' if outgoing else 'saddr'} {{ {', '.join(peers)} }}"
            for protocol, port_list in ports.items():
                yield (
                    f"{address_match} "
                    f"{f'{protocol} dport {{ {port_list} }}' if port_list else 'meta l4proto 50'} accept"
                )
        else:
            # Two chains, so that no other packet has to pass a rule for each host.
            own_chain = f"OVERWEAVE-{place.chain}"
            yield from (
                f"-A {own_chain} {_format_port_match(*port)} -j {own_chain}-HOSTS" for port in ports.items()
            )
            yield from (
                f"-A {own_chain}-HOSTS {_format_address_match(peer, outgoing)} -j ACCEPT" for peer in peers
            )


def join_ports_by_protocol(ports: Collection[Port]) -> dict[str, str]:
    """Return the comma-separated port numbers of each protocol; "" for ESP."""
    by_protocol = group_by_key((port.protocol, port.number) for port in sorted(ports))
    return {
        protocol: ",".join(str(n) for n in port_numbers if n)
        for protocol, port_numbers in by_protocol.items()
    }


def _render_tunnel_rule(place: RuleLocation, sides: str) -> str:
    """Render the rule that accepts all traffic on the tunnel's interface. ``sides`` has "i" for input, "o"
    for output, or both.

    Only the fleet's hosts can send through the tunnel, so one rule serves all their ports.
    """
    if place.kind == Tool.NFT:
        return "".join(f'{side}ifname "{INTERFACE}" ' for side in sides) + "accept"
    rule = "".join(f"-{side} {INTERFACE} " for side in sides) + "-j ACCEPT"
    if place.kind != UFW:
        return f"-A OVERWEAVE-{place.chain} {rule}"
    direction = "in" if sides == "i" else "out"
    return f"allow any any 0.0.0.0/0 any 0.0.0.0/0 {direction}_{INTERFACE}|-A ufw-user-{direction}put {rule}"


def _render_ufw_rule(peer: str, protocol: str, ports: str, outgoing: bool) -> str:
    """Render a rule that allows ports from or to a peer, as ufw's rule tuple and its iptables line, joined by
    a vertical bar."""
    anywhere, ipv6_suffix = ("::/0", "6") if ":" in peer else ("0.0.0.0/0", "")
    addresses, direction = (f"{peer} any {anywhere}", "out") if outgoing else (f"{anywhere} any {peer}", "in")
    rule = (
        f"-A ufw{ipv6_suffix}-user-{direction}put {_format_address_match(peer, outgoing)} "
        f"{_format_port_match(protocol, ports)} -j ACCEPT"
    )
    return f"allow {protocol} {ports or 'any'} {addresses} {direction}|{rule}"


def _render_firewalld_rule(peer: str, port: Port) -> str:
    port_match = (
        f'port port="{port.number}" protocol="{port.protocol}"' if port.number else 'protocol value="esp"'
    )
    family = "ipv6" if ":" in peer else "ipv4"
    return (
        f'rule priority="{RICH_RULE_PRIORITY}" family="{family}" source address="{peer}" {port_match} accept'
    )


def _format_address_match(peer: str, outgoing: bool) -> str:
    """Return the iptables option that matches a peer: -d if ``outgoing``, else -s."""
    return f"-{'d' if outgoing else 's'} {ip_network(peer)}"


def _format_port_match(protocol: str, ports: str) -> str:
    if "," in ports:
        return f"-p {protocol} -m multiport --dports {ports}"
    return f"-p {protocol} -m {protocol} --dport {ports}" if ports else f"-p {protocol}"
