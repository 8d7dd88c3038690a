"""Overweave's own rules in a host's firewall: where they go, and the script that writes them. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator
from ipaddress import ip_network

from overweave.core.grouping import grouped
from overweave.core.render import render, script
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.firewall import Firewall
from overweave.remote.facts.openings import (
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
    Place,
)
from overweave.remote.facts.tunnel import INTERFACE

from .evaluate import Dropped
from .remedy import listed, managed_by, zone_of
from .rules import Tool

PRIORITY = -4789
"""Marks our rich rules, which have no comment, and puts them before the zone's own."""
_INTERFACES = {TUNNEL_IN: "i", TUNNEL_OUT: "o", RELAY: "io"}


def place_for(dropped: Dropped, traffic: str, firewall: Firewall) -> Place | None:
    """Where a rule lets such packets through. None if that is for the user: in tables that only rewrite
    packets, before routing, and in the policies and direct rules of firewalld."""
    table, chain = dropped.table, dropped.chain
    if chain.hook not in ("input", "output", "forward"):
        return None
    match managed_by(dropped):
        case "ufw" if traffic != RELAY:
            place = Place(UFW, table.family)
        case "firewalld" if zone := zone_of(dropped):
            place = Place(FIREWALLD, table=zone if traffic == IN else "")
        case kind if kind == "nft" or (kind.startswith("ip") and table.name == "filter"):
            key = (table.tool, table.family, table.name, chain.name)
            place = Place(*key, firewall.saved.get(key, ""))
        case _:
            return None
    return place if place.is_valid else None


def transition(former: Openings, wanted: Openings) -> str:
    """The shell script that replaces one set of rules by another. It may run twice, and from any state in
    between: until it is done, the record has both."""
    kept = {place for place, _ in wanted.places}
    lines = [
        script("firewall.sh"),
        f"(umask 022 && mkdir -p {FOLDER})",
        _call("save", RECORD, (former | wanted).text()),
        *(_call_for(p, "") for p in sorted({p for p, _ in former.places} - kept, key=lambda p: p.words)),
    ]
    if wanted:
        lines += [_call("save", SCRIPT, _script(wanted)), f"sh {SCRIPT} open"]
        lines.append(_call("save", RECORD, wanted.text()))
    else:
        lines += ["at_boot ''", f"rm -r {FOLDER}", 'rmdir "${folder%/*}" 2> /dev/null || :']
    return "\n".join(lines) + "\n"


def _script(openings: Openings) -> str:
    lines = [script("firewall.sh")]
    places = grouped(sorted(openings.places, key=lambda one: (one[0].words, one[1])))
    for place, kinds in places.items():
        rules = (rule for traffic in kinds for rule in _rules(place, traffic, openings))
        lines.append(_call_for(place, "\n".join(rules)))
    unsaved = any(place.chain and not place.file for place in places)
    lines.append(_call("at_boot", render("firewall.service.j2", script=SCRIPT).strip() if unsaved else ""))
    return "\n".join(lines)


def _call(*words: str) -> str:
    return shlex.join(words)


def _call_for(place: Place, rules: str) -> str:
    six = "6" if place.family == "ip6" else ""
    if place.kind == UFW:
        return _call("in_ufw", six, rules)
    if place.kind == FIREWALLD:
        # Several kinds of traffic need the one interface.
        return (
            _call("in_zone", place.table, rules)
            if place.table
            else _call("in_trusted_zone", rules and INTERFACE)
        )
    if place.kind == Tool.NFT:
        return _call("in_nftables", place.family, place.table, place.chain, place.file, rules)
    return _call("in_iptables", place.kind.replace("ip", f"ip{six}", 1), place.chain, place.file, rules)


def _rules(place: Place, traffic: str, openings: Openings) -> Iterator[str]:
    if traffic in _INTERFACES:
        yield _for_tunnel(place, _INTERFACES[traffic])
        return
    outgoing = traffic == OUT
    ports = numbers(openings.peer_ports if outgoing else openings.ports)
    for family, version in (("ip", 4), ("ip6", 6)):
        peers = listed([peer for peer in openings.peers if peer.version == version])
        if not peers or place.family not in (family, "inet", ""):
            continue
        if place.kind == UFW:
            yield from (_ufw(peer, *port, outgoing) for peer in peers for port in ports.items())
        elif place.kind == FIREWALLD:
            yield from (_rich(peer, port) for peer in peers for port in sorted(openings.ports))
        elif place.kind == Tool.NFT:
            ends = f"{family} {'daddr' if outgoing else 'saddr'} {{ {', '.join(peers)} }}"
            for protocol, its in ports.items():
                yield f"{ends} {f'{protocol} dport {{ {its} }}' if its else 'meta l4proto 50'} accept"
        else:
            # Two chains, so that no other packet has to pass a rule for each host.
            own = f"OVERWEAVE-{place.chain}"
            yield from (f"-A {own} {_ports(*port)} -j {own}-HOSTS" for port in ports.items())
            yield from (f"-A {own}-HOSTS {_address(peer, outgoing)} -j ACCEPT" for peer in peers)


def numbers(ports: Collection[Port]) -> dict[str, str]:
    """The ports of each protocol, with commas; "" for ESP."""
    by_protocol = grouped((port.protocol, port.number) for port in sorted(ports))
    return {protocol: ",".join(str(n) for n in its if n) for protocol, its in by_protocol.items()}


def _for_tunnel(place: Place, sides: str) -> str:
    """Only the fleet's hosts can send through the tunnel, so one rule serves all their ports."""
    if place.kind == Tool.NFT:
        return "".join(f'{side}ifname "{INTERFACE}" ' for side in sides) + "accept"
    rule = "".join(f"-{side} {INTERFACE} " for side in sides) + "-j ACCEPT"
    if place.kind != UFW:
        return f"-A OVERWEAVE-{place.chain} {rule}"
    direction = "in" if sides == "i" else "out"
    return f"allow any any 0.0.0.0/0 any 0.0.0.0/0 {direction}_{INTERFACE}|-A ufw-user-{direction}put {rule}"


def _ufw(peer: str, protocol: str, ports: str, outgoing: bool) -> str:
    anywhere, six = ("::/0", "6") if ":" in peer else ("0.0.0.0/0", "")
    ends, direction = (f"{peer} any {anywhere}", "out") if outgoing else (f"{anywhere} any {peer}", "in")
    rule = f"-A ufw{six}-user-{direction}put {_address(peer, outgoing)} {_ports(protocol, ports)} -j ACCEPT"
    return f"allow {protocol} {ports or 'any'} {ends} {direction}|{rule}"


def _rich(peer: str, port: Port) -> str:
    what = f'port port="{port.number}" protocol="{port.protocol}"' if port.number else 'protocol value="esp"'
    family = "ipv6" if ":" in peer else "ipv4"
    return f'rule priority="{PRIORITY}" family="{family}" source address="{peer}" {what} accept'


def _address(peer: str, outgoing: bool) -> str:
    return f"-{'d' if outgoing else 's'} {ip_network(peer)}"


def _ports(protocol: str, ports: str) -> str:
    if "," in ports:
        return f"-p {protocol} -m multiport --dports {ports}"
    return f"-p {protocol} -m {protocol} --dport {ports}" if ports else f"-p {protocol}"
