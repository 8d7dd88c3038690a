"""How a service is updated, where a rollback leads, and what a saved release may name."""

import time
from dataclasses import replace

import pytest
from tests.unit.inventory.test_compose import MAIN, write_files
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.agent.model.releases import Version, complete_history, make_empty_history
from overweave.agent.runtime import serving
from overweave.core.errors import Refused, UsageError
from overweave.projects.planning.strategy import choose_strategy
from overweave.projects.reading.kept_data import find_kept_data
from overweave.projects.reading.local_files import SavedFiles
from overweave.projects.reading.read import Reading, read_bundle
from overweave.projects.releases.history import Author, add_release, choose_target, record_return

CHECK = "healthcheck: {test: x}"
FIRST = "deploy: {update_config: {order: start-first}}"


def choose_for_web(folder, files, states):
    bundle = read_files(folder, files)
    return choose_strategy(bundle, states, "web", find_kept_data(states, bundle))


@pytest.mark.parametrize(
    ("settings", "listens", "why"),
    [
        (CHECK, True, ""),
        (f"{CHECK}, ports: [80], volumes: ['./conf:/conf']", True, ""),
        (CHECK, False, "it listens on no port"),
        ("healthcheck: {test: [NONE]}", True, "it has no health check"),
        (f"{CHECK}, volumes: ['data:/d']", True, "it has data"),
        (f"{CHECK}, deploy: {{update_config: {{order: stop-first}}}}", True, "its `update_config` says so"),
        (f"{FIRST}, volumes: ['data:/d']", False, ""),
        (f"{FIRST}, ports: ['80:80']", True, "it publishes a fixed port"),
        (f"{FIRST}, ports: ['9001-9001:80']", True, "it publishes a fixed port"),
        (f"{CHECK}, scale: 2, ports: ['9001-9003:80']", True, "it publishes a range of ports"),
        (f"{CHECK}, scale: 2, ports: ['9001-9002:80']", True, "its range of ports has none to spare"),
        (f"{FIRST}, scale: 2, ports: ['9001-9002:80']", True, "its range of ports has none to spare"),
        (f"{FIRST}, scale: 2, ports: [{{target: 80, published: 9001-9003}}]", True, ""),
        (f"{FIRST}, container_name: web", True, "it has a `container_name`"),
        (f"{FIRST}, network_mode: host", True, "it is in its host's network"),
    ],
)
def test_service_starts_first_unless_something_speaks_against_two_copies(tmp_path, settings, listens, why):
    files = {MAIN: f"services: {{web: {{image: x, {settings}}}}}\nvolumes: {{data: }}", "conf": "text"}
    states = {"a": replace(make_host("web"), listening=["web"] * listens)}
    strategy = choose_for_web(tmp_path, files, states)
    assert (strategy.starts_first, strategy.why) == (not why, why)


@pytest.mark.parametrize(
    ("mount", "is_confined", "starts_first"),
    [
        ("'./conf:/conf:ro,Z'", True, False),
        ("{type: bind, source: ./conf, target: /conf, bind: {selinux: Z}}", True, False),
        ("'./conf:/conf:ro,z'", True, True),
        ("'./conf:/conf:ro,Z'", False, True),
    ],
)
def test_service_stops_first_if_selinux_gives_its_mount_to_one_container(
    tmp_path, mount, is_confined, starts_first
):
    files = {MAIN: f"services: {{web: {{image: x, {FIRST}, volumes: [{mount}]}}}}", "conf": "text"}
    host = make_host("web")
    host = replace(host, containers=tuple(c._replace(is_confined=is_confined) for c in host.containers))
    assert choose_for_web(tmp_path, files, {"a": host}).starts_first == starts_first


@pytest.mark.parametrize("target", ["/var/lib/mysql", "/data/db", "/usr/share/elasticsearch/data"])
def test_nobody_is_advised_to_start_a_database_first(tmp_path, target):
    service = f"{{image: x, container_name: db, volumes: ['data:{target}']}}"
    files = {MAIN: f"services: {{web: {service}}}\nvolumes: {{data: }}"}
    states = {"a": replace(make_host("web"), listening=["web"])}
    assert choose_for_web(tmp_path, files, states).remedy == ""


def plan_replicas_on_ports(folder, ports):
    files = {MAIN: f"services: {{web: {{image: x, scale: 3, ports: ['{ports}:80']}}}}"}
    return plan_for_states(read_files(folder, files), {"a": replace(make_host("web"), machine="x86_64")})


@pytest.mark.parametrize(("ports", "may_shift"), [("9001-9003", False), ("9001-9004", True)])
def test_plan_says_when_replicas_may_get_other_ports(tmp_path, ports, may_shift):
    notes = plan_replicas_on_ports(tmp_path, ports).notes
    assert any(f"web may get other ports of {ports}" in note for note in notes) == may_shift


def test_range_with_fewer_ports_than_replicas_is_refused(tmp_path):
    with pytest.raises(Refused, match="3 replicas of web would share the 2 ports"):
        plan_replicas_on_ports(tmp_path, "9001-9002")


@pytest.mark.parametrize(
    ("config", "turns"),
    [
        ("{}", ["a", "b", "c"]),
        ("{parallelism: 2, delay: 1m30s}", ["a b", "90 s", "c"]),
        ("{parallelism: 0}", ["a b c"]),
    ],
)
def test_update_config_says_how_many_hosts_are_updated_at_once(tmp_path, config, turns):
    bundle = read_files(
        tmp_path, {MAIN: f"services: {{web: {{image: x, deploy: {{update_config: {config}}}}}}}"}
    )
    states = {host: make_host("web") for host in "abc"}
    plan = plan_for_states(bundle, states)
    stages = (stage.steps for stage in plan.changes.stages if stage.title in ("web", "delay"))
    words = ([step.host if step.restarts else str(step)[5:] for step in steps] for steps in stages)
    assert [" ".join(word for word in found if word != "for web") for found in words] == turns


def make_history(*releases, history=None):
    """Each release gives a version for web and for db, such as "ab"."""
    history = history or make_empty_history()
    for letters in releases:
        versions = {
            name: Version(
                snapshot=0, settings=letter, files="", images={}, names=[], hosts=[], has_ended=False
            )
            for name, letter in zip(("web", "db"), letters, strict=False)
        }
        history = add_release(history, versions, Author(0, ""))
    return history


def test_history_keeps_three_releases_and_makes_none_without_a_change():
    history = make_history("aa", "ba", "ba", "bb", "cb")
    assert {r["number"]: r["changes"] for r in history["releases"]} == {
        2: {"web": "settings"},
        3: {"db": "settings"},
        4: {"web": "settings"},
    }


def test_rollback_leads_to_the_release_before_or_a_service_to_its_version_before():
    history = make_history("a", "ba", "bb")
    assert choose_target("shop", history, (), 0).number == 2
    assert choose_target("shop", history | {"current": 2}, (), 0)[::2] == (1, {"db"})
    assert choose_target("shop", history, ["web"], 0).versions["web"]["settings"] == "a"
    assert choose_target("shop", history | {"unfinished": ["web"]}, (), 0).number == 3
    with pytest.raises(Refused, match="no earlier release"):
        choose_target("shop", history | {"current": 1}, (), 0)


def roll_back(history, services=(), number=0):
    target = choose_target("shop", history, services, number)
    return record_return(history, target, dict(target.versions))


def list_settings(history):
    return "".join(version["settings"] for version in history["running"].values())


def test_rollback_skips_a_release_that_was_rolled_back_and_pruning_keeps_its_goal():
    history = make_history("c", "d", history=roll_back(make_history("a", "b")))
    assert [(r["number"], r["before"]) for r in history["releases"]] == [(1, 0), (3, 1), (4, 3)]
    history = roll_back(roll_back(history))
    assert (list_settings(history), [r["is_rolled_back"] for r in history["releases"]]) == (
        "a",
        [False, True, True],
    )


@pytest.mark.parametrize(("bad", "before_fix"), [("ba", "aa"), ("bb", "ab")])
def test_rollback_of_a_fix_does_not_bring_back_a_service_that_was_rolled_back_alone(bad, before_fix):
    history = make_history(f"c{bad[1]}", history=roll_back(make_history("aa", bad), ["web"]))
    assert list_settings(roll_back(history)) == before_fix


def test_rollback_after_a_step_forward_leads_to_where_that_began():
    history = roll_back(roll_back(make_history("a", "b", "c"), number=1), number=3)
    assert list_settings(roll_back(history)) == "a"


def test_interrupted_rollback_is_taken_back_to_what_ran_and_not_to_a_rejected_service():
    history = roll_back(make_history("aa", "bb"), ["web"])
    attempt = {"kind": "rollback", "host": "", "release": 1, "services": [], "answers": [], "former": []}
    history |= {"unfinished": ["db"], "attempts": {"db": attempt}}
    assert list_settings(roll_back(history, number=2)) == "ab"


def test_history_of_format_1_gets_the_predecessors_that_its_changes_show():
    history = make_history("ab", history=roll_back(make_history("aa", "ba")))
    for release in history["releases"]:
        del release["before"], release["is_rolled_back"]
    found = [(r["before"], r["is_rolled_back"]) for r in complete_history(history)["releases"]]
    assert found == [(0, False), (1, True), (1, False)]


def test_named_service_brings_what_it_needs_and_leaves_the_others_unread(tmp_path):
    services = """services:
      web: {image: x, depends_on: [db]}
      db: {image: x}
      sidecar: {image: x, network_mode: "service:db"}
      other: {image: x, env_file: absent}
    """
    bundle = read_bundle(write_files(tmp_path, {MAIN: services}), ["a"], Reading(services=["web"]))
    assert ([*bundle.services], bundle.unselected) == (["web", "db", "sidecar"], ["other"])


@pytest.mark.parametrize("path", ["../../private", "./link"])
def test_saved_release_can_name_no_file_of_this_machine(tmp_path, path):
    source = write_files(tmp_path / "saved", {MAIN: f"services: {{a: {{image: x, volumes: ['{path}:/a']}}}}"})
    (tmp_path / "private").write_text("key")
    (source.folder / "link").symlink_to(tmp_path / "private")
    with pytest.raises(UsageError, match="which is outside it"):
        read_bundle(source, ["a"], Reading(saved=SavedFiles(tmp_path / "saved", {})))


def test_container_is_withdrawn_while_it_stops_or_has_a_mark_that_has_not_expired(tmp_path, monkeypatch):
    monkeypatch.setattr(serving, "HIDDEN_FILE", str(tmp_path / "hidden"))
    withdrawals = serving.Withdrawals()
    withdrawals.note_signal("stopping", 1, 15, 15, 60)
    withdrawals.note_signal("reloading", 1, 1, 15, 60)
    for seconds, expected in ((60, ["stopping", "new"]), (-time.monotonic(), ["stopping"])):
        serving.hide_containers(["new"], seconds)
        assert withdrawals.refresh()
        assert [key for key in ("stopping", "reloading", "new") if withdrawals.includes(key, 1)] == expected
