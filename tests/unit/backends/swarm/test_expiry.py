"""Expired node certificates are named first, with steps that depend on what is left of the swarm."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.backends.swarm.test_endpoints import SWARM, replace_host_facts

from overweave.backends.swarm.expiry import check_expired_nodes
from overweave.backends.swarm.preflight.swarm import check_membership
from overweave.backends.swarm.strays import StrayKind, find_stray_hosts
from overweave.backends.swarm.user_contents import check_hosts_can_leave
from overweave.checks.status import summarize
from overweave.core.findings import error
from overweave.fleet.layers import fold_effects
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.facts.swarm.nodes import SwarmMembership

NOW = datetime(2026, 6, 1, tzinfo=UTC)


@pytest.fixture
def facts():
    return make_deployed_site(inventory_of(3, **SWARM, swarm={"managers": 3})).facts()


def give_certificates(facts, *days_left, ahead=(0, 0, 0), data_path=""):
    """Return the facts in which each manager's certificate has so many days left, by a clock that is so many
    days ``ahead``."""
    for (name, host), days, skew in zip(facts.hosts.items(), days_left, ahead, strict=True):
        ends, now = NOW + timedelta(days=days), NOW + timedelta(days=skew)
        certificate = NodeCertificate(ends - timedelta(days=90), ends, now, host.member.node, True, data_path)
        member = SwarmMembership("error", address=host.member.address) if certificate.ended else host.member
        engine = replace(host.engine, member=member, root="/data/docker")
        facts = replace_host_facts(facts, name, engine=engine, node_certificate=certificate)
    return facts


def test_one_expired_node_is_left_to_repair(facts):
    facts = give_certificates(facts, 50, -1, 50)
    (finding,) = check_expired_nodes(facts)
    assert finding.fix == "`overweave repair` lets it join again, with its containers"
    assert [(stray.host, stray.kind) for stray in find_stray_hosts(facts)] == [("host2", StrayKind.EXPIRED)]


def test_nobody_rejoins_until_the_manager_that_went_on_alone_has_renewed_its_certificate(facts):
    leader = facts.engines["host1"]
    facts = replace_host_facts(give_certificates(facts, -1, -1, -1), "host1", engine=leader)
    assert check_expired_nodes(facts)[0].fix.startswith("wait until its engine has renewed it")
    assert StrayKind.EXPIRED not in [stray.kind for stray in find_stray_hosts(facts)]


def test_host_whose_clock_is_ahead_keeps_its_node(facts):
    facts = give_certificates(facts, 50, 50, 50, ahead=(0, 400, 0))
    (finding,) = check_expired_nodes(facts)
    assert "timedatectl" in finding.fix
    assert StrayKind.EXPIRED not in [stray.kind for stray in find_stray_hosts(facts)]


def test_swarm_of_expired_managers_goes_on_with_the_last_to_renew(facts):
    facts = replace(give_certificates(facts, -9, -2, -5, data_path="10.9.0.2"), swarm=None)
    first, *others = check_expired_nodes(facts)
    assert first.host == "host2"
    assert "mv /data/docker/swarm/docker-state.json " in first.fix
    assert "--force-new-cluster --advertise-addr 10.0.0.12:2377 --data-path-addr 10.9.0.2`" in first.fix
    assert all(finding.fix.startswith("begin with host2;") for finding in others)


def test_swarm_with_autolock_gets_no_steps_that_would_need_its_key(facts):
    facts = replace(give_certificates(facts, -9, -2, -5), swarm=None)
    for name, host in facts.hosts.items():
        locked = replace(host.node_certificate, has_locked_key=True)
        facts = replace_host_facts(facts, name, node_certificate=locked)
    (fix,) = {finding.fix for finding in check_expired_nodes(facts)}
    assert ("`docker swarm leave --force`" in fix, "--force-new-cluster" in fix) == (True, False)


def test_every_task_gives_the_same_steps_before_the_missing_leader(facts):
    facts = replace(give_certificates(facts, -1, -2, -3), swarm=None)
    expired = check_expired_nodes(facts)
    leader = error("swarm.leader", "no manager of the swarm answers").about(facts.fleet.managers)
    assert fold_effects([leader, *expired]) == expired == list(check_membership(facts))
    assert check_hosts_can_leave(facts)[0].hint == expired[0].fix
    assert summarize(facts).down[0].endswith(expired[0].fix)


def test_no_manager_goes_on_alone_while_most_have_a_valid_certificate(facts):
    (finding,) = check_expired_nodes(replace(give_certificates(facts, 50, -1, 50), swarm=None))
    assert finding.fix.startswith("name or start the swarm's managers;")
