"""Tests of which hosts have lost their swarm membership, and which hosts a repair must ignore."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.backends.swarm.test_endpoints import SWARM, replace_host_facts

from overweave.backends.swarm.managers import is_electing
from overweave.backends.swarm.rejoin import make_rejoin_record
from overweave.backends.swarm.strays import StrayKind, find_stray_hosts
from overweave.core.errors import Refused
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.facts.swarm.nodes import SwarmMembership


@pytest.fixture
def facts():
    return make_deployed_site(inventory_of(3, **SWARM, swarm={"managers": 1})).facts()


def replace_host2_membership(facts, member, **more):
    return replace_host_facts(
        facts, "host2", engine=replace(facts.hosts["host2"].engine, member=member), **more
    )


def summarize_strays(facts):
    return [
        (stray.host, stray.kind, [node.id for node in stray.records]) for stray in find_stray_hosts(facts)
    ]


def test_host_outside_swarm_counts_as_having_left_only_if_it_was_deployed_before(facts):
    assert summarize_strays(facts) == []
    assert summarize_strays(replace_host2_membership(facts, SwarmMembership())) == [
        ("host2", StrayKind.LEFT, ["n2"])
    ]
    assert summarize_strays(replace_host2_membership(facts, SwarmMembership(), before=None)) == []


def test_host_removed_from_our_swarm_is_flagged_but_member_of_another_swarm_is_not(facts):
    unknown = SwarmMembership("active", "other", "10.0.0.12", remotes=("10.9.9.9:2377",))
    assert summarize_strays(replace_host2_membership(facts, unknown)) == []
    removed = replace(unknown, remotes=("10.0.0.11:2377",))
    assert summarize_strays(replace_host2_membership(facts, removed)) == [("host2", StrayKind.CUT_OFF, [])]


@pytest.mark.parametrize(
    ("issuer", "leads", "is_removed"), [("ours", "", True), ("another", "", False), ("ours", "ours", False)]
)
def test_unlisted_manager_is_rejoined_only_if_it_holds_no_other_swarm(facts, issuer, leads, is_removed):
    engine = facts.engines["host1"]
    facts = replace_host_facts(
        facts, "host1", engine=replace(engine, member=replace(engine.member, cluster="ours"))
    )
    error, now = "" if leads else "no leader", datetime.now(UTC)
    member = SwarmMembership("active", "old", "10.0.0.12", True, ("10.0.0.11:2377",), error, leads)
    certificate = NodeCertificate(now, now, now, "old", manager=True, cluster=issuer)
    facts = replace_host2_membership(facts, member, node_certificate=certificate)
    assert summarize_strays(facts) == ([("host2", StrayKind.CUT_OFF, [])] if is_removed else [])
    assert is_electing(facts) == (issuer == "another")


def test_duplicate_node_record_is_detected(facts):
    nodes = {**facts.swarm.nodes, "old": replace(facts.node("host2"), id="old", state="down")}
    assert summarize_strays(replace(facts, swarm=replace(facts.swarm, nodes=nodes))) == [
        ("host2", StrayKind.TWICE, ["old"])
    ]


def test_host_with_another_hosts_node_id_is_detected_as_clone_and_refused_rejoin_as_it(facts):
    facts = replace_host2_membership(facts, facts.hosts["host3"].engine.member)
    assert summarize_strays(facts) == [("host2", StrayKind.CLONE, [])]
    with pytest.raises(Refused, match="it is a clone of host3"):
        make_rejoin_record(facts, "host2", {})
