"""The new access that is reported for a policy change, and the detection of mistakes in a policy."""

from ipaddress import IPv4Network

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.unit.backends.routed.test_slices import deploy_configs

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.policy import Allow, ConnectionEnd, Policy, Ports, Rule, build_container_terms
from overweave.backends.routed.policy_access import list_new_access
from overweave.backends.routed.policy_mistakes import check_entries, check_selectors
from overweave.inventory.policy import GivenRule, build_policy

ALLOW_API = "{from: {label: role=api}, ports: [tcp/80]}"
STRAY_DASH = "{from: {label: role=api}}, {ports: [tcp/80]}"
DATABASE_TERMS = build_container_terms("db1", {"role": "db", "env": "prod", PROJECT_LABEL: "shop"})
CONFIG = deploy_configs({}, 1)["host1"]


def make_rules(allow, selector="{label: role=db}"):
    rule = yaml.safe_load(f"{{to: {selector}, allow: [{allow}]}}")
    return build_policy([GivenRule.model_validate(rule)], ["host1"])


@pytest.mark.parametrize(
    ("old", "new", "gained"),
    [
        (ALLOW_API, STRAY_DASH, ["role=api -> role=db all ports except tcp/80", "anybody -> role=db tcp/80"]),
        (STRAY_DASH, ALLOW_API, []),
        (ALLOW_API, ALLOW_API.replace("tcp/80", "80/tcp"), []),
        ("{ports: tcp/80}", "{ports: tcp/79-82}", ["anybody -> role=db tcp/79, tcp/81-82"]),
        ("{ports: [tcp/80, tcp/81]}", "{ports: tcp/80-81}", []),
        ("{from: {label: role}}", ALLOW_API, []),
        ("{from: {range: 10.0.0.0/8}}", "{from: {range: 10.1.0.0/16}}", []),
        ("{from: {host: host1}}", "{from: {host: '*'}}", ["all hosts -> role=db all ports"]),
    ],
)
def test_policy_diff_lists_only_traffic_that_was_denied_before_and_is_now_allowed(old, new, gained):
    assert list_new_access(make_rules(old), make_rules(new)) == gained


def test_adding_first_rule_allows_nothing_new_but_removing_last_rule_opens_all_ports():
    assert list_new_access((), make_rules(ALLOW_API)) == []
    assert list_new_access(make_rules(ALLOW_API), ()) == ["anybody -> role=db all ports"]


def test_rule_for_second_label_widens_access_to_container_with_both_labels():
    new = make_rules("") + make_rules("{ports: tcp/22}", "{label: env=prod}")
    assert list_new_access(make_rules(""), new, [DATABASE_TERMS]) == [
        "anybody -> env=prod and role=db tcp/22"
    ]


SELECTORS = st.sampled_from(
    [
        ("every",),
        ("label:a",),
        ("label:a=1",),
        ("label:b=1",),
        ("label:a", "label:a=1"),
        ("label:a=1", "label:b=1"),
    ]
)
PORTS = st.sampled_from([(), (Ports("tcp"),), (Ports("tcp", 1, 2),), (Ports("tcp", 2, 3),)])
ALLOWS = st.builds(Allow, st.just("containers"), SELECTORS, PORTS) | PORTS.map(lambda p: Allow(ports=p))
RULES = st.lists(
    st.builds(Rule, st.sampled_from(["to", "from"]), SELECTORS, st.lists(ALLOWS, max_size=2).map(tuple)),
    max_size=3,
)


@given(RULES, RULES)
@settings(derandomize=True, max_examples=300, deadline=None)
def test_newly_allowed_connection_is_always_reported(old, new):
    terms = [
        build_container_terms("x", labels)
        for labels in ({}, {"a": "1"}, {"a": "2"}, {"b": "1"}, {"a": "1", "b": "1"})
    ]
    ends = [ConnectionEnd("192.0.2.1"), *(ConnectionEnd("10.211.1.2", one) for one in terms)]
    before, after = Policy(tuple(old), CONFIG), Policy(tuple(new), CONFIG)
    connections = [(a, b, "tcp", port) for a in ends for b in ends for port in range(1, 5)]
    if any(before.find_denial(*one) and not after.find_denial(*one) for one in connections):
        assert list_new_access(old, new, terms)
    assert list_new_access(new, new[::-1], terms) == []


def check_selector(selector):
    return list(
        check_selectors(make_rules("", selector), [DATABASE_TERMS], "net", refuse=True, has_all_hosts=True)
    )


@pytest.mark.parametrize(
    ("selector", "corrected"),
    [
        *(
            (f"{{label: 'role=db{comma}env=prod'}}", "{label: [role=db, env=prod]}")
            for comma in (",", ", ", " ")
        ),
        *(
            (f"{{label: '{typed}'}}", "{label: role=db}")
            for typed in ("role:db", "role: db", "role==db", "role= db", 'role="db"', "Role=DB")
        ),
        ("{label: role=*}", "{label: role}"),
        ("{project: Shop}", "{project: shop}"),
    ],
)
def test_mistyped_selector_is_refused_with_corrected_form(selector, corrected):
    assert [(finding.severity, finding.fix) for finding in check_selector(selector)] == [
        ("error", f"write {corrected}")
    ]
    assert check_selector(corrected) == []


@pytest.mark.parametrize(
    ("label", "severity", "advice"),
    [
        ("'!role'", "error", "no negation"),
        ("[role=db, role=cache]", "error", "for each value"),
        ("role=cache", "warning", "check its spelling"),
        ("','", "warning", "check its spelling"),
    ],
)
def test_unmatched_selector_gets_specific_advice(label, severity, advice):
    (finding,) = check_selector(f"{{label: {label}}}")
    assert (finding.severity, advice in finding.fix) == (severity, True)


@pytest.mark.parametrize(
    ("allow", "count"), [(ALLOW_API, 0), (STRAY_DASH, 1), ("{from: {range: 10.211.1.3}}", 1)]
)
def test_allow_entry_split_by_extra_yaml_dash_or_naming_a_container_ip_is_reported(allow, count):
    assert len(list(check_entries(make_rules(allow), IPv4Network("10.211.0.0/16")))) == count
