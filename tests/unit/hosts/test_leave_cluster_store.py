"""How a host leaves: what forbids it, and what is done on it and on the others."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import inventory_of, lines
from tests.golden.test_plans import deployed
from tests.unit.overlay.doctor.overlay import NETWORK, Overlay, attachment, neighbour, vtep

from overweave.backends.cluster_store import leave as leave_cluster_store
from overweave.backends.cluster_store import obstacles as hosts_preflight
from overweave.backends.cluster_store import remaining
from overweave.backends.cluster_store.leave import Known, Traces
from overweave.core.model import SPEC_LABEL
from overweave.remote.facts.engine import Container
from overweave.remote.facts.store.consul import ConsulMember, Peer
from overweave.remote.facts.store.records import NODES
from overweave.remote.steps import (
    AnnounceLeft,
    DisconnectEndpoint,
    ForgetAgent,
    Plan,
    PutKeys,
    RepairFdb,
    RestartEngine,
)

GONE = vtep(3)
NODE = f"{GONE}:2376"
KNOWN = Known(
    (ConsulMember("host3", GONE, "failed", False, "id3", "1.8.7"),),
    (Peer("id1", f"{vtep(1)}:8300", True, True),),
    {NODE: NODE.encode()},
)


@pytest.fixture
def overlay():
    return Overlay()


def rest(overlay):
    return remaining.limited_to(overlay.live(), ("host1", "host2"))


def forgetting(overlay, known=KNOWN):
    overlay.forget("host3")
    live = remaining.without_engine(overlay.live(), GONE)
    left = remaining.endpoints_at(live, GONE)
    return Plan(leave_cluster_store.remove_traces(live, "host3", GONE, known, "host1", left))


def refused(overlay, name, *, disconnect=False):
    live, at = overlay.live(), vtep(int(name[-1]))
    return [str(e) for e in hosts_preflight.obstacles(live, name, at, disconnect=disconnect)]


def test_a_dead_host_goes_from_the_store_from_the_books_and_from_the_rows(overlay):
    plan = forgetting(overlay)
    assert [stage.title for stage in plan.stages] == [
        "the store's agent",
        "registration",
        "news",
        "stale endpoints",
        "rows",
    ]
    agent, key, *rows = plan.steps
    assert agent == ForgetAgent("host1", leave_cluster_store.WHY, "host3")
    assert isinstance(key, PutKeys)
    assert [(w.key, w.old, w.new) for w in key.writes] == [(f"{NODES}{NODE}", NODE.encode(), None)]
    news = [step for step in rows if isinstance(step, AnnounceLeft)]
    assert [(s.host, s.address) for s in news] == [("host1", vtep(1)), ("host2", vtep(2))]
    assert str(news[0]) == "tell the engine that 10.211.0.4 at 10.0.0.13 is gone"
    (left,) = news[0].gone
    assert (left.vtep, left.network, left.endpoint) == (GONE, NETWORK, "3" * 64)
    assert (left.address, left.mask, left.mac) == ("10.211.0.4", "255.255.0.0", "02:42:0a:d3:00:04")
    (endpoint,) = [step for step in rows if isinstance(step, DisconnectEndpoint)]
    assert (endpoint.name, endpoint.gone) == ("app-host3", GONE)
    mended = [step for step in rows if isinstance(step, RepairFdb)]
    assert [s.host for s in mended] == ["host1", "host2"]
    assert all(s.drop_neighbours == ("10.211.0.4",) for s in mended)
    assert all(s.drop_forwarding == (("02:42:0a:d3:00:04", GONE),) for s in mended)


def test_a_dead_server_leaves_raft_first_also_where_the_gossip_has_forgotten_it(overlay):
    server = replace(KNOWN, peers=(Peer("id3", f"{GONE}:8300", False, True),))
    assert forgetting(overlay, server).steps[0] == ForgetAgent(
        "host1", leave_cluster_store.WHY, "host3", "id3"
    )
    unheard = replace(server, members=())
    assert forgetting(Overlay(), unheard).steps[0] == ForgetAgent(
        "host1", leave_cluster_store.WHY, GONE, "id3"
    )


def test_where_nobody_knows_the_host_nothing_is_done(overlay):
    overlay.forget("host3")
    overlay.tree = {key: value for key, value in overlay.tree.items() if "3" * 64 not in key}
    for number in (1, 2):
        space = overlay.spaces[number]["1-aaaaaaaaaa"]
        overlay.change(
            number,
            neighbours=tuple(n for n in space.neighbours if n.address != "10.211.0.4"),
            forwarding=tuple(f for f in space.forwarding if f.vtep != GONE),
        )
    live = remaining.without_engine(overlay.live(), GONE)
    left = Known((replace(KNOWN.members[0], state="left"),), (), {})
    assert leave_cluster_store.remove_traces(live, "host3", GONE, left, "host1", ()) == ()


def test_a_row_to_somebody_who_has_the_address_by_now_stays(overlay):
    overlay.change(1, neighbours=(neighbour(2), neighbour(3, mac="02:42:0a:d3:00:99")))
    (step,) = leave_cluster_store.entries_to(remaining.limited_to(overlay.live(), ("host1",)), GONE, "why")
    assert (step.drop_neighbours, step.drop_forwarding) == ((), (("02:42:0a:d3:00:04", GONE),))


def test_records_that_make_no_sense_are_not_told_of(overlay):
    live = overlay.live()
    endpoints = remaining.endpoints_at(live, GONE)
    odd = [replace(endpoints[0], mac="02:42\nleave"), replace(endpoints[0], id="x")]
    traces = Traces(live, "host3", GONE, KNOWN, "host1", odd)
    assert leave_cluster_store.announce_removed_endpoints(traces).steps == ()


def test_an_engine_or_an_agent_that_answers_is_alive(overlay):
    live = rest(overlay)
    assert remaining.still_answers(live, (), GONE), "the gossip of the others has it"
    assert not remaining.still_answers(remaining.without_engine(live, GONE), KNOWN.members, GONE)
    agent = (replace(KNOWN.members[0], state="alive"),)
    assert remaining.still_answers(remaining.without_engine(live, GONE), agent, GONE)


def test_users_containers_hold_a_host_until_somebody_lets_them_go(overlay):
    stopped = attachment(3, container="db", running=False, endpoint="", network="")
    overlay.attachments[3] = (attachment(3), stopped, attachment(3, container="bare", network="b" * 64))
    assert refused(overlay, "host3") == [
        "host3: containers on this host use the overlay: app-host3 (overweave), db (overweave, stopped)\n"
        "  -> move or remove them, or add --disconnect: they keep running without the overlay"
    ]
    assert refused(overlay, "host3", disconnect=True) == []


def test_ours_hold_nobody(overlay):
    live = overlay.live()
    engine = live.facts.hosts["host3"].engine
    mine = Container("app-host3", "busybox", True, {SPEC_LABEL: "1"})
    host = replace(live.facts.hosts["host3"], engine=replace(engine, containers=(mine,)))
    live = replace(live, facts=replace(live.facts, hosts={**live.facts.hosts, "host3": host}))
    assert hosts_preflight.users_on_overlays(live, "host3") == ()


def test_a_host_is_left_as_it_was_and_what_ran_runs_again(overlay):
    overlay.site.boxes["host2"].containers["web"] = ["nginx", True, {}]
    overlay.site.boxes["host2"].containers["app-host2"] = ["busybox:1.36", True, {}]
    plan = Plan(leave_cluster_store.restore_leaving_host(overlay.live(), "host2"))
    shown = list(lines(plan))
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


def test_a_host_that_answers_is_restored_before_the_others_forget_it(overlay):
    plan = leave_cluster_store.leave(overlay.live(), "host3", GONE, KNOWN, "host1")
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


def test_without_a_leader_nothing_can_be_taken_out(overlay):
    overlay.site.leader = False
    assert refused(overlay, "host2") == [
        "host2: the store has no leader, so this host can't be removed from it\n"
        "  -> `fab store-status` shows what is wrong with it"
    ]


def test_an_engine_that_is_down_can_not_let_go(overlay):
    overlay.site.boxes["host2"].running = False
    assert refused(overlay, "host2") == [
        "host2: the engine is down, so it can't leave the overlay: the engine does not answer\n"
        "  -> start it: `systemctl start docker`; if the host is gone for good, power it off and add "
        "--dead"
    ]


def test_engines_that_were_not_named_are_told(overlay):
    overlay.forget("host3")
    assert refused(overlay, "host2", disconnect=True) == [
        "host2: other engines use this store: 10.0.0.13:2376\n"
        "  -> name all hosts of the overlay, so that traces of this host are removed from each of them"
    ]


def test_a_server_that_is_replaced_at_another_address_goes_first(overlay):
    live = overlay.live()
    hosts = {
        name: replace(host, store_config='{"retry_join": ["10.0.0.11", "10.0.0.13"]}')
        for name, host in live.facts.hosts.items()
        if name != "host3"
    }
    others = replace(live, facts=replace(live.facts, hosts=hosts))
    assert [str(e) for e in hosts_preflight.moved_server(others, "host3", GONE)] == [
        "host3: the old machine at 10.0.0.13 had a server of the store, and the new one has another "
        "address\n"
        "  -> run `fab remove-host 10.0.0.13 --dead -H host1,host2`, which moves the server, then `fab "
        "add-host host3`"
    ]
    assert hosts_preflight.moved_server(others, "host3", "10.0.0.14") == []


def in_etcd(servers):
    archives = {"archives": {"etcd:3.4.23": "etcd.tar", "busybox:1.36": "busybox.tar"}}
    store = {"kind": "etcd", "image": "etcd:3.4.23", "servers": servers}
    return Overlay(deployed(inventory_of(3, store=store, images=archives)))


def test_of_a_store_in_etcd_a_host_without_a_server_leaves_as_any_other():
    overlay = in_etcd(servers=1)
    assert refused(overlay, "host3", disconnect=True) == []
    known = Known(registered={NODE: NODE.encode()})
    titles = [
        stage.title
        for stage in leave_cluster_store.remove_traces(
            remaining.without_engine(overlay.live(), GONE).with_fleet(overlay.site.fleet),
            "host3",
            GONE,
            known,
            "host1",
            (),
        )
    ]
    assert titles == ["registration", "rows"]
    others = remaining.limited_to(overlay.live(), ("host1", "host2"))
    assert hosts_preflight.dead_etcd_server(others.with_fleet(overlay.site.fleet), "host3", GONE) == []
    assert not leave_cluster_store.settings_without_server(others.with_fleet(overlay.site.fleet), GONE)


def test_a_server_of_etcd_does_not_leave_alive_or_dead():
    overlay = in_etcd(servers=3)
    assert refused(overlay, "host2", disconnect=True) == [
        "host2: the host has one of the store's 3 servers: 2 would be left\n"
        "  -> run `fab store-replace-server host2` first, which moves the server to another host"
    ]
    others = remaining.limited_to(overlay.live(), ("host1", "host3"))
    assert [
        str(e)
        for e in hosts_preflight.dead_etcd_server(others.with_fleet(overlay.site.fleet), "host2", vtep(2))
    ] == [
        "host2: the machine at 10.0.0.12 had one of 3 servers of etcd, and the other hosts still use its "
        "address\n"
        "  -> first run `fab store-replace-server 10.0.0.12 --dead -H host1,host3`, which moves the server "
        "to another host"
    ]
    (alone,) = refused(in_etcd(servers=1), "host1", disconnect=True)
    assert alone.endswith("on all hosts\n  -> run `fab destroy-overlay` to remove the overlay")


def test_a_server_does_not_leave(overlay):
    assert refused(overlay, "host1") == [
        "host1: the host has the store's only server: without it the overlay is lost on all hosts\n"
        "  -> set `store: {servers: 3}` and run `fab deploy-overlay` for more servers, or run "
        "`fab destroy-overlay` to remove the overlay"
    ]
    fleet = overlay.site.fleet
    three = replace(fleet, hosts=tuple(replace(host, store=True) for host in fleet.hosts))
    assert str(hosts_preflight.server_on_host(three, "host1")) == (
        "host1: the host has one of the store's 3 servers: 2 would be left\n"
        "  -> run `fab store-remove-server host1` or `fab store-replace-server host1` first"
    )
