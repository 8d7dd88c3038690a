"""How a host tells that a service has left it, from its own record and from the others' containers."""

from __future__ import annotations

import json

import pytest

from overweave.agent.gossip.before_start import CUT_OFF, OLD_COPY, judge_names
from overweave.agent.gossip.old_copies import (
    has_left_by_record,
    has_successor,
    list_swarm_names,
    read_routed_names,
)
from overweave.agent.gossip.pinned_addresses import Attempts
from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL

CONTAINER = {"Name": "/pg", "Config": {"Labels": {PROJECT_LABEL: "shop", SERVICE_LABEL: "db"}}}


def make_record(hosts, **more):
    return {"host": "a", "placement": {"services": {"db": [*hosts]}, **more}}


@pytest.mark.parametrize(
    ("hosts", "writer", "target", "has_left"),
    [("a", "db", "", False), ("b", "db", "", True), ("a", "db", "b", True), ("a", "web", "b", False)],
)
def test_service_has_left_once_its_data_begins_to_move(hosts, writer, target, has_left):
    record = make_record(hosts, data={"volume": {"mounts": [[writer, "/data"]], "next": [*target]}})
    assert has_left_by_record(record, "db") is has_left


@pytest.mark.parametrize(
    ("record", "others", "is_old"),
    [
        (make_record("a"), {"b": ["shop-db-2"]}, True),
        (make_record("a"), {"b": ["pg"]}, True),
        (make_record("a"), {"b": ["shop-db-run-1f", "shop-db-admin-1", "blog-db-1"]}, False),
        (make_record("ab"), {"b": ["shop-db-1", "shop-db-2"]}, False),
        (make_record("ab"), {"b": ["shop-db-1"], "c": ["shop-db-1"]}, True),
        (make_record("a", abandoned={"db": ["b"]}), {"b": ["shop-db-1"]}, False),
    ],
)
def test_container_is_old_if_its_service_runs_on_more_hosts_than_recorded(record, others, is_old):
    assert has_successor(record, CONTAINER, others) is is_old


@pytest.mark.parametrize(
    ("names", "seconds", "status"),
    [([], 15, CUT_OFF), ([], 90, 0), (["anchor"], 15, 0), (["anchor", "pg"], 15, OLD_COPY)],
)
def test_node_that_was_cut_off_waits_for_the_names_of_its_peers(tmp_path, names, seconds, status):
    tasks = [{"Name": name, "Info": {"Host IP": "b"}} for name in names]
    network = {"Peers": [{"IP": "a"}, {"IP": "b"}], "Services": {"": {"Tasks": tasks}}}
    record, attempts = make_record("a", serial=1), Attempts(str(tmp_path / "attempts"))
    others = list_swarm_names({"net": network}, "a")
    assert judge_names(record, CONTAINER, None, attempts, 0) == CUT_OFF
    judge_names(record, CONTAINER, others, attempts, 100)
    assert judge_names(record, CONTAINER, others, attempts, 100 + seconds) == status


@pytest.mark.parametrize(
    ("hosts", "heard", "is_cut_off"),
    [(1, 0, False), (2, 0, True), (3, 1, False), (4, 1, False), (5, 1, True)],
)
def test_routed_host_is_cut_off_alone_or_in_a_minority(tmp_path, hosts, heard, is_cut_off):
    config = {"number": 0, "members": [[n, f"host{n}", f"10.0.0.{n}", ""] for n in range(hosts)]}
    (tmp_path / "peers").mkdir()
    for n in range(1, hosts):
        (tmp_path / f"peers/{n}-10.0.0.{n}").write_text(json.dumps([[[], ["pg", "db"]]]) * (n <= heard))
    names = {f"10.0.0.{n + 1}": ["pg"] for n in range(heard)}
    assert read_routed_names(config, str(tmp_path)) == (None if is_cut_off else names)
