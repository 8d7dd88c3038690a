"""Gathering facts about a swarm, and refusing store access there."""

from __future__ import annotations

import pytest
from tests.unit.sessions import FakeSessionFleet

from overweave.backends.cluster_store.connection import make_consul_client
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.gather import gather_for_consul, gather_for_store
from overweave.checks.gather import SETTLING_SECONDS, gather_facts
from overweave.core.errors import EngineError, Refused
from overweave.deploy.changes import step_context

NO_STORE_MESSAGE = (
    "these hosts are in a swarm, which has no store\n"
    "  -> `overweave status` shows its managers; each of them has the swarm's state"
)
SWARM = {"backend": "swarm", "store": {}}


def capture_refusal(call, *arguments):
    with pytest.raises(Refused) as caught:
        call(*arguments)
    assert caught.value.exit_code == 4
    return str(caught.value)


def test_cluster_store_commands_are_refused_on_hosts_already_in_a_swarm():
    assert (
        capture_refusal(gather_for_store, FakeSessionFleet(2, **SWARM).begin().session()) == NO_STORE_MESSAGE
    )


def test_cluster_store_commands_are_refused_when_inventory_selects_swarm_backend():
    assert capture_refusal(gather_for_store, FakeSessionFleet(2, **SWARM).session()) == NO_STORE_MESSAGE


def test_cluster_store_commands_are_refused_when_swarm_backend_is_autodetected():
    fleet = FakeSessionFleet(2).begin()
    assert capture_refusal(gather_for_store, fleet.session()) == NO_STORE_MESSAGE
    assert ("", "the overlay uses Docker's own swarm mode: host1 is in a swarm already") in fleet.said


def test_reading_cluster_store_keys_is_refused_with_swarm_backend():
    session = FakeSessionFleet(2, **SWARM).begin().session()
    assert capture_refusal(lambda: step_context(session).store.keys("docker/")) == NO_STORE_MESSAGE


def test_gathering_host_facts_leaves_requested_inventory_settings_unchanged():
    session = FakeSessionFleet(3).begin(managers=3).session()
    facts = gather_facts(session)
    assert (facts.fleet.backend, facts.fleet.managers) == ("swarm", ("host1", "host2", "host3"))
    assert session.found is facts
    assert session.wanted == FakeSessionFleet(3).session().fleet


def test_cluster_store_commands_accept_hosts_that_are_not_in_a_swarm():
    session = FakeSessionFleet(2).session()
    facts = gather_for_store(session)
    assert (session.fleet.backend, session.fleet.servers, facts.part(ClusterFacts).store, facts.swarm) == (
        "consul",
        ("host1",),
        None,
        None,
    )


def test_consul_only_tasks_refuse_etcd_store():
    message = (
        "these hosts have their store in etcd, and this task needs one in Consul\n"
        "  -> run `overweave store-status` or `overweave doctor`, which work with etcd, too"
    )
    session = FakeSessionFleet(2, store={"kind": "etcd"}).session()
    assert capture_refusal(gather_for_consul, session) == message
    assert capture_refusal(make_consul_client, session) == message
    assert gather_for_store(session).part(ClusterFacts).store is None
    assert capture_refusal(gather_for_consul, FakeSessionFleet(2, **SWARM).session()) == NO_STORE_MESSAGE
    assert (session.fleet.agents, session.found.part(ClusterFacts).credentials) == (("host1",), None)


def test_gather_reads_swarm_nodes_from_manager():
    session = FakeSessionFleet(3, **SWARM).begin(managers=3).session()
    facts = gather_facts(session)
    nodes = facts.swarm.nodes.values()
    assert [(n.name, n.role, n.ready, n.leader) for n in nodes] == [
        ("host1", "manager", True, True),
        ("host2", "manager", True, False),
        ("host3", "manager", True, False),
    ]
    assert (facts.part(ClusterFacts).store, facts.views) == (None, {})
    assert session.fleet.managers == ("host1", "host2", "host3")
    assert [host.advertised for host in facts.hosts.values()] == ["10.0.0.11", "10.0.0.12", "10.0.0.13"]


def test_querying_only_swarm_workers_returns_no_cluster_state_and_does_not_wait():
    fleet = FakeSessionFleet(3, **SWARM).begin()
    assert gather_facts(fleet.session("host2", "host3")).swarm is None
    assert fleet.clock.pauses == [], "nobody becomes a manager by waiting"


def test_gather_skips_manager_that_cannot_list_nodes():
    fleet = FakeSessionFleet(3, **SWARM).begin(managers=3)

    def nodes():
        raise EngineError("listing the swarm's nodes: The swarm does not have a leader.", status=503)

    fleet.engines["host1"].nodes = nodes
    assert gather_facts(fleet.session()).swarm.leader == "host1"
    assert fleet.clock.pauses == []


def test_gather_waits_limited_time_for_responsive_manager():
    fleet = FakeSessionFleet(3, **SWARM).begin()

    def nodes():
        raise EngineError("listing the swarm's nodes: The swarm does not have a leader.", status=503)

    fleet.engines["host1"].nodes = nodes
    assert gather_facts(fleet.session()).swarm is None
    assert SETTLING_SECONDS <= fleet.clock.now - fleet.clock.started < SETTLING_SECONDS + 2


def test_gather_waits_until_node_of_running_engine_is_ready():
    fleet = FakeSessionFleet(3, **SWARM).begin()
    swarm = fleet.engines["host1"].swarm
    swarm.lose(fleet.engines["host3"].node)
    session = fleet.session()
    pause = fleet.clock.pause

    def back(seconds):
        pause(seconds)
        if len(fleet.clock.pauses) == 3:
            swarm.nodes[fleet.engines["host3"].node]["Status"]["State"] = "ready"

    fleet.clock.pause = back
    assert all(node.ready for node in gather_facts(session).swarm.nodes.values())
    assert len(fleet.clock.pauses) == 3


@pytest.mark.parametrize(("delay", "state"), [(16, "ready"), (600, "unknown")])
def test_gather_waits_limited_time_for_nodes_to_register_with_a_new_leader(delay, state):
    fleet = FakeSessionFleet(3, **SWARM).begin(managers=3)
    status = fleet.engines["host1"].swarm.nodes[fleet.engines["host3"].node]["Status"]
    status["State"] = "unknown"
    session = fleet.session()
    pause = fleet.clock.pause

    def pause_and_register(seconds):
        pause(seconds)
        if fleet.clock.now - fleet.clock.started >= delay:
            status["State"] = "ready"

    fleet.clock.pause = pause_and_register
    nodes = gather_facts(session).swarm.nodes
    assert [node.state for node in nodes.values()] == ["ready", "ready", state]


def test_gather_reports_node_down_after_timeout():
    fleet = FakeSessionFleet(3, **SWARM).begin()
    fleet.engines["host1"].swarm.lose(fleet.engines["host3"].node)
    nodes = gather_facts(fleet.session()).swarm.nodes
    assert [node.state for node in nodes.values()] == ["ready", "ready", "down"]
    assert fleet.clock.now - fleet.clock.started >= SETTLING_SECONDS


def test_gather_does_not_wait_for_node_of_unselected_host():
    fleet = FakeSessionFleet(3, **SWARM).begin()
    fleet.lose("host3")
    nodes = gather_facts(fleet.session("host1", "host2")).swarm.nodes
    assert [node.state for node in nodes.values()] == ["ready", "ready", "down"]
    assert fleet.clock.pauses == []


def test_gather_retries_transient_engine_failure():
    fleet = FakeSessionFleet(2, **SWARM).begin()
    engine = fleet.engines["host2"]
    engine.calls.clear()
    engine.fails_for = 2
    facts = gather_facts(fleet.session())
    answers = engine.calls.count("reading the engine's state")
    assert (facts.hosts["host2"].engine.member.state, answers) == ("active", 3)
