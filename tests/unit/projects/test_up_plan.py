"""What `up` ships and plans, from real files and given states of the hosts."""

import os

import pytest
from tests.unit.inventory.test_compose import MAIN, write_files

from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.service_container import ServiceContainer
from overweave.cli.shell.habits import translate_compose_words
from overweave.core.errors import Refused, UsageError
from overweave.inventory.load import parse_fleet
from overweave.projects.change.answers import parse_places
from overweave.projects.data.choices import Choices
from overweave.projects.data.transfers import Convoy
from overweave.projects.hosts.placement import place_services
from overweave.projects.planning.decisions import Surroundings, decide_project
from overweave.projects.planning.files import FileChanges
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.obstacles import find_name_clashes
from overweave.projects.planning.packing import Packer
from overweave.projects.planning.plan import plan_project
from overweave.projects.reading.local_files import MAX_BYTES
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.shipping.contents import choose_folder, pack_builds, pack_services
from overweave.projects.survey.facts import HostState, find_placement
from overweave.remote.facts.fleet import FleetFacts

FOLDER = "/srv/overweave/myshop"
SHOP = """\
services:
  db: {image: x, volumes: ["data:/d"], environment: {P: "${PASSWORD:?}"}}
  backup: {image: x, volumes: ["data:/d:ro"]}
  api: {image: "x:$TAG", depends_on: {db: {condition: service_healthy}}}
volumes: {data: }
"""


def read_files(folder, files, builds=None):
    return read_bundle(write_files(folder, files), ["a"], Reading(builds))


@pytest.fixture
def shop(tmp_path):
    return read_files(tmp_path, {MAIN: SHOP, ".env": "PASSWORD=hunter2\nMAJOR=1\nTAG=${MAJOR}.0\nOTHER=x\n"})


def make_host(*running, **record):
    return HostState(
        make_empty_record() | {"folder": FOLDER} | record,
        tuple(ServiceContainer("myshop", name, name, name, "running") for name in running),
    )


def plan_for_states(bundle, states, **intent):
    """Plan for hosts that have all files already."""
    decisions = decide_project(bundle, states, Intent(**intent), Surroundings())
    return plan_project(Packer(decisions), dict.fromkeys(states, FileChanges()), Convoy())


def test_service_stays_where_it_runs_and_new_one_follows_its_tie_or_takes_the_first_host(shop):
    places = place_services(shop, {"a": make_host(), "b": make_host("db")}, {}, Choices())
    assert {name: place.hosts for name, place in places.items()} == {
        "db": ("b",),
        "backup": ("b",),
        "api": ("a",),
    }


def test_newest_placement_counts_under_any_names_and_its_hosts_must_be_present(shop):
    old, new = (
        make_empty_record()["placement"] | {"serial": n, "services": {"db": [f"db{n}"]}} for n in (1, 2)
    )
    states = {
        "10.0.0.1": make_host(host="db1", placement=old),
        "10.0.0.2": make_host(host="db2", placement=new),
    }
    assert find_placement(states)["services"] == {"db": ["10.0.0.2"]}
    with pytest.raises(Refused, match="placed on db2, which is not among"):
        place_services(shop, {"a": make_host(host="a", placement=new)}, {"db": ["a"]}, Choices())


@pytest.mark.parametrize(
    ("backend", "settings", "hosts", "is_refused"),
    [
        ("consul", "", "ab", True),
        ("consul", "", "a", False),
        ("consul", "network_mode: host", "ab", False),
        ("consul", "scale: 0", "ab", False),
        ("swarm", "", "ab", False),
    ],
)
def test_service_on_two_hosts_is_refused_where_its_names_would_clash(
    tmp_path, backend, settings, hosts, is_refused
):
    bundle = read_files(tmp_path, {MAIN: f"services: {{api: {{image: x, {settings}}}}}"})
    facts = FleetFacts(parse_fleet(f"{{hosts: [a, b], backend: {backend}}}"), {})
    hints = [refusal.hint.split("`")[1] for refusal in find_name_clashes(bundle, {"api": [*hosts]}, facts)]
    assert hints == ["--place myshop/api=a"] * is_refused


def test_update_begins_on_the_broken_host_and_waits_there(shop):
    states = {"a": make_host("api"), "b": make_host()}
    plan = plan_for_states(shop, states, wishes={"api": ["a", "b"]})
    assert [f"{step.host}: {step}" for step in plan.changes.steps[3:-2]] == [
        "a: start backup, db",
        "a: wait for db",
        "b: start api",
        "b: wait for api",
        "b: look at all new containers again",
        "a: update api",
        "a: wait for api",
        "a: wait for backup",
        "a: look at all new containers again",
        "a: tell all clients the addresses of myshop",
    ]
    assert "hunter2" not in repr(plan)


def test_host_gets_only_the_variables_of_its_services_and_the_shell_wins(shop, monkeypatch):
    monkeypatch.setenv("MAJOR", "2")
    text = pack_services(shop, ["api"], make_host().record, {}).files[f"{FOLDER}/.env"].source.decode()
    assert [line for line in text.splitlines()[1:] if "COMPOSE" not in line] == [
        'PASSWORD="used-on-another-host"',
        'MAJOR="2"',
        "TAG=${MAJOR}.0",
    ]


def test_only_relative_paths_in_use_are_shipped(tmp_path):
    mounts = (
        f"['./conf:/a', '$PWD/one:/b', '{tmp_path}/My Shop/absolute:/c', '~/home:/d', './pg:/e', '../up:/f']"
    )
    names = ("conf/a", "conf/.git/HEAD", "one", "absolute", "unused", "pg/PG_VERSION", "../up")
    bundle = read_files(
        tmp_path, {MAIN: f"services: {{a: {{image: x, volumes: {mounts}}}}}"} | dict.fromkeys(names, "")
    )
    shipment = pack_services(bundle, ["a"], make_host(folder=choose_folder(bundle)).record, {})
    assert shipment.files.keys() - shipment.control_paths == {
        f"{FOLDER}/{name}" for name in ("My Shop/conf", "My Shop/conf/a", "My Shop/one", "up")
    }
    with pytest.raises(Refused, match="further above"):
        pack_services(bundle, ["a"], make_host().record, {})


def test_build_context_has_none_of_our_files_and_a_limit(tmp_path):
    files = {MAIN: "services: {a: {build: .}}", "Dockerfile": "", ".env": "", ".dockerignore": ".*"}
    bundle = read_files(tmp_path, files)
    shipment = pack_builds(bundle, bundle.builds.values())
    assert {
        path.removeprefix(shipment.folder) for path in shipment.files if path.startswith(shipment.folder)
    } == {"", f"/{MAIN}", "/Dockerfile", "/.dockerignore"}
    with (tmp_path / "My Shop/large").open("w") as file:
        file.truncate(MAX_BYTES)
    with pytest.raises(UsageError, match="large, the project ships more than 1 GB"):
        read_files(tmp_path, files)


@pytest.mark.parametrize(
    ("option", "message"), [("db", "names no host"), ("dbb=a", "no active service"), ("db=z", "is no host")]
)
def test_wrong_place_option_is_named(shop, option, message):
    with pytest.raises(UsageError, match=message):
        parse_places([option], {shop.name: shop.services}, parse_fleet("hosts: [a]"))


@pytest.mark.parametrize(
    ("typed", "words", "command"),
    [
        ("logs -f migrate -H a", "logs --service=migrate --follow -H a", ""),
        ("exec -i -u root db psql -h x", "exec --service=db --user root", "psql -h x"),
        ("up -d --build --pull always", "up --build --pull", ""),
        ("up --move-data migrate --move-data -H a", "up --move-data=migrate --move-data -H a", ""),
    ],
)
def test_tasks_take_arguments_as_compose_does(typed, words, command):
    assert translate_compose_words(typed.split(), {"-H", "--user", "--move-data"}) == (
        words.split(),
        command.split(),
    )


def test_size_limit_names_the_folder_with_the_data_and_not_the_last_file(tmp_path):
    files = {MAIN: "services: {a: {build: .}}", "Dockerfile": "", "dumps/a": "", "dumps/b": ""}
    read_files(tmp_path, files)
    for name in "ab":
        os.truncate(tmp_path / "My Shop/dumps" / name, MAX_BYTES // 2 + 1)
    with pytest.raises(UsageError, match="My Shop/dumps, the project ships more"):
        read_files(tmp_path, {})
