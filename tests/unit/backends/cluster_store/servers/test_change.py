"""One server more, one less, or on another host: the steps in their order, and what forbids them."""

from __future__ import annotations

import json

import pytest
from tests.golden.site import lines
from tests.unit.backends.cluster_store.servers.standings import SERVERS, site, standing

from overweave.backends.cluster_store.servers.consul import (
    Change,
    best_host,
    findings,
    inventory_needs,
    plan,
    servers_after,
    servers_left,
)
from overweave.backends.cluster_store.servers.health import counted, needed
from overweave.core.findings import Severity
from overweave.remote.stores import consul


def planned(its, change, **how):
    return list(lines(plan(its.facts(), standing(its, **how), change)))


def told(its, change, **how):
    """What forbids it."""
    found = findings(its.facts(), standing(its, **how), change)
    return [str(f.refusal()) for f in found if f.severity is Severity.ERROR]


def warned(its, change, **how):
    found = findings(its.facts(), standing(its, **how), change)
    assert all(f.severity is Severity.WARNING for f in found)
    return [f.line for f in found]


def test_a_majority_is_needed():
    assert [needed(n) for n in (1, 2, 3, 4, 5)] == [1, 2, 2, 3, 3]
    its = standing(site(), dead=("host2",))
    assert counted(its.voters) == "3 servers, 2 alive, 2 needed"
    assert [server.label for server in its.dead] == ["host2"]
    assert its.leading == "host1"


def test_a_host_becomes_a_server_in_place_and_the_others_are_told_by_their_files_alone():
    config = "change /etc/overweave/consul.json (the store's settings have changed)"
    assert planned(site(), Change(add=("host4",))) == [
        "-- server host4",
        f"host4: {config}",
        "host4: change /etc/overweave/consul-secrets.json, readable only by root (it is not what the fleet "
        "has)",
        "host4: write /etc/overweave/operator.token, readable only by root "
        "(only hosts that have it can use the store)",
        "host4: write /etc/overweave/authority.pem, readable only by root "
        "(only hosts that have it can use the store)",
        "host4: change /etc/overweave/tls.pem, readable only by root (it needs another certificate)",
        "host4: replace container consul from consul:1.8.7 [restarts consul] (its settings have changed)",
        "host4: wait until its server votes and has caught up with the leader (a server is of no use until "
        "it votes)",
        "-- gate of host4",
        "all: health gate of host4: engine running, registered in the store (its engine needs its agent)",
        "-- lists of servers",
        f"host1: {config}",
        f"host2: {config}",
        f"host3: {config}",
        "-- backups",
        "host4: install overweave-backup.timer (it backs up the store)",
    ]


def test_every_host_is_given_the_same_servers():
    its = site()
    made = plan(its.facts(), standing(its), Change(("host4",), ("host2",)))
    configs = {s.host: s.content for s in made.steps if getattr(s, "path", "") == consul.CONFIG}
    assert {consul.servers_of(text) for text in configs.values()} == {("10.0.0.11", "10.0.0.13", "10.0.0.14")}
    assert {h: consul.is_server(text) for h, text in configs.items()} == {
        "host1": True,
        "host2": False,
        "host3": True,
        "host4": True,
    }


def test_the_new_server_votes_before_the_old_one_leaves():
    its = site()
    made = plan(its.facts(), standing(its), Change(("host4",), ("host1",)))
    assert [stage.title for stage in made.stages] == [
        "server host4",
        "gate of host4",
        "lists of servers",
        "server host1",
        "gate of host1",
        "backups",
    ]
    leaves = made.stages[3].steps
    assert [type(step).__name__ for step in leaves] == [
        "WriteFile",
        "RemoveFile",
        "RemoveFile",
        "WriteSecret",
        "WriteSecret",
        "RetireServer",
        "RunContainer",
        "AwaitAgent",
    ]
    assert (leaves[5].id, leaves[5].others) == ("id-host1", ("host2", "host3"))
    assert [stage.guarded for stage in made.stages] == [True, False, False, True, False, False]


def test_a_server_that_gives_no_answer_leaves_before_the_new_one_comes():
    its = site()
    made = plan(its.facts(), standing(its, silent=("host2",)), Change(("host4",), ("host2",)))
    assert [stage.title for stage in made.stages][:3] == ["server host2", "gate of host2", "server host4"]


def test_a_server_whose_host_is_gone_is_taken_out_by_another():
    its = site()
    their = standing(its, (*SERVERS, "host5"), dead=("host5",))
    (gone,) = their.dead
    assert gone.label == "host5 (10.0.0.15)"
    made = plan(its.facts(), their, Change(("host4",), gone=gone))
    assert list(lines(made))[:2] == [
        "-- dead server",
        "host1: remove the server host5 at 10.0.0.15:8300 from the quorum (its host is gone)",
    ]
    assert servers_after(its.fleet, their, Change(gone=gone)) == SERVERS


def test_what_is_so_already_needs_nothing():
    assert planned(site(), Change(add=("host2",))) == []
    assert planned(site(), Change(remove=("host4",))) == []


def test_a_run_that_was_broken_off_is_gone_on_with():
    """host4 is a server by its files, and raft does not let it vote yet."""
    its = site()
    its.carry_out_part = None
    made = plan(its.facts(), standing(its), Change(add=("host4",)))
    box = its.boxes["host4"]
    written = {s.path: s.content for s in made.steps if s.host == "host4" and hasattr(s, "content")}
    box.store_config = written.pop(consul.CONFIG)
    box.secret_files |= written
    spec = consul.container(its.fleet.store, box.store_config)
    box.containers[consul.CONTAINER] = [spec["Image"], True, spec["Labels"]]
    their = standing(its, (*SERVERS, "host4"), nonvoters=("host4",))
    again = plan(its.facts(), their, Change(add=("host4",)))
    assert [type(step).__name__ for step in again.stages[0].steps] == ["AwaitAgent"]
    assert [stage.title for stage in again.stages] == [
        "server host4",
        "gate of host4",
        "lists of servers",
        "backups",
    ]


EVEN = (
    "they tolerate no more failures than {}, and there is one more that can fail (docker/libnetwork#651) "
    "-> mark an odd number of hosts with `store: true`"
)


def test_an_even_number_is_told():
    assert warned(site(), Change(add=("host4",))) == [
        f"warning: 4 servers would run the store: {EVEN.format(3)}"
    ]
    assert warned(site(), Change(remove=("host1",))) == [
        f"warning: 2 servers would run the store: {EVEN.format(1)}"
    ]
    assert warned(site(), Change(("host4",), ("host1",))) == []


def test_a_server_that_is_dead_is_told():
    assert warned(site(), Change(add=("host4",)), dead=("host2",))[0] == (
        "warning: server host2 is not alive: 3 servers, 2 alive, 2 needed -> `fab store-replace-server host2`"
    )


def test_what_would_break_the_quorum_is_refused_with_the_numbers():
    assert told(site(), Change(remove=("host1",)), dead=("host2",)) == [
        "2 servers would be left, 1 alive, 2 needed: the store would have no leader\n"
        "  -> bring the dead servers back, or replace them first: `fab store-replace-server HOST`"
    ]
    assert told(site(), Change(remove=("host2",)), dead=("host2",)) == []


def test_the_last_two_stay():
    its = site()
    assert told(its, Change(remove=("host1",)), servers=("host1", "host2")) == [
        "1 server would be left: a store with an agent on every host needs at least two\n"
        "  -> move the server to another host: `fab store-replace-server HOST --by OTHER`"
    ]


def test_without_a_leader_nothing_is_changed():
    assert told(site(), Change(add=("host4",)), leader="", dead=("host2", "host3")) == [
        "the store has no leader: 3 servers, 1 alive, 2 needed: without a leader, the set of voters can't "
        "change\n"
        "  -> bring the servers back; if they are gone for good: `fab store-recover-quorum "
        "--from HOST`"
    ]


def test_a_store_of_one_server_is_another_thing():
    assert told(site(servers=1), Change(add=("host4",)), servers=("host1",)) == [
        "these hosts have no store with several servers: with a single server, engines use its address, and"
        " must restart to use another one\n"
        "  -> set `store: servers: 3` in the inventory and run `fab deploy-overlay`"
    ]


@pytest.mark.parametrize(
    ("dead", "state", "fix"),
    [
        ((), "alive", "name its host, too"),
        (
            ("host5",),
            "not alive",
            "name its host, too; if the host is gone: `fab store-remove-server HOST --dead`",
        ),
    ],
)
def test_servers_that_were_not_named_are_not_left_behind(dead, state, fix):
    assert told(site(), Change(add=("host4",)), servers=(*SERVERS, "host5"), dead=dead) == [
        f"server host5 (10.0.0.15) is not on one of the hosts given, and is {state}: the other hosts would "
        "lose it from their lists of servers\n"
        f"  -> {fix}"
    ]


def test_a_host_must_be_able_to():
    its = site()
    its.boxes["host4"].running = False
    assert told(its, Change(add=("host4",))) == [
        "host4: the engine is not running\n"
        "  -> start it: `systemctl start docker`; if the host is gone for good, add --dead"
    ]
    its = site()
    its.boxes["host4"].arguments = ["/usr/sbin/dockerd"]
    assert told(its, Change(add=("host4",))) == [
        "host4: the host is not part of the overlay yet\n  -> run `fab deploy-overlay` first"
    ]


def test_a_container_of_somebody_else_is_in_the_way():
    its = site()
    its.boxes["host4"].containers[consul.CONTAINER] = ["other", True, {}]
    assert told(its, Change(add=("host4",))) == [
        "host4: a container named consul exists that Overweave did not make\n"
        "  -> rename it with `docker rename consul other`"
    ]


def test_what_differs_beside_it_is_left_to_a_deployment():
    its = site()
    its.boxes["host2"].containers[consul.CONTAINER][1] = False
    assert told(its, Change(add=("host4",))) == [
        "host2: the store on this host differs from the inventory: start container consul\n"
        "  -> run `fab deploy-overlay` first"
    ]


def test_the_next_host_is_chosen_as_in_a_deployment():
    its = site(6)
    facts, their = its.facts(), standing(its)
    assert best_host(facts, their, "") == "host4"
    for name, zone in (("host1", "a"), ("host2", "b"), ("host3", "c"), ("host4", "a"), ("host5", "c")):
        its.wanted["hosts"][name]["zone"] = zone
    assert best_host(facts.with_fleet(its.fleet), their, "host2") == "host6"
    its.boxes["host6"].running = False
    assert best_host(its.facts(), their, "host3") == "host5"
    assert best_host(site(3).facts(), their, "host2") == ""


def test_a_replacement_that_was_broken_off_brings_no_second_host():
    its = site()
    assert servers_left(standing(its), "host2", None) == 2
    assert servers_left(standing(its, (*SERVERS, "host4")), "host2", None) == 3
    assert servers_left(standing(its), "host4", None) == 3
    their = standing(its, (*SERVERS, "host5"), dead=("host5",))
    assert servers_left(their, "", their.dead[0]) == 3


BEGIN = "change the inventory, or the next deployment undoes this: "


@pytest.mark.parametrize(
    ("count", "marks", "servers", "needs"),
    [
        (None, (), ("host1", "host2", "host3", "host4"), ""),
        (3, (), ("host1", "host3", "host4"), ""),
        (3, (), ("host1", "host2", "host3", "host4"), ""),
        (3, (), ("host1", "host4"), "remove `servers: 3` under `store:`"),
        (
            None,
            SERVERS,
            ("host1", "host3", "host4"),
            "set `store: true` for host1, host3, host4 and for no other host",
        ),
        (
            3,
            SERVERS,
            ("host1", "host2"),
            "set `store: true` for host1, host2 and for no other host; remove `servers: 3` under `store:`",
        ),
        (None, ("host4", "host1"), ("host1", "host4"), ""),
    ],
)
def test_what_to_write_into_the_inventory(count, marks, servers, needs):
    its = site()
    its.wanted["store"] = {"image": "consul:1.8.7"} | ({"servers": count} if count else {})
    for name in marks:
        its.wanted["hosts"][name]["store"] = True
    fleet = _as_written(its)
    assert inventory_needs(fleet, servers) == (BEGIN + needs if needs else "")


def _as_written(its):
    """The fleet before the facts have settled it."""
    from tests.golden.site import _parsed

    return _parsed(json.dumps(its.wanted))
