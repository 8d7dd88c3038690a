"""A policy from the inventory to its verdicts. What the kernel makes of it: tests/lab/test_policy.py."""

from __future__ import annotations

import contextlib
import itertools
import json
from random import Random

import pytest
import yaml
from hypothesis import given
from tests import policy_model
from tests.policy_model import Party
from tests.unit.agent.test_routed_names import JSON

from overweave.agent.policy import CLOSED, End, Policy, parse_policy, policy_text, read_policy, terms_of
from overweave.agent.policy_tables import tables
from overweave.agent.routed_config import Config, Member
from overweave.agent.routed_names import Container
from overweave.core.errors import BadInventory
from overweave.inventory.load import load_fleet, parse_fleet

MEMBERS = (Member(1, "host1", "10.0.0.1"), Member(2, "host2", "10.0.0.2"))
CONFIG = Config("net", "10.211.0.0/16", "", 24, "vxlan", 8472, 1450, 1, MEMBERS, number=1)


def rules_of(policy):
    return parse_fleet(yaml.safe_dump({"hosts": ["host1", "host2"], "policy": policy})).policy


@pytest.mark.parametrize("seed", range(40))
def test_verdicts_are_those_of_the_model(seed):
    random = Random(seed)
    parties = [
        Party(f"c{n}", f"10.211.{1 + n % 2}.{n + 2}", policy_model.random_labels(random)) for n in range(4)
    ]
    written = policy_model.random_policy(
        random, ["c0", "c1"], ["host1", "host2"], ["10.0.0.0/8", "192.0.2.7"]
    )
    parties += [Party("", "10.211.2.1", host="host2"), Party("", "192.0.2.7"), Party("", "10.9.9.9")]
    rules = rules_of(written)
    assert parse_policy(policy_text(rules)) == rules
    policy = Policy(rules, CONFIG)
    ports = (("tcp", 81), ("tcp", 90), ("udp", 81), ("udp", 82), ("icmp", 0))
    for pair, port in itertools.product(itertools.permutations(parties, 2), ports):
        ends = (End(p.address, frozenset() if p.labels is None else terms_of(p.name, p.labels)) for p in pair)
        wanted = policy_model.allows(written, CONFIG.ranges, *pair, *port)
        assert (policy.denial(*ends, *port) is None) == wanted, (pair, port)


def test_no_text_of_a_user_is_in_a_table():
    label = 'x=" accept; flush ruleset #'
    rules = rules_of([{"to": {"label": label}, "allow": [{"from": {"name": "flush"}}]}])
    terms = tuple(terms_of("flush", {"x": label[2:]}))
    text = tables(Policy(rules, CONFIG), {1: [Container(("10.211.1.2",), ("flush",), terms, "veth1")]})
    assert "ct original ip saddr { 10.211.1.2 }  return" in text
    assert ("ruleset" in text, text.count("flush")) == (False, 2)


def test_neither_an_odd_key_nor_an_anchor_is_selected():
    policy = Policy(rules_of([{"to": {"label": "role=db"}, "allow": []}, {"from": {}, "allow": []}]), CONFIG)
    assert policy.selecting("to", terms_of("a", {"role": "db"})) == (1,)
    assert policy.selecting("to", terms_of("a", {"role=db": ""})) == ()
    assert policy.selecting("from", terms_of("a", {"io.overweave.anchor": "net"})) == ()


@given(JSON)
def test_any_file_is_refused_or_makes_tables(value):
    for text in (
        value,
        [["to", ["every"], [["ranges", value, []]]]],
        [["to", ["every"], [["anybody", [], value]]]],
    ):
        with contextlib.suppress(ValueError):
            rules = parse_policy(json.dumps(text))
            assert "chain judge" in tables(
                Policy(rules, CONFIG), {1: [Container(("10.211.1.2",), (), ("every",))]}
            )


def test_a_damaged_file_closes_everything(tmp_path):
    assert read_policy(str(tmp_path / "policy")) == (b"", ())
    for text in ("", "[[", "{}", '[["to", [], []]]'):
        (tmp_path / "policy").write_text(text)
        assert read_policy(str(tmp_path / "policy"))[1] == CLOSED


@pytest.mark.parametrize(
    ("entry", "message", "hint"),
    [
        ("ports: [5432]", "'5432' has to begin with its protocol: write tcp/5432", ""),
        ("ports: 53/sctp", "is no port", ""),
        ("ports: tcp/70000", "ports go from 1 to 65535", ""),
        ("ports: tcp/90-80", "the lower one comes first", ""),
        ("ports: sctp/9", "is no port such as tcp/5432", ""),
        ("ports: []", "allow.0.ports: is empty", ""),
        ("ports:", "allow.0.ports: has no value", ""),
        ("from:", "allow.0.from: has no value", ""),
        ("from: {label: }", "from.label: has no value", ""),
        ("from: {label: role!=db}", "is no label such as role=db", ""),
        ("from: {lable: a=b}", "from.lable: unknown key", "did you mean 'label'?"),
        ("form: {name: a}", "unknown key", "did you mean 'from'?"),
        ("from: {name: web-*}", "a label selects several containers", ""),
        ("from: web", "must be a mapping", ""),
        ("from: {host: host9}", "'host9' is no host", "hosts: host1"),
        ("from: {range: 10.0.0.1/24}", "the range is 10.0.0.0/24", ""),
        ("from: {range: 10.0.0.0/24, except: 10.1.0.0/24}", "is not a part of the `range`", "remove it"),
        ("from: {except: 10.1.0.0/24}", "belongs to a `range`", "add one"),
        ("from: {host: host1, name: a}", "mixes containers, hosts and ranges", "its own entry"),
        ("to: {name: a}", "the rule has its `to` already", "write `from:` here"),
    ],
)
def test_a_mistake_is_refused_with_its_line(tmp_path, entry, message, hint):
    path = tmp_path / "inventory.yml"
    path.write_text(f"hosts: [host1]\npolicy:\n  - to: {{name: db}}\n    allow:\n      - {entry}\n")
    with pytest.raises(BadInventory) as refused:
        load_fleet(path)
    assert "line 5: policy.0.allow.0." in refused.value.message
    assert (message in refused.value.message, hint in refused.value.hint) == (True, True), (
        refused.value.message
    )


def test_other_ways_to_write_a_rule_mean_the_same():
    plain = rules_of([{"to": {"label": ["role=db", "on=true"]}, "allow": [{"ports": ["tcp/80"]}]}])
    assert rules_of([{"to": {"label": {"role": "db", "on": True}}, "allow": [{"ports": " TCP/80"}]}]) == plain
    assert (rules_of(None), rules_of([])) == (None, ())
    with pytest.raises(Exception, match="needs either `to` or `from`"):
        rules_of([{"to": {}, "from": {}, "allow": []}])
