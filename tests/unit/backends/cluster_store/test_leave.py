"""Tests of the preconditions and plans for removing a host from an overlay with a cluster store."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import format_plan_lines, inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.checks.doctor.overlay import NETWORK, Overlay, make_attachment, make_neighbour, vtep

from overweave.backends.cluster_store import leave as leave_cluster_store
from overweave.backends.cluster_store import obstacles as hosts_preflight
from overweave.backends.cluster_store import remaining
from overweave.backends.cluster_store.facts.consul import ConsulMember, RaftPeer
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.backends.cluster_store.leave import HostTraces, StoreMembership
from overweave.backends.cluster_store.steps.consul_servers import ForgetAgent
from overweave.backends.cluster_store.steps.endpoints import AnnounceLeft, DisconnectEndpoint
from overweave.backends.cluster_store.steps.store_keys import PutKeys
from overweave.core.model import SPEC_LABEL
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.store.records import NODES_PREFIX
from overweave.remote.steps import Plan, RepairFdb, RestartEngine

REMOVED_ADDRESS = vtep(3)
NODE = f"{REMOVED_ADDRESS}:2376"
STORE_MEMBERSHIP = StoreMembership(
    (ConsulMember("host3", REMOVED_ADDRESS, "failed", False, "id3", "1.8.7"),),
    (RaftPeer("id1", f"{vtep(1)}:8300", True, True),),
    {NODE: NODE.encode()},
)


@pytest.fixture
def overlay():
    return Overlay()


def get_remaining_hosts_state(overlay):
    return remaining.restrict_to_hosts(overlay.live(), ("host1", "host2"))


def plan_dead_host3_removal(overlay, known=STORE_MEMBERSHIP):
    overlay.forget("host3")
    live = remaining.exclude_engine(overlay.live(), REMOVED_ADDRESS)
    left = remaining.list_endpoints_at(live, REMOVED_ADDRESS)
    return Plan(leave_cluster_store.plan_trace_removal(live, "host3", REMOVED_ADDRESS, known, "host1", left))


def list_removal_obstacles(overlay, name, *, disconnect=False):
    live, address = overlay.live(), vtep(int(name[-1]))
    return [str(e) for e in hosts_preflight.check_host_can_leave(live, name, address, disconnect=disconnect)]


def test_dead_host_is_removed_from_store_engines_and_kernel_tables(overlay):
    plan = plan_dead_host3_removal(overlay)
    assert [stage.title for stage in plan.stages] == [
        "the store's agent",
        "registration",
        "news",
        "stale endpoints",
        "rows",
    ]
    agent, key, *later_steps = plan.steps
    assert agent == ForgetAgent("host1", leave_cluster_store.LEAVE_REASON, "host3")
    assert isinstance(key, PutKeys)
    assert [(w.key, w.old, w.new) for w in key.writes] == [(f"{NODES_PREFIX}{NODE}", NODE.encode(), None)]
    announcements = [step for step in later_steps if isinstance(step, AnnounceLeft)]
    assert [(s.host, s.address) for s in announcements] == [("host1", vtep(1)), ("host2", vtep(2))]
    assert str(announcements[0]) == "tell the engine that 10.211.0.4 at 10.0.0.13 is gone"
    (left,) = announcements[0].gone
    assert (left.vtep, left.network, left.endpoint) == (REMOVED_ADDRESS, NETWORK, "3" * 64)
    assert (left.address, left.mask, left.mac) == ("10.211.0.4", "255.255.0.0", "02:42:0a:d3:00:04")
    (endpoint,) = [step for step in later_steps if isinstance(step, DisconnectEndpoint)]
    assert (endpoint.name, endpoint.gone) == ("app-host3", REMOVED_ADDRESS)
    fdb_repairs = [step for step in later_steps if isinstance(step, RepairFdb)]
    assert [s.host for s in fdb_repairs] == ["host1", "host2"]
    assert all(s.drop_neighbours == ("10.211.0.4",) for s in fdb_repairs)
    assert all(s.drop_forwarding == (("02:42:0a:d3:00:04", REMOVED_ADDRESS),) for s in fdb_repairs)


def test_dead_server_leaves_raft_first_even_if_absent_from_gossip(overlay):
    server = replace(STORE_MEMBERSHIP, peers=(RaftPeer("id3", f"{REMOVED_ADDRESS}:8300", False, True),))
    assert plan_dead_host3_removal(overlay, server).steps[0] == ForgetAgent(
        "host1", leave_cluster_store.LEAVE_REASON, "host3", "id3"
    )
    unheard = replace(server, members=())
    assert plan_dead_host3_removal(Overlay(), unheard).steps[0] == ForgetAgent(
        "host1", leave_cluster_store.LEAVE_REASON, REMOVED_ADDRESS, "id3"
    )


def test_removal_plan_is_empty_when_host_left_no_traces(overlay):
    overlay.forget("host3")
    overlay.tree = {key: value for key, value in overlay.tree.items() if "3" * 64 not in key}
    for number in (1, 2):
        space = overlay.spaces[number]["1-aaaaaaaaaa"]
        overlay.change(
            number,
            neighbours=tuple(n for n in space.neighbours if n.address != "10.211.0.4"),
            forwarding=tuple(f for f in space.forwarding if f.vtep != REMOVED_ADDRESS),
        )
    live = remaining.exclude_engine(overlay.live(), REMOVED_ADDRESS)
    left = StoreMembership((replace(STORE_MEMBERSHIP.members[0], state="left"),), (), {})
    assert leave_cluster_store.plan_trace_removal(live, "host3", REMOVED_ADDRESS, left, "host1", ()) == ()


def test_neighbour_entry_of_reassigned_address_is_kept(overlay):
    overlay.change(1, neighbours=(make_neighbour(2), make_neighbour(3, mac="02:42:0a:d3:00:99")))
    (step,) = leave_cluster_store.plan_vtep_entry_removal(
        remaining.restrict_to_hosts(overlay.live(), ("host1",)), REMOVED_ADDRESS, "why"
    )
    assert (step.drop_neighbours, step.drop_forwarding) == ((), (("02:42:0a:d3:00:04", REMOVED_ADDRESS),))


def test_host_removal_sends_no_gossip_leave_message_for_malformed_endpoint_records(overlay):
    live = overlay.live()
    endpoints = remaining.list_endpoints_at(live, REMOVED_ADDRESS)
    odd = [replace(endpoints[0], mac="02:42\nleave"), replace(endpoints[0], id="x")]
    traces = HostTraces(live, "host3", REMOVED_ADDRESS, STORE_MEMBERSHIP, "host1", odd)
    assert leave_cluster_store.announce_removed_endpoints(traces).steps == ()


def test_host_counts_as_alive_if_engine_or_store_agent_answers(overlay):
    live = get_remaining_hosts_state(overlay)
    assert remaining.is_alive_in_gossip(live, (), REMOVED_ADDRESS), "the gossip of the others has it"
    assert not remaining.is_alive_in_gossip(
        remaining.exclude_engine(live, REMOVED_ADDRESS), STORE_MEMBERSHIP.members, REMOVED_ADDRESS
    )
    agent = (replace(STORE_MEMBERSHIP.members[0], state="alive"),)
    assert remaining.is_alive_in_gossip(
        remaining.exclude_engine(live, REMOVED_ADDRESS), agent, REMOVED_ADDRESS
    )


def test_user_containers_block_removal_without_disconnect(overlay):
    stopped = make_attachment(3, container="db", running=False, endpoint="", network="")
    overlay.attachments[3] = (
        make_attachment(3),
        stopped,
        make_attachment(3, container="bare", network="b" * 64),
    )
    assert list_removal_obstacles(overlay, "host3") == [
        "host3: containers on this host use the overlay: app-host3 (overweave), db (overweave, stopped)\n"
        "  -> move or remove them, or add --disconnect: they keep running without the overlay"
    ]
    assert list_removal_obstacles(overlay, "host3", disconnect=True) == []


def test_overweave_containers_do_not_block_removal(overlay):
    live = overlay.live()
    engine = live.facts.hosts["host3"].engine
    managed_container = Container("app-host3", "busybox", True, {SPEC_LABEL: "1"})
    host = replace(live.facts.hosts["host3"], engine=replace(engine, containers=(managed_container,)))
    live = replace(live, facts=replace(live.facts, hosts={**live.facts.hosts, "host3": host}))
    assert hosts_preflight.list_user_attachments(live, "host3") == ()


def test_removed_host_is_reverted_to_predeploy_state_and_its_containers_restarted(overlay):
    overlay.site.boxes["host2"].containers["web"] = ["nginx", True, {}]
    overlay.site.boxes["host2"].containers["app-host2"] = ["busybox:1.36", True, {}]
    plan = Plan(leave_cluster_store.plan_leaving_host_restore(overlay.live(), "host2"))
    shown = list(format_plan_lines(plan))
    assert shown[:3] == [
        "-- containers off the overlay",
        "host2: disconnect container app-host2 from network overweave [destructive] (the host leaves)",
        "-- anchor and probes",
    ]
    (restart,) = [step for step in plan.steps if isinstance(step, RestartEngine)]
    assert (restart.same, restart.stops) == (True, ("app-host2", "web"))
    gate = next(step for step in plan.steps if step.host == "")
    assert (gate.hosts, gate.containers, gate.started) == (("host2",), {"host2": ("web",)}, True)
    assert "host2: remove image busybox:1.36 (the deployment brought it)" not in shown, (
        "app-host2 is made from it"
    )


def test_removal_cleans_up_the_reachable_leaving_host_before_the_remaining_hosts(overlay):
    plan = leave_cluster_store.plan_host_removal(
        overlay.live(), "host3", REMOVED_ADDRESS, STORE_MEMBERSHIP, "host1"
    )
    assert [stage.title for stage in plan.stages] == [
        "containers off the overlay",
        "anchor and probes",
        "store and configuration",
        "gate",
        "what was brought along",
        "the store's agent",
        "registration",
        "news",
        "rows",
        "boot units",
    ]
    assert {step.host for step in plan.stages[-1].steps} == {"host1", "host2"}


def test_removal_is_refused_without_store_leader(overlay):
    overlay.site.leader = False
    assert list_removal_obstacles(overlay, "host2") == [
        "host2: the store has no leader, so this host can't be removed from it\n"
        "  -> `overweave store-status` shows what is wrong with it"
    ]


def test_removal_is_refused_while_engine_is_down(overlay):
    overlay.site.boxes["host2"].running = False
    assert list_removal_obstacles(overlay, "host2") == [
        "host2: the engine is down, so it can't leave the overlay: the engine does not answer\n"
        "  -> start it: `systemctl start docker`; if the host is gone for good, power it off and add "
        "--dead"
    ]


def test_removal_is_refused_if_unlisted_engines_use_store(overlay):
    overlay.forget("host3")
    assert list_removal_obstacles(overlay, "host2", disconnect=True) == [
        "host2: other engines use this store: 10.0.0.13:2376\n"
        "  -> name all hosts of the overlay, so that traces of this host are removed from each of them"
    ]


def test_replacing_store_server_at_new_address_requires_removal_first(overlay):
    live = overlay.live()
    hosts = {
        name: host.with_part(StoreHost, store_config='{"retry_join": ["10.0.0.11", "10.0.0.13"]}')
        for name, host in live.facts.hosts.items()
        if name != "host3"
    }
    others = replace(live, facts=replace(live.facts, hosts=hosts))
    assert [str(e) for e in hosts_preflight.check_server_not_moved(others, "host3", REMOVED_ADDRESS)] == [
        "host3: the old machine at 10.0.0.13 had a server of the store, and the new one has another "
        "address\n"
        "  -> run `overweave remove-host 10.0.0.13 --dead -H host1,host2`, which moves the server, then "
        "`overweave "
        "add-host host3`"
    ]
    assert hosts_preflight.check_server_not_moved(others, "host3", "10.0.0.14") == []


def make_etcd_overlay(servers):
    archives = {"archives": {"etcd:3.4.23": "etcd.tar", "busybox:1.36": "busybox.tar"}}
    store = {"kind": "etcd", "image": "etcd:3.4.23", "servers": servers}
    return Overlay(make_deployed_site(inventory_of(3, store=store, images=archives)))


def test_etcd_client_host_is_removed_without_server_changes():
    overlay = make_etcd_overlay(servers=1)
    assert list_removal_obstacles(overlay, "host3", disconnect=True) == []
    known = StoreMembership(registered={NODE: NODE.encode()})
    titles = [
        stage.title
        for stage in leave_cluster_store.plan_trace_removal(
            remaining.exclude_engine(overlay.live(), REMOVED_ADDRESS).with_fleet(overlay.site.fleet),
            "host3",
            REMOVED_ADDRESS,
            known,
            "host1",
            (),
        )
    ]
    assert titles == ["registration", "rows"]
    others = remaining.restrict_to_hosts(overlay.live(), ("host1", "host2"))
    assert (
        hosts_preflight.check_not_etcd_server(others.with_fleet(overlay.site.fleet), "host3", REMOVED_ADDRESS)
        == []
    )
    assert not leave_cluster_store.plan_dead_server_removal(
        others.with_fleet(overlay.site.fleet), REMOVED_ADDRESS
    )


def test_removal_of_live_or_dead_etcd_server_is_refused():
    overlay = make_etcd_overlay(servers=3)
    assert list_removal_obstacles(overlay, "host2", disconnect=True) == [
        "host2: the host has one of the store's 3 servers: 2 would be left\n"
        "  -> run `overweave store-replace-server host2` first, which moves the server to another host"
    ]
    others = remaining.restrict_to_hosts(overlay.live(), ("host1", "host3"))
    assert [
        str(e)
        for e in hosts_preflight.check_not_etcd_server(
            others.with_fleet(overlay.site.fleet), "host2", vtep(2)
        )
    ] == [
        "host2: the machine at 10.0.0.12 had one of 3 servers of etcd, and the other hosts still use its "
        "address\n"
        "  -> first run `overweave store-replace-server 10.0.0.12 --dead -H host1,host3`, which moves the "
        "server "
        "to another host"
    ]
    (alone,) = list_removal_obstacles(make_etcd_overlay(servers=1), "host1", disconnect=True)
    assert alone.endswith("on all hosts\n  -> run `overweave destroy-overlay` to remove the overlay")


def test_removal_of_consul_server_is_refused(overlay):
    assert list_removal_obstacles(overlay, "host1") == [
        "host1: the host has the store's only server: without it the overlay is lost on all hosts\n"
        "  -> set `store: {servers: 3}` and run `overweave deploy-overlay` for more servers, or run "
        "`overweave destroy-overlay` to remove the overlay"
    ]
    fleet = overlay.site.fleet
    three = replace(fleet, hosts=tuple(replace(host, store=True) for host in fleet.hosts))
    assert str(hosts_preflight.make_server_host_refusal(three, "host1")) == (
        "host1: the host has one of the store's 3 servers: 2 would be left\n"
        "  -> run `overweave store-remove-server host1` or `overweave store-replace-server host1` first"
    )
