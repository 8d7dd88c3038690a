"""Tests the tables of an engine with the firewall backend nftables."""

from __future__ import annotations

import pytest

from overweave.core.command import CommandResult
from overweave.remote.facts.net.firewall import question
from overweave.traffic.trace.on_host import find_isolation_rule

from .test_nft import MAYBE, PASSES, evaluate_ruleset, make_match, make_ruleset

NAMELESS_CHAIN_RULE = (make_match("udp dport", 4789), "goto {\n\t\t\tmeta mark set 0x00000000\n\t\t}")


def read_firewall(ruleset, listing=""):
    outputs = ("iptables v1.8.13 (nf_tables)", "", "", ruleset, listing, "")
    return question.parse(
        [CommandResult(q, 0, out, "") for q, out in zip(question.queries, outputs, strict=True)]
    )


@pytest.mark.parametrize(("sent", "found"), [("udp 4789", MAYBE), ("tcp 22", PASSES)])
def test_statement_that_nft_prints_as_text_is_unknown_and_no_error(sent, found):
    assert evaluate_ruleset(make_ruleset(NAMELESS_CHAIN_RULE), sent) == found


def test_table_for_encrypted_overlays_is_no_obstacle():
    firewall = read_firewall(
        make_ruleset(NAMELESS_CHAIN_RULE, family="ip").replace('"t"', '"docker-overlay"')
    )
    assert (firewall.problem, firewall.tables) == ("", ())


@pytest.mark.parametrize(
    ("verdict", "bridge", "isolates"), [("drop", "b", 1), ("accept", "b", 0), ("drop", "a", 0)]
)
def test_trace_finds_the_rule_that_keeps_containers_apart(verdict, bridge, isolates):
    text = f'iifname "b" counter packets 0 bytes 0 {verdict} comment "ICC"'
    ruleset = make_ruleset((make_match("meta iifname", "b"), {verdict: None}), family="ip")
    firewall = read_firewall(
        ruleset.replace('"t"', '"docker-bridges"').replace('"c"', '"filter-forward-in__b"'),
        f"table ip docker-bridges {{\n\t\t{text} # handle 0\n",
    )
    assert find_isolation_rule(firewall, bridge) == text * isolates
