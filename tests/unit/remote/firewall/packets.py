"""Packets between 10.0.0.11, the host with the rules, and its peers, and the verdict on them."""

from __future__ import annotations

from ipaddress import IPv4Address

from overweave.remote.firewall.evaluate import find_packet_drops
from overweave.remote.firewall.rules import Packet

HOST_ADDRESS = "10.0.0.11"
PEER_ADDRESS = "10.0.0.12"


def make_packet(text, *, peer=PEER_ADDRESS, interface="eth0"):
    """Build a packet from a short description.

    ``udp 4789`` comes in from a peer, ``udp 4789 out`` goes to it.
    """
    protocol, port, *out = text.split()
    host_address, peer_address = IPv4Address(HOST_ADDRESS), IPv4Address(peer)
    ends = (host_address, peer_address) if out else (peer_address, host_address)
    return Packet(protocol, *ends, int(port), interface, bool(out))


def evaluate_packet(tables, sent):
    """Return "passes", or the rule or policy of each chain that drops the packet.

    A trailing "?" marks a drop that is not certain.
    """
    found = [
        f"{d.rule.text if d.rule else f'policy of {d.chain.name}'}{'' if d.certain else ' ?'}"
        for d in find_packet_drops(tables, sent)
    ]
    return found or "passes"
