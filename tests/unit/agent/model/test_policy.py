"""A policy from the inventory to its verdicts. tests/lab/test_policy.py tests its enforcement by the
kernel."""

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
from tests.unit.agent.routed.test_names import JSON

from overweave.agent.model.policy import (
    DENY_ALL_RULES,
    ConnectionEnd,
    Policy,
    build_container_terms,
    format_policy_file,
    parse_policy,
    read_policy,
)
from overweave.agent.model.routed_config import RoutedConfig, RoutedMember
from overweave.agent.routed.names import RoutedContainer
from overweave.agent.routed.policy_tables import render_policy_tables
from overweave.core.errors import BadInventory
from overweave.inventory.load import load_fleet, parse_fleet

MEMBERS = (RoutedMember(1, "host1", "10.0.0.1"), RoutedMember(2, "host2", "10.0.0.2"))
CONFIG = RoutedConfig("net", "10.211.0.0/16", "", 24, "vxlan", 8472, 1450, 1, MEMBERS, number=1)


def parse_rules(policy):
    return parse_fleet(yaml.safe_dump({"hosts": ["host1", "host2"], "policy": policy})).policy


@pytest.mark.parametrize("seed", range(40))
def test_policy_verdicts_match_reference_model(seed):
    random = Random(seed)
    parties = [
        Party(f"c{n}", f"10.211.{1 + n % 2}.{n + 2}", policy_model.random_labels(random)) for n in range(4)
    ]
    written = policy_model.random_policy(
        random, ["c0", "c1"], ["host1", "host2"], ["10.0.0.0/8", "192.0.2.7"]
    )
    parties += [Party("", "10.211.2.1", host="host2"), Party("", "192.0.2.7"), Party("", "10.9.9.9")]
    rules = parse_rules(written)
    assert parse_policy(format_policy_file(rules)) == rules
    policy = Policy(rules, CONFIG)
    ports = (("tcp", 81), ("tcp", 90), ("udp", 81), ("udp", 82), ("icmp", 0))
    for pair, port in itertools.product(itertools.permutations(parties, 2), ports):
        ends = (
            ConnectionEnd(
                p.address, frozenset() if p.labels is None else build_container_terms(p.name, p.labels)
            )
            for p in pair
        )
        wanted = policy_model.is_allowed(written, CONFIG.ranges, *pair, *port)
        assert (policy.find_denial(*ends, *port) is None) == wanted, (pair, port)


def test_user_text_never_appears_in_nft_tables():
    label = 'x=" accept; flush ruleset #'
    rules = parse_rules([{"to": {"label": label}, "allow": [{"from": {"name": "flush"}}]}])
    terms = tuple(build_container_terms("flush", {"x": label[2:]}))
    text = render_policy_tables(
        Policy(rules, CONFIG), {1: [RoutedContainer(("10.211.1.2",), ("flush",), terms, "veth1")]}
    )
    assert "ct original ip saddr { 10.211.1.2 }  return" in text
    assert ("ruleset" in text, text.count("flush")) == (False, 2)


def test_selectors_ignore_overlay_anchor_containers_and_label_keys_with_equals_sign():
    policy = Policy(
        parse_rules([{"to": {"label": "role=db"}, "allow": []}, {"from": {}, "allow": []}]), CONFIG
    )
    assert policy.selecting("to", build_container_terms("a", {"role": "db"})) == (1,)
    assert policy.selecting("to", build_container_terms("a", {"role=db": ""})) == ()
    assert policy.selecting("from", build_container_terms("a", {"io.overweave.anchor": "net"})) == ()


@given(JSON)
def test_arbitrary_policy_json_raises_value_error_or_renders_as_nft_tables(value):
    for text in (
        value,
        [["to", ["every"], [["ranges", value, []]]]],
        [["to", ["every"], [["anybody", [], value]]]],
    ):
        with contextlib.suppress(ValueError):
            rules = parse_policy(json.dumps(text))
            assert "chain judge" in render_policy_tables(
                Policy(rules, CONFIG), {1: [RoutedContainer(("10.211.1.2",), (), ("every",))]}
            )


def test_damaged_policy_file_fails_closed(tmp_path):
    assert read_policy(str(tmp_path / "policy")) == (b"", ())
    for text in ("", "[[", "{}", '[["to", [], []]]'):
        (tmp_path / "policy").write_text(text)
        assert read_policy(str(tmp_path / "policy"))[1] == DENY_ALL_RULES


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
def test_invalid_rule_is_refused_with_line_number(tmp_path, entry, message, hint):
    path = tmp_path / "inventory.yml"
    path.write_text(f"hosts: [host1]\npolicy:\n  - to: {{name: db}}\n    allow:\n      - {entry}\n")
    with pytest.raises(BadInventory) as refused:
        load_fleet(path)
    assert "line 5: policy.0.allow.0." in refused.value.message
    assert (message in refused.value.message, hint in refused.value.hint) == (True, True), (
        refused.value.message
    )


def test_equivalent_rule_spellings_parse_identically():
    plain = parse_rules([{"to": {"label": ["role=db", "on=true"]}, "allow": [{"ports": ["tcp/80"]}]}])
    assert (
        parse_rules([{"to": {"label": {"role": "db", "on": True}}, "allow": [{"ports": " TCP/80"}]}]) == plain
    )
    assert (parse_rules(None), parse_rules([])) == (None, ())
    with pytest.raises(Exception, match="needs either `to` or `from`"):
        parse_rules([{"to": {}, "from": {}, "allow": []}])
