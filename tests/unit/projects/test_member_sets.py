"""Which services of a project count as the members of one cluster."""

from dataclasses import replace

import pytest
from tests.unit.projects.test_up_plan import make_host, read_files

from overweave.agent.model.record_format import make_empty_record
from overweave.core.compose import ListedMembers
from overweave.core.errors import UsageError
from overweave.inventory.load import parse_fleet
from overweave.projects.hosts.members import choose_listed, find_sets
from overweave.projects.reading.kept_data import find_kept_data
from overweave.projects.survey.facts import DataState

ETCD = {f"e{n}": f"{{image: etcd:3, volumes: ['d{n}:/data']}}" for n in (1, 2, 3)}
ALL = [["e1", "e2", "e3"]]
SPREAD = {"e1": ["a", "b"]}


def read_services(folder, services):
    lines = "".join(f"  {name}: {body}\n" for name, body in services.items())
    text = f"name: shop\nservices:\n{lines}volumes: {{d1: {{}}, d2: {{}}, d3: {{}}}}\n"
    return read_files(folder, {"compose.yaml": text, "Dockerfile": "FROM etcd:3\n"})


def find_members(bundle, states, hosts, listed):
    return find_sets(bundle, states, hosts, listed, find_kept_data(states, bundle, hosts=hosts))


def record_placement(**fields):
    return {"a": make_host(placement=make_empty_record()["placement"] | {"serial": 1} | fields)}


CASES = {
    "one image and each its own data": (ETCD, {}, ListedMembers(), ALL),
    "one build": (
        {name: body.replace("image: etcd:3", "build: .") for name, body in ETCD.items()},
        {},
        ListedMembers(),
        ALL,
    ),
    "other images": (
        ETCD | {"e3": "{image: etcd:2, volumes: ['d3:/data']}"},
        {},
        ListedMembers(),
        [["e1", "e2"]],
    ),
    "no data": (dict.fromkeys(ETCD, "{image: etcd:3}"), SPREAD, ListedMembers(), []),
    "data that is only read": (
        {"e1": "{image: etcd:3, volumes: ['d1:/data:ro']}"},
        SPREAD,
        ListedMembers(),
        [],
    ),
    "the same data": (dict.fromkeys(ETCD, ETCD["e1"]), {}, ListedMembers(), []),
    "one service on one host": ({"e1": ETCD["e1"]}, {"e1": ["a"]}, ListedMembers(), []),
    "one service on two hosts": ({"e1": ETCD["e1"]}, SPREAD, ListedMembers(), [["e1"]]),
    "a listed service without data": (
        ETCD | {"s": "{image: s}"},
        {},
        ListedMembers((("s",),)),
        [*ALL, ["s"]],
    ),
    "a listed set in place of the guess": (ETCD, {}, ListedMembers((("e3", "e1"),)), [["e1", "e3"]]),
    "exceptions": (ETCD, SPREAD, ListedMembers(exceptions=("e1", "e2")), []),
}


@pytest.mark.parametrize(("services", "hosts", "listed", "sets"), CASES.values(), ids=CASES)
def test_sets_follow_from_images_data_and_the_inventory(tmp_path, services, hosts, listed, sets):
    assert find_members(read_services(tmp_path, services), {"a": make_host()}, hosts, listed) == sets


def test_replicas_with_their_data_on_a_file_server_are_no_members(tmp_path):
    bundle = read_services(tmp_path, {"e1": ETCD["e1"]})
    states = {"a": replace(make_host(), data={key: DataState(is_shared=True) for key in bundle.storage})}
    assert find_members(bundle, states, SPREAD, ListedMembers()) == []


def test_member_that_is_upgraded_first_stays_in_its_set(tmp_path):
    bundle = read_services(tmp_path, ETCD | {"e1": "{image: etcd:4, volumes: ['d1:/data']}"})
    assert find_members(bundle, record_placement(members=ALL), {}, ListedMembers()) == ALL


@pytest.mark.parametrize("selected", [{"e1": ETCD["e1"]}, {"web": "{image: web}"}])
def test_run_for_some_services_keeps_the_recorded_sets(tmp_path, selected):
    bundle = replace(read_services(tmp_path, selected), unselected=[*ETCD.keys() - selected.keys()])
    assert find_members(bundle, record_placement(members=ALL), {}, ListedMembers()) == ALL


def test_run_without_the_inventory_keeps_what_that_has_listed(tmp_path):
    states = record_placement(listed_members=[["e1", "e2"]], non_members=["e3"])
    assert choose_listed(read_services(tmp_path, ETCD), states, None) == ListedMembers(
        (("e1", "e2"),), ("e3",)
    )


def test_unknown_service_in_members_is_refused(tmp_path):
    with pytest.raises(UsageError, match="names e4, which is no service"):
        choose_listed(read_services(tmp_path, ETCD), record_placement(), ListedMembers((("e1", "e4"),)))


def read_members(text):
    return parse_fleet(f"hosts: [a]\ncompose:\n  - {{file: c.yaml, members: {text}}}\n").compose[0].members


def test_inventory_takes_lists_single_services_and_exceptions():
    expected = ListedMembers((("e1", "e2"), ("sentinel",)), ("cache",))
    assert read_members("[[e1, e2], sentinel, {except: [cache]}]") == expected


@pytest.mark.parametrize("text", ["[[e1, e2], e1]", "[e1, {except: e1}]", "[{only: e1}]"])
def test_inventory_refuses_members_that_make_no_sense(text):
    with pytest.raises(UsageError, match="members"):
        read_members(text)
