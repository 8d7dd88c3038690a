"""What a service keeps, and what a plan says about it."""

from dataclasses import replace

import pytest
from tests.unit.projects.test_up_plan import make_host, read_files

from overweave.agent.model.members import answers_for_members
from overweave.agent.model.needs import HostImage
from overweave.agent.model.placement import keeps_data
from overweave.agent.model.record_format import complete_record, make_empty_record
from overweave.projects.change.plan import list_unanswered
from overweave.projects.data.choices import Choices
from overweave.projects.data.memory import make_place
from overweave.projects.data.rules import Answer
from overweave.projects.planning.strategy import ORDER_LINE, choose_strategy
from overweave.projects.reading.kept_data import find_kept_data, find_network_owners, list_present_keepers
from overweave.projects.survey.facts import DataState, User

VOLUMES = "{data: {}, nfs: {driver_opts: {type: nfs, o: addr=files, device: ':/x'}}}"
EMPTY = make_empty_record()["placement"] | {"serial": 1, "written": 1}


def read_services(folder, **services):
    lines = "".join(f"  {name}: {{image: x, {body}}}\n" for name, body in services.items())
    return read_files(
        folder, {"compose.yaml": f"name: shop\nservices:\n{lines}volumes: {VOLUMES}", "conf": "a"}
    )


def list_reasons(kept, name="web"):
    return [data.describe(name) for data in kept.get(name, ())]


@pytest.mark.parametrize(
    ("mount", "what"),
    [
        ("data:/d", "the volume shop_data"),
        ("nfs:/d", "the volume shop_nfs"),
        ("/d", "the anonymous volume at /d"),
        ("./uploads:/d", "./uploads"),
        ("/var/log:/d", "/var/log"),
        ("data:/d:ro", ""),
        ("nfs:/d:ro", ""),
        ("./conf:/d", ""),
        ("/var/run/docker.sock:/d", ""),
    ],
)
def test_writable_volumes_and_paths_count(tmp_path, mount, what):
    kept = find_kept_data({"a": make_host()}, read_services(tmp_path, web=f"volumes: ['{mount}']"))
    assert list_reasons(kept) == [f"it writes to {what}"] * bool(what)
    assert all(data.is_shared == mount.startswith("nfs") for data in kept.get("web", ()))


@pytest.mark.parametrize(
    ("settings", "reasons"), [("", ["it writes to the anonymous volume at /data"]), ("tmpfs: /data", [])]
)
def test_volume_of_an_image_counts_unless_something_else_is_mounted_there(tmp_path, settings, reasons):
    host = replace(make_host(), images={"x": HostImage("id", volumes=("/data",))})
    assert list_reasons(find_kept_data({"a": host}, read_services(tmp_path, web=settings))) == reasons


def test_project_that_seems_new_names_a_writer_of_all_its_data(tmp_path):
    common = "volumes: ['data:/d']"
    bundle = read_services(tmp_path, db=common, dump=common, cache="volumes: [/d]", web="")
    assert list_unanswered(bundle, {"a": make_host()}, Choices()) == ["cache", "db"]
    assert list_unanswered(bundle, {"a": make_host()}, Choices({Answer.EMPTY: ["db", "cache"]})) == []


def test_files_in_a_container_count_once_somebody_has_looked():
    kept = find_kept_data({"a": make_host("web")}, written={"web": "/app/rows"})
    assert list_reasons(kept) == ["it writes to /app/rows in its container"]


def test_services_of_a_network_namespace_keep_their_data_together(tmp_path):
    bundle = read_services(
        tmp_path,
        pod="container_name: pod1",
        db="network_mode: 'service:pod', volumes: ['data:/d']",
        exporter="network_mode: 'container:pod1'",
        web="",
    )
    kept = find_kept_data({"a": make_host()}, bundle)
    assert [*kept] == ["db", "exporter", "pod"]
    assert list_reasons(kept, "pod") == ["db, in its network namespace, writes to the volume shop_data"]

    data = {"volume:shop_data": make_place([("db", "/d")])}
    placement = EMPTY | {
        "network_owners": find_network_owners(EMPTY, bundle),
        "members": [["db"]],
        "data": data,
    }
    assert list_present_keepers({"a": make_host(*bundle.services, placement=placement)}) == {*kept}
    assert {name for name in bundle.services if answers_for_members(placement, name)} == {*kept}


def test_host_that_shows_a_read_only_mount_is_believed_before_the_record(tmp_path):
    host = make_host("web", placement=EMPTY | {"data": {"path:src": make_place([("web", "/app")])}})
    assert list_present_keepers({"a": host}) == {"web"}
    asked = replace(host, data={"path:src": DataState(users=[User("web", "/app", False, True)])})
    assert not find_kept_data({"a": asked}, read_services(tmp_path, web="volumes: ['./src:/app:ro']"))


def test_record_of_the_first_release_still_says_who_has_data():
    saved = {"serial": 3, "services": {"db": ["a"], "web": ["a"]}, "jobs": [], "stateful": ["db"]}
    placement = complete_record({"version": 1, "placement": saved})["placement"]
    assert list_present_keepers({"a": make_host("db", "web", placement=placement)}) == {"db"}
    assert (keeps_data(saved, "db"), keeps_data(saved, "web")) == (True, False)


SHARING = "if two containers may write to /uploads at once (never for a database)"


@pytest.mark.parametrize(
    ("settings", "why", "remedy"),
    [
        (
            "container_name: wp, ports: ['80:80'], volumes: ['data:/uploads']",
            "it has a `container_name`, publishes a fixed port, has data and has no health check",
            "`networks: {default: {aliases: [wp]}}` in place of `container_name`; its `ports:` on a proxy, "
            f"unless it is one; {ORDER_LINE}, {SHARING}",
        ),
        (
            "container_name: web",
            "it has a `container_name` and has no health check",
            f"no `container_name`; a `healthcheck:`, or {ORDER_LINE}",
        ),
        ("network_mode: host", "it is in its host's network and has no health check", ""),
        (
            "container_name: web, deploy: {update_config: {order: stop-first}}",
            "it has a `container_name`; its `update_config` says so",
            "",
        ),
    ],
)
def test_all_obstacles_are_named_with_the_edits_that_together_remove_them(tmp_path, settings, why, remedy):
    bundle, states = (
        read_services(tmp_path, web=settings),
        {"a": replace(make_host("web"), listening=["web"])},
    )
    strategy = choose_strategy(bundle, states, "web", find_kept_data(states, bundle))
    assert (strategy.why, strategy.remedy) == (why, remedy)
