"""What a container has written outside its mounts outlasts every change that plain Compose would not make."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.test_project_data import Shop

from overweave.core.errors import OverweaveError, Refused
from overweave.projects.data.listing import discard_copies, plan_pruning

pytestmark = pytest.mark.kernel
NOTES = {"/app/notes.sqlite": "rows"}
SCRATCH = {"/tmp/upload": "x", "/run/app.pid": "1", "/app/__pycache__/app.pyc": "x"}
STOCK = {"/opt/bitnami/nginx/conf/nginx.conf": "rendered"}
STARTS_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}


class Notes(Shop):
    """The service `app` mounts a file of the project, and has no volume."""

    def describe(self, others=None, **more):
        self.folder.mkdir(exist_ok=True)
        app = {"image": "app", "volumes": ["./app.conf:/app/app.conf:ro"], **more}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": {"app": app, **(others or {})}}))

    def begin(self, written=NOTES, **more):
        self.describe(**more)
        self.edit("1")
        self.type("up")
        for container in self.list_apps():
            container.written |= written
        return self.list_apps()

    def edit(self, text):
        (self.folder / "app.conf").write_text(text)

    def list_apps(self):
        return [c for host in self.hosts for c in host.engine.containers if c.service == "app"]

    def list_rescued(self):
        """Return the host and the files of each copy that `data` lists."""
        hosts = {host.name: host for host in self.hosts}
        return [
            (row.host, {p.removeprefix(row.path): t for p, t in hosts[row.host].read_files(row.path).items()})
            for row in tool.list_data_rows(self.hosts)
            if row.state == "rescued"
        ]


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Notes(project_hosts, tmp_path / "shop")


@pytest.mark.parametrize("replicas", [1, 2])
def test_edit_and_its_rollback_restart_in_place_and_in_turns(shop, replicas):
    before, running = shop.begin(scale=replicas), []
    shop.a.engine.on_start = lambda container: running.append(sum(c.is_running for c in before))
    shop.edit("2")
    for starts, (command, text) in enumerate((("up", "2"), ("rollback", "1")), start=2):
        shop.type(command)
        assert shop.list_apps() == before
        assert {(c.is_running, c.starts) for c in before} == {(True, starts)}
        assert shop.a.engine.locate(before[0].mounts[0]["Source"]).read_text() == text
    assert set(running) == {replicas}
    assert not shop.list_rescued()


@pytest.mark.parametrize("replicas", [2, 4])
def test_edit_together_with_another_number_of_replicas_loses_no_file(shop, replicas):
    before = shop.begin(scale=3)
    shop.describe(scale=replicas)
    shop.edit("2")
    shop.type("up")
    assert shop.list_apps()[:3] == before[:replicas]
    assert [c.is_running for c in shop.list_apps()] == [True] * replicas


def test_edit_that_breaks_the_service_is_undone_in_place(shop):
    (app,) = shop.begin(healthcheck={"test": "true"})
    conf = shop.a.engine.locate(app.mounts[0]["Source"])
    app.judge_health = lambda: "unhealthy" if conf.read_text() == "bad" else "healthy"
    shop.edit("bad")
    with pytest.raises(OverweaveError, match="back at release 1"):
        shop.type("up")
    assert (shop.list_apps(), app.health, app.starts) == ([app], "healthy", 3)


def test_dependant_follows_a_restart_in_place_once(shop):
    follower = {"image": "side", "depends_on": {"app": {"condition": "service_started", "restart": True}}}
    shop.begin(others={"side": follower})
    shop.edit("2")
    shop.type("up")
    assert shop.find(shop.a, "side").starts == 2
    assert not shop.type("up").plan


@pytest.mark.parametrize("written", [SCRATCH, STOCK])
def test_service_with_only_scratch_or_stock_files_is_replaced_and_leaves_nothing(shop, written):
    before = shop.begin(written)
    shop.edit("2")
    shop.type("up")
    assert shop.list_apps() != before
    shop.list_apps()[0].written |= written
    shop.type("drain a")
    assert not any(host.engine.volumes for host in shop.hosts)


def test_stock_files_are_rescued_beside_others(shop):
    shop.begin(NOTES | STOCK)
    shop.type("drain a")
    assert shop.list_rescued() == [("a", NOTES | STOCK)]


@pytest.mark.parametrize(
    ("change", "command"),
    [({"image": "app:2"}, "up"), ({"environment": {"V": "2"}}, "up"), ({}, "up --force-recreate")],
)
def test_what_compose_would_recreate_starts_afresh(shop, change, command):
    shop.begin()
    shop.describe(**change)
    shop.edit("2")
    shop.type(command)
    assert [c.written for c in shop.list_apps()] == [{}]
    assert not shop.list_rescued()


def test_setting_that_compose_ignores_does_not_excuse_a_replacement(shop):
    before = shop.begin()
    shop.describe(pull_policy="missing")
    shop.edit("2")
    shop.type("up")
    assert shop.list_apps() == before


def test_service_that_must_start_first_does_and_its_files_are_rescued(shop):
    before, running = shop.begin(**STARTS_FIRST), []
    shop.a.engine.on_start = lambda container: running.append(before[0].is_running)
    shop.edit("2")
    (project,) = shop.type("up").planned.projects
    assert running == [True]
    assert any("/app/notes.sqlite" in note for note in project.notes)
    assert shop.list_rescued() == [("a", NOTES)]


@pytest.mark.parametrize("replicas", [1, 3])
def test_spread_leaves_it_and_moves_another(shop, replicas):
    before = shop.begin(scale=replicas, others={"other": {"image": "other"}})
    (project,) = shop.type("up --spread").planned.projects
    assert shop.list_apps() == before
    assert project.places["app"] == (("a",), "it has written /app/notes.sqlite there")
    assert project.places["other"].hosts == ("b",)
    assert not shop.type("up --spread").plan


@pytest.mark.parametrize(
    "command", ["drain a", "up --place=app=b --start-empty=app", "up --place=app=b --leave-data"]
)
def test_files_stay_on_the_host_that_is_left_until_they_are_discarded(shop, command):
    shop.begin(NOTES | SCRATCH)
    (project,) = shop.type(command).planned.projects
    assert any("/app/notes.sqlite" in note for note in project.notes)
    assert not shop.a.engine.containers
    assert shop.list_rescued() == [("a", NOTES | {p: t for p, t in SCRATCH.items() if "/run/" not in p})]
    rows = tool.list_data_rows(shop.hosts)
    assert not plan_pruning(rows)
    tool.run_steps(shop.hosts, plan_pruning(discard_copies(rows, [rows[0].address])).steps)
    assert not shop.a.engine.volumes


@pytest.mark.parametrize(
    "command", ["up --place=app=b", "up --place=app=b --move-data", "drain a --place=app=b"]
)
def test_placement_that_would_start_without_the_files_is_refused(shop, command):
    before = shop.begin()
    with pytest.raises(Refused, match=r"/app/notes\.sqlite .* would start on b without them") as raised:
        shop.type(command)
    assert [(c, c.is_running) for c in shop.list_apps()] == [(before[0], True)]
    shop.type(f"{command} {raised.value.hint.split('`')[5]}")
    assert shop.list_rescued() == [("a", NOTES)]


def test_way_on_without_the_files_still_moves_the_volume(shop):
    shop.start()
    shop.find(shop.c).written |= NOTES
    with pytest.raises(Refused) as raised:
        shop.type(command := "up --place=db=b --move-data")
    shop.type(f"{command} {raised.value.hint.split('`')[5]}")
    assert (shop.list_databases(), shop.list_rescued()) == ({"b": ["row"]}, [("c", NOTES)])


def test_end_of_a_drain_brings_the_files_back_and_rescues_the_newer_ones(shop):
    shop.begin()
    shop.type("drain a --to=b")
    shop.list_apps()[0].written["/app/notes.sqlite"] = "newer"
    shop.type("drain a --undo")
    assert shop.find(shop.a, "app").written == NOTES
    assert sorted(shop.list_rescued()) == [("a", NOTES), ("b", {"/app/notes.sqlite": "newer"})]
    assert not plan_pruning(tool.list_data_rows(shop.hosts))


@pytest.mark.parametrize("written", [NOTES, {}])
def test_what_a_container_has_deleted_stays_deleted_after_a_drain(shop, written):
    shop.begin(written)[0].deleted.add("/app/first-run")
    for command in ("drain a", "drain a --undo"):
        shop.type(command)
    assert [(c.written, c.deleted) for c in shop.list_apps()] == [(written, {"/app/first-run"})]


def test_no_deletion_reaches_a_container_with_a_further_mount(shop):
    shop.begin()[0].deleted.add("/app/seed")
    shop.type("drain a")
    shop.describe(volumes=["./app.conf:/app/app.conf:ro", "./app.conf:/app/seed/app.conf:ro"])
    shop.type("up")
    shop.type("drain a --undo")
    assert [(c.written, c.deleted) for c in shop.list_apps()] == [({}, set())]
    assert [files["/app/notes.sqlite"] for _, files in shop.list_rescued()] == ["rows"]


def test_old_files_return_neither_with_a_placement_nor_after_a_later_drain(shop):
    shop.begin()
    for command in ("up --place=app=b --leave-data", "up --place=app=a", "drain a", "drain a --undo"):
        shop.type(command)
        assert [c.written for c in shop.list_apps()] == [{}]
    assert shop.list_rescued() == [("a", NOTES)]


def test_failed_move_returns_with_the_files(shop):
    shop.begin()
    shop.b.engine.fails_to_start = True
    with pytest.raises(OverweaveError, match="back at release 1"):
        shop.type("up --place=app=b --leave-data")
    assert [(c.is_running, c.written) for c in shop.list_apps()] == [(True, NOTES)]


def test_replica_that_a_host_gives_up_is_rescued(shop):
    shop.begin({}, scale=3)
    shop.type("up --spread")
    shop.type("drain c")
    for container in shop.a.engine.containers:
        container.written |= NOTES
    shop.type("drain c --undo")
    assert [c.written for c in shop.a.engine.containers] == [NOTES]
    assert shop.list_rescued() == [("a", NOTES)]


@pytest.mark.parametrize("failing", ["", "export", "cp"])
def test_mended_container_has_the_files_also_after_a_failed_attempt(shop, failing):
    (old,) = shop.begin()
    old.endpoints = {}

    def refuse(words):
        if words[0] == failing:
            raise DockerError("no space left on device")

    if failing:
        shop.a.engine.on_command = refuse
        with pytest.raises(OverweaveError, match="no space left"):
            shop.type("up")
        shop.a.engine.on_command = lambda words: None
    shop.type("up")
    (new,) = shop.list_apps()
    assert (new is old, new.is_running, new.written) == (False, True, NOTES)
    assert shop.list_rescued() == [("a", NOTES)]


def test_container_that_an_adoption_recreates_keeps_its_files(shop):
    shop.describe(volumes=[], depends_on=["db"], links=["db"], others={"db": {"image": "db"}})
    shop.a.do("mkdir -p /srv/old/shop")
    shop.a.engine.locate("/srv/old/shop/compose.yaml").write_text((shop.folder / "compose.yaml").read_text())
    shop.a.do("cd /srv/old/shop; docker compose up -d")
    (old,) = shop.list_apps()
    old.written |= NOTES
    shop.type("up --place=db=b")
    (new,) = shop.list_apps()
    assert (new is old, new.written) == (False, NOTES)


def test_down_keeps_nothing_of_a_container_and_with_volumes_nothing_that_was_rescued(shop):
    shop.begin()
    shop.type("up --place=app=b --leave-data")
    shop.list_apps()[0].written |= NOTES
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts))
    assert shop.list_rescued() == [("a", NOTES)]
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts, volumes=True))
    assert not shop.a.engine.volumes


def test_run_with_nothing_to_do_asks_for_no_changes(shop):
    (app,) = shop.begin()
    assert not shop.type("up").plan
    assert app.comparisons == 0
