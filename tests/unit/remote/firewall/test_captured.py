"""Tests complete rule sets that Debian 11 printed: ufw, firewalld, and a mixture by hand."""

from __future__ import annotations

from pathlib import Path

import pytest

from overweave.core.command import CommandResult, query
from overweave.remote.facts.net.firewall import question
from overweave.remote.firewall.rules import Tool

from .packets import evaluate_packet
from .packets import make_packet as between

CAPTURED = Path(__file__).parent / "captured"
UFW_DROP_POLICY = "policy of INPUT"
FIREWALLD_REJECT_RULE = "reject with icmpx type admin-prohibited"
RAW_TABLE_DROP_RULE = (
    "-A PREROUTING -s 10.96.3.12/32 -p udp -m multiport --dports 7946,8000:9000 "
    '-m comment --comment "it\\\'s \\"odd\\"" -j DROP'
)


def load_captured_firewall(name):
    """Parse a host's firewall from captured command output."""
    answers = ["iptables v1.8.7 (nf_tables)"]
    for kind in ("iptables", "legacy", "json", "nft", "saved"):
        path = CAPTURED / f"{name}.{kind}"
        answers.append(path.read_text() if path.exists() else "")
    return question.parse([CommandResult(query("x"), 0, text, "") for text in answers])


def make_peer_packet(text, peer="10.96.3.12"):
    return between(text, peer=peer)


@pytest.mark.parametrize(
    ("name", "sent", "found"),
    [
        ("ufw", "udp 4789", [UFW_DROP_POLICY]),
        ("ufw", "tcp 7946", [UFW_DROP_POLICY]),
        ("ufw", "tcp 22", "passes"),
        ("ufw", "udp 4789 out", "passes"),
        ("firewalld", "udp 4789", [FIREWALLD_REJECT_RULE]),
        ("firewalld", "tcp 8500", [FIREWALLD_REJECT_RULE]),
        ("firewalld", "tcp 22", "passes"),
        ("firewalld", "udp 4789 out", "passes"),
        ("mixed", "udp 4789", ["-A INPUT -p udp -m udp --dport 4789 -m limit --limit 5/sec -j DROP ?",
                               "policy of input"]),
        ("mixed", "udp 7946", [RAW_TABLE_DROP_RULE]),
        ("mixed", "tcp 7946",
         ["-A INPUT -p tcp -m tcp --dport 7946 -j REJECT --reject-with icmp-port-unreachable"]),
        ("mixed", "tcp 8500", "passes"),
        ("mixed", "tcp 22", "passes"),
        ("mixed", "tcp 23", ["policy of input"]),
        ("mixed", "udp 4789 out",
         ["udp dport 4789 ip daddr != { 10.1.0.0/16, 10.2.0.5 } counter packets 0 bytes 0 reject"]),
    ],
)  # fmt: skip
def test_rules_that_drop_a_packet_are_identified_in_real_ufw_and_firewalld_rulesets(name, sent, found):
    assert evaluate_packet(load_captured_firewall(name).tables, make_peer_packet(sent)) == found


def test_ufw_filter_table_is_read_through_iptables_not_nft():
    """nft's output omits what iptables extensions match, so ufw would seem able to drop any packet."""
    tables = load_captured_firewall("ufw").tables
    assert {t.tool for t in tables if t.name == "filter" and t.family == "ip"} == {Tool.IPTABLES_NFT}


def test_nftables_iptables_nft_and_iptables_legacy_rules_on_same_host_are_all_read():
    firewall = load_captured_firewall("mixed")
    assert (firewall.tool, firewall.problem) == (Tool.IPTABLES_NFT, "")
    assert {t.tool for t in firewall.tables} == set(Tool)
