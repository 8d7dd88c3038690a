"""Records of every earlier format open whole, and damaged or newer ones are refused."""

import pytest

from overweave.agent.model.record_format import (
    FORMAT_VERSION,
    NEWER_FORMAT,
    complete_record,
    make_empty_record,
)

FIRST_RECORD = {
    "version": 1,
    "placement": {"serial": 3, "services": {"db": ["a"]}, "jobs": [], "stateful": ["db"], "is_down": False},
    "host": "a",
    "folder": "/srv/overweave/shop",
    "pins": {},
    "data": {"volume:shop_data": "own"},
    "started": {"db": {"settings": "s", "content": "c", "follows": [], "is_ready": True}},
    "outdated": [],
    "built": {"shop-web": ["digest", "sha256:1"]},
}
HISTORY = {"serial": 4, "limit": 3, "releases": [], "current": 2, "running": {}, "unfinished": ["db"]}


@pytest.mark.parametrize("saved", [FIRST_RECORD, FIRST_RECORD | {"history": HISTORY, "writable": ["/x"]}])
def test_format_1_opens_whole_and_becomes_the_present_one(saved):
    record, empty = complete_record(saved), make_empty_record()
    assert record["version"] == FORMAT_VERSION > 1
    assert record.keys() == empty.keys()
    for name in saved.keys() - {"version"}:
        assert record[name] == (empty[name] | saved[name] if isinstance(saved[name], dict) else saved[name])
    assert complete_record(record) == record


def describe_place(image, *services):
    mounts = [[service, "/data"] for service in services]
    return {"mounts": mounts, "image": image, "hosts": [], "next": [], "replaces": "", "outdated": []}


def test_record_without_sets_gets_those_that_its_data_shows():
    services = {"e1": ["a"], "e2": ["b"], "db": ["a"], "galera": ["a", "b"], "web": ["a", "b"], "job": ["a"]}
    data = {
        "volume:e1": describe_place("etcd", "e1"),
        "volume:e2": describe_place("etcd", "e2"),
        "volume:job": describe_place("postgres", "job"),
        "volume:db": describe_place("postgres", "db"),
        "volume:galera": describe_place("mariadb", "galera"),
        "path:/mnt/nfs": describe_place("web", "web"),
    }
    placement = {"services": services, "jobs": ["job"], "data": data}
    found = complete_record(FIRST_RECORD | {"placement": placement})["placement"]["members"]
    assert found == [["e1", "e2"], ["galera"]]
    recorded = complete_record(FIRST_RECORD | {"placement": placement | {"members": []}})
    assert recorded["placement"]["members"] == []


def test_newer_format_is_refused_whatever_its_fields_are():
    with pytest.raises(ValueError, match=NEWER_FORMAT):
        complete_record({"version": FORMAT_VERSION + 1, "placement": []})


@pytest.mark.parametrize(
    "saved",
    [
        None,
        [],
        {},
        {"version": "2"},
        {"version": 1},
        FIRST_RECORD | {"version": 0},
        FIRST_RECORD | {"placement": None},
        FIRST_RECORD | {"placement": {"services": []}},
        FIRST_RECORD | {"placement": {"data": {"volume:db": None}}},
        FIRST_RECORD | {"history": {"serial": "4"}},
    ],
)
def test_damaged_record_is_not_taken_for_a_newer_one(saved):
    with pytest.raises(ValueError, match=r"it has no|is damaged"):
        complete_record(saved)
