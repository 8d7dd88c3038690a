"""Tests how packets go through chains with jumps, returns, loops and unknown rules."""

from __future__ import annotations

import pytest

from overweave.remote.firewall.evaluate import find_packet_drops
from overweave.remote.firewall.rules import ALWAYS, NEVER, UNKNOWN, Chain, Rule, RuleAction, Table, Tool

from .packets import evaluate_packet, make_packet

CONDITIONS_BY_PREFIX = {"": (), "always": (ALWAYS,), "never": (UNKNOWN, NEVER), "perhaps": (ALWAYS, UNKNOWN)}


def make_chain(name, text, **more):
    """Build a chain with one rule per word, such as "drop", "never:accept" or "jump>other".

    The word is also the rule's text.
    """
    rules = []
    for word in text.split():
        condition, _, statement = word.rpartition(":")
        action, _, target = statement.partition(">")
        rules.append(Rule(word, CONDITIONS_BY_PREFIX[condition], RuleAction(action), target))
    return Chain(name, tuple(rules), **more)


def make_table(**chains):
    """Build a table in which the chains "input" and "output" are attached to their hooks.

    A leading "policy=drop" sets a chain's policy.
    """
    built_chains = {}
    for name, text in chains.items():
        policy, text = (
            (RuleAction.DROP, text[11:]) if text.startswith("policy=drop") else (RuleAction.ACCEPT, text)
        )
        built_chains[name] = make_chain(
            name, text, hook=name if name in ("input", "output") else "", policy=policy
        )
    return Table(Tool.NFT, "ip", "t", built_chains)


@pytest.mark.parametrize(
    ("chains", "found"),
    [
        ({"input": ""}, "passes"),
        ({"input": "policy=drop"}, ["policy of input"]),
        ({"input": "accept drop"}, "passes"),
        ({"input": "never:accept drop accept"}, ["drop"]),
        ({"input": "nothing never:drop"}, "passes"),
        ({"input": "perhaps:accept drop"}, ["drop ?"]),
        ({"input": "perhaps:drop accept"}, ["perhaps:drop ?"]),
        ({"input": "perhaps:drop always:drop"}, ["always:drop"]),
        ({"input": "policy=drop perhaps:drop"}, ["policy of input"]),
        ({"input": "policy=drop perhaps:accept"}, ["policy of input ?"]),
        ({"input": "policy=drop jump>a", "a": "never:accept"}, ["policy of input"]),
        ({"input": "policy=drop jump>a", "a": "accept"}, "passes"),
        ({"input": "jump>a drop", "a": "return accept"}, ["drop"]),
        ({"input": "jump>a drop", "a": "perhaps:return accept"}, ["drop ?"]),
        ({"input": "goto>a drop", "a": "return"}, "passes"),
        ({"input": "policy=drop goto>a accept", "a": ""}, ["policy of input"]),
        ({"input": "jump>a drop", "a": "goto>b accept", "b": ""}, ["drop"]),
        ({"input": "perhaps:goto>a accept", "a": "drop"}, ["drop ?"]),
        ({"input": "perhaps:jump>a accept", "a": "drop"}, ["drop ?"]),
        ({"input": "policy=drop return accept"}, ["policy of input"]),
        ({"input": "unknown accept"}, ["unknown ?"]),
        ({"input": "jump>nowhere drop"}, ["jump>nowhere ?"]),
        ({"input": "jump>a drop", "a": "jump>b", "b": "jump>a"}, ["drop ?"]),
        ({"input": "jump>input drop"}, ["drop ?"]),
        ({"output": "drop"}, "passes"),
        ({"stray": "drop"}, "passes"),
    ],
)  # fmt: skip
def test_packet_simulation_honours_jump_return_chain_policy_and_rules_that_may_match(chains, found):
    assert evaluate_packet([make_table(**chains)], make_packet("udp 4789")) == found


def test_outgoing_packet_uses_output_hook_not_input():
    assert (
        evaluate_packet([make_table(input="drop", output="accept drop")], make_packet("udp 4789 out"))
        == "passes"
    )
    assert evaluate_packet([make_table(input="accept", output="drop")], make_packet("udp 4789 out")) == [
        "drop"
    ]


def test_dropping_rules_from_all_tables_are_listed_in_netfilter_hook_and_priority_order():
    tables = [
        Table(Tool.NFT, "ip", name, {"c": make_chain("c", f"always:{act}", hook=hook, priority=priority)})
        for name, act, hook, priority in [
            ("late", "drop", "input", 10), ("early", "drop", "input", -10), ("open", "accept", "input", 0),
            ("first", "drop", "prerouting", 300),
        ]
    ]  # fmt: skip
    assert [d.table.name for d in find_packet_drops(tables, make_packet("udp 4789"))] == [
        "first",
        "early",
        "late",
    ]


def test_result_for_dropped_packet_lists_the_chains_it_traversed():
    filter_table = make_table(input="jump>a never:jump>b jump>c drop", a="", b="", c="jump>a")
    (found,) = find_packet_drops([filter_table], make_packet("udp 4789"))
    assert found.path == ("input", "a", "c")


def test_evaluation_terminates_on_huge_or_deeply_nested_rulesets():
    huge_table = make_table(
        input=" ".join(f"jump>c{n}" for n in range(400)), **{f"c{n}": "nothing " * 400 for n in range(400)}
    )
    assert evaluate_packet([huge_table], make_packet("udp 4789")) == "passes"
    deep = {f"c{n}": f"jump>c{n + 1}" for n in range(5000)}
    assert evaluate_packet([make_table(input="jump>c0 drop", **deep)], make_packet("udp 4789")) == ["drop ?"]
