"""Which policy the hosts are to have, and what preflight says of it."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.backends.routed.test_slices import SITE, deploy_configs, make_routed_facts

from overweave.agent.model.policy import EVERY_CONTAINER, HOSTS, INGRESS, Allow, Rule
from overweave.backends.choice import choose_backend
from overweave.backends.routed import policy
from overweave.backends.routed.facts.routed import RoutedFacts
from overweave.checks.preflight import network
from overweave.remote.facts.docker.engine import Container

RULES = (Rule(INGRESS, ("label:role=db",), (Allow(HOSTS, ("host1",)),)),)


def with_policy(facts, rules=RULES):
    return facts.with_fleet(replace(facts.fleet, policy=rules))


def replace_routed_facts(facts, name, **changes):
    return replace(facts, hosts=facts.hosts | {name: facts.hosts[name].with_part(RoutedFacts, **changes)})


@pytest.mark.parametrize("backend", ["swarm", "consul", "etcd"])
def test_policy_requires_routed_backend_and_auto_selects_routed(backend):
    facts = with_policy(SITE)
    (refusal,) = network.check_routed_only_features(facts.with_fleet(replace(facts.fleet, backend=backend)))
    assert (refusal.check, refusal.severity, "--backend routed" in refusal.fix) == (
        "policy.backend",
        "error",
        True,
    )
    assert choose_backend(facts.fleet, facts.hosts) == ("routed", "no other backend has a policy")


def test_new_host_inherits_deployed_policy():
    facts = make_routed_facts(deploy_configs({}, 1), 1, 2)
    facts = replace_routed_facts(facts, "host1", policy=RULES)
    assert policy.plan_policy_changes(facts)["host2"].rules == 1
    assert "host2" not in policy.plan_policy_changes(with_policy(facts, ()))


def test_inventory_host_name_in_rule_is_replaced_by_the_name_it_was_deployed_under():
    config = deploy_configs({}, 1)["host1"]
    config = config._replace(members=(config.local_member._replace(name="10.0.0.1"),))
    facts = with_policy(make_routed_facts({"host1": config}, 1))
    assert policy.resolve_wanted_rules(facts.fleet, facts.hosts)[0].allow[0].values == ("10.0.0.1",)


def test_preflight_warns_if_rule_selects_no_container_or_one_also_on_another_network():
    facts = with_policy(make_routed_facts({}, 1), (*RULES, Rule(INGRESS, (EVERY_CONTAINER, "name:cache"))))
    db = Container("db", "postgres", True, {"role": "db"}, ("overweave", "shop_default"))
    host = replace(facts.hosts["host1"], engine=replace(facts.hosts["host1"].engine, containers=(db,)))
    facts = replace(facts, hosts=facts.hosts | {"host1": host})
    assert [(finding.severity, finding.seen) for finding in policy.check_policy_preconditions(facts)] == [
        ("warning", "rule 2: name cache matches no container on overweave"),
        ("warning", "a rule selects db, which is also on shop_default"),
    ]


def make_facts_with_revisions(*policies):
    numbers = range(1, len(policies) + 1)
    facts = make_routed_facts(deploy_configs({}, *numbers), *numbers)
    for name, (revision, rules) in zip(facts.fleet.names, policies, strict=True):
        facts = replace_routed_facts(facts, name, policy=rules, revision=revision)
    return facts


@pytest.mark.parametrize("newer", [(), (RULES[0]._replace(allow=()),)])
def test_newest_policy_revision_wins_over_majority(newer):
    facts = make_facts_with_revisions((1, RULES), (1, RULES), (2, newer))
    assert policy.resolve_wanted_rules(facts.fleet, facts.hosts) == newer


def test_hosts_with_different_policies_at_same_revision_require_a_policy_in_inventory():
    facts = make_facts_with_revisions((2, RULES), (2, ()))
    assert "policy.members" in {one.check for one in policy.check_policy_preconditions(facts)}
    assert {step.revision for step in policy.plan_policy_changes(with_policy(facts)).values()} == {3}
