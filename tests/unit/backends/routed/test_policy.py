"""Which policy the hosts are to have, and what preflight says of it."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.backends.routed.test_slices import SITE, deployed, facts_of

from overweave.agent.policy import EVERY, HOSTS, INGRESS, Allow, Rule
from overweave.backends.choice import choose_backend
from overweave.backends.routed import policy
from overweave.overlay.preflight import network
from overweave.remote.facts.engine import Container

RULES = (Rule(INGRESS, ("label:role=db",), (Allow(HOSTS, ("host1",)),)),)


def with_policy(facts, rules=RULES):
    return facts.with_fleet(replace(facts.fleet, policy=rules))


def changing(facts, name, **parts):
    return replace(facts, hosts=facts.hosts | {name: replace(facts.hosts[name], **parts)})


@pytest.mark.parametrize("backend", ["swarm", "consul", "etcd"])
def test_other_backends_refuse_it_and_auto_takes_the_routed_one(backend):
    facts = with_policy(SITE)
    (refusal,) = network.routed(facts.with_fleet(replace(facts.fleet, backend=backend)))
    assert (refusal.check, refusal.severity, "--backend routed" in refusal.fix) == (
        "policy.backend",
        "error",
        True,
    )
    assert choose_backend(facts.fleet, facts.hosts) == ("routed", "no other backend has a policy")


def test_a_new_host_gets_the_policy_of_the_others():
    facts = facts_of(deployed({}, 1), 1, 2)
    facts = changing(facts, "host1", routed=replace(facts.hosts["host1"].routed, policy=RULES))
    assert policy.changes(facts)["host2"].rules == 1
    assert "host2" not in policy.changes(with_policy(facts, ()))


def test_a_host_is_named_as_the_network_knows_it():
    config = deployed({}, 1)["host1"]
    config = config._replace(members=(config.own._replace(name="10.0.0.1"),))
    facts = with_policy(facts_of({"host1": config}, 1))
    assert policy.wanted_rules(facts.fleet, facts.hosts)[0].allow[0].values == ("10.0.0.1",)


def test_selectors_without_a_container_and_second_networks_are_warnings():
    facts = with_policy(facts_of({}, 1), (*RULES, Rule(INGRESS, (EVERY, "name:cache"))))
    db = Container("db", "postgres", True, {"role": "db"}, ("overweave", "shop_default"))
    facts = changing(facts, "host1", engine=replace(facts.hosts["host1"].engine, containers=(db,)))
    assert [(one.severity, one.seen) for one in policy.findings(facts)] == [
        ("warning", "rule 2: name cache matches no container on overweave"),
        ("warning", "a rule selects db, which is also on shop_default"),
    ]


def with_revisions(*policies):
    numbers = range(1, len(policies) + 1)
    facts = facts_of(deployed({}, *numbers), *numbers)
    for name, (revision, rules) in zip(facts.fleet.names, policies, strict=True):
        facts = changing(
            facts, name, routed=replace(facts.hosts[name].routed, policy=rules, revision=revision)
        )
    return facts


@pytest.mark.parametrize("newer", [(), (RULES[0]._replace(allow=()),)])
def test_hosts_that_have_missed_a_change_do_not_outvote_it(newer):
    facts = with_revisions((1, RULES), (1, RULES), (2, newer))
    assert policy.wanted_rules(facts.fleet, facts.hosts) == newer


def test_only_an_inventory_decides_between_two_policies_of_one_revision():
    facts = with_revisions((2, RULES), (2, ()))
    assert "policy.members" in {one.check for one in policy.findings(facts)}
    assert {step.revision for step in policy.changes(with_policy(facts)).values()} == {3}
