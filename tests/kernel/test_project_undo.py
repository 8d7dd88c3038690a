"""Which services with data go back after a release has failed, and what the run then says."""

import contextlib
import json
import os
import re
import shlex
import shutil
import socket
import sqlite3
import subprocess
import time

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.agent.model.placement import STATE_FOLDER
from overweave.core.errors import OverweaveError
from overweave.projects.change.returns import locate_new_code
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel


class Blog(Shop):
    """A web server with uploads on host b, and a worker without data."""

    def begin(self, **more):
        self.release(1, "--place=web=b", **more)
        self.uploads = self.b.engine.locate(self.find(self.b, "web").mounts[0]["Source"])
        (self.uploads / "2026").mkdir()
        for name in ("2026/photo", "index"):
            (self.uploads / name).write_text("one")
        return self

    def release(self, version, options="", *, crashing="", password="old", **more):
        def describe(name):
            environment = {"CRASH": str(int(name == crashing)), "PASSWORD": "${PASSWORD}"}
            return {"image": f"{name}:${{TAG}}", "environment": environment}

        web = describe("web") | {"volumes": ["uploads:/uploads"], **more}
        services = {"web": web, "worker": describe("worker") | {"depends_on": ["web"]}}
        self.folder.mkdir(exist_ok=True)
        (self.folder / ".env").write_text(f"TAG={version}\nPASSWORD={password}\n")
        (self.folder / "compose.yaml").write_text(
            json.dumps({"services": services, "volumes": {"uploads": None}})
        )
        return self.type(f"up {options}")

    def fail(self, version, script="", crashing="web", **more):
        """Release a version whose web server runs a script in its uploads. Return the run's last lines."""

        def start(container):
            if container.service == "web" and container.config["environment"]["CRASH"] == "1":
                self.run_script(script)

        self.b.engine.on_start = start if script else self.b.engine.on_start
        with pytest.raises(OverweaveError) as raised:
            self.release(version, crashing=crashing, **more)
        self.b.engine.on_start = lambda container: None
        return raised.value.also

    def run_script(self, script):
        subprocess.run(script, shell=True, cwd=self.uploads, env={"PATH": os.defpath}, check=True)

    def list_running(self, what=lambda container: container.config["image"]):
        containers = (c for host in self.hosts for c in host.engine.containers if c.is_running)
        return [what(c) for c in sorted(containers, key=lambda c: c.service)]

    def list_images(self):
        """Return the images by their content, since a release may run one under another name."""
        engines = [host.engine for host in self.hosts]
        names = {
            key: name for e in engines for name, key in e.images.items() if re.fullmatch(r"w\w+:\d", name)
        }
        return self.list_running(lambda container: names[container.image_id])

    def list_passwords(self):
        return self.list_running(lambda container: container.config["environment"]["PASSWORD"])

    def list_censuses(self):
        return [path.name for path in self.b.engine.locate(STATE_FOLDER).glob("*.census*")]


@pytest.fixture
def blog(project_hosts, tmp_path):
    yield Blog(project_hosts, tmp_path / "shop")
    for host in project_hosts:
        host.engine.on_start = host.engine.on_get = lambda asked: None


def test_service_goes_back_after_new_uploads_and_what_entry_points_do(blog):
    script = "mkdir 2027; touch 2026/other 2027/photo; chown -R 33 .; rm index; printf one > index"
    assert blog.begin().fail(2, script) == ["shop is back at release 1"]
    assert (blog.list_images(), (blog.uploads / "2027/photo").exists()) == (["web:1", "worker:1"], True)
    assert (tool.list_findings(tool.open_session(blog.hosts)), blog.list_censuses()) == ([], [])


@pytest.mark.parametrize(
    ("script", "change"),
    [("printf two > 2026/photo", "changed"), ("mv 2026/photo 2026/picture", "removed")],
)
def test_service_that_has_touched_a_file_stays_and_the_last_lines_say_so(blog, script, change):
    (line,) = blog.begin().fail(2, script)
    assert line == (
        f"shop is still broken: web stays at the new version, because /uploads/2026/photo has been {change} "
        "on b; `overweave rollback -p shop` returns to release 1"
    )
    # The next version touches nothing, and the data is still that of its predecessor.
    assert blog.fail(3)[0] == line
    blog.type(shlex.join(line.split("`")[1].split()[1:]))
    assert (blog.list_images(), blog.list_censuses()) == (["web:1", "worker:1"], [])


@pytest.mark.parametrize("name", ["db", "shop.sqlite"])
@pytest.mark.parametrize(
    "statement", ["alter table users rename column name to login", "select * from users"]
)
def test_migration_that_is_only_in_the_write_ahead_log_keeps_the_old_image_away(
    blog, tmp_path, name, statement
):
    # SQLite would resolve the link by which the host's files are reached.
    path = tmp_path / name
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript("pragma journal_mode=wal; create table users (name)")
    shutil.copy(path, blog.begin().uploads)
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.execute(statement)
        lines = blog.fail(2, f"cp {path}-wal {path}-shm .")
    has_changed = statement.startswith("alter")
    assert (f"/uploads/{name}-wal is new beside a database on b" in lines[0]) == has_changed
    assert blog.find(blog.b, "web").config["image"].endswith(":2") == has_changed


def test_port_of_a_container_that_keeps_crashing_is_its_own(blog):
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        ports = [f"{proxy.getsockname()[1]}:80"]
        web = blog.begin(ports=ports).find(blog.b, "web")
        # Docker listens for it, although its list has no port for a container between two starts.
        proxy.listen()
        web.is_running = False
        with pytest.raises(OverweaveError, match=r"get the port .* the program"):
            blog.release(2, ports=ports)
        web.state = "restarting"
        blog.release(2, ports=ports)
    assert blog.list_images() == ["web:2", "worker:2"]


def test_undo_says_so_if_what_it_has_put_back_crashes(blog):
    def crash_at_the_end(path):
        history = json.loads(blog.b.engine.locate(f"{STATE_FOLDER}/shop.json").read_text())["history"]
        for web in () if history["unfinished"] else {*blog.b.engine.containers} - {first}:
            web.restart_codes, web.started = [1], time.time()

    first = blog.begin().find(blog.b, "web")
    blog.b.engine.on_get = crash_at_the_end
    assert blog.fail(2) == [
        "shop is still broken: web has gone back to release 1, and keeps crashing on b; "
        "`overweave logs -p shop web` has its log"
    ]


def test_undo_names_the_service_with_data_that_a_new_image_could_reach(blog):
    assert blog.begin().fail(2, crashing="worker", image="web:1") == [
        "shop is back at release 1",
        "another version of worker has run beside web, and no migration is undone",
    ]


def test_what_the_old_container_does_while_it_stops_is_no_change(blog):
    blog.begin().run_script("mkdir tmp; touch tmp/session pid")
    blog.find(blog.b, "web").on_stop = lambda: blog.run_script("rm -r pid tmp; echo more >> 2026/photo")
    assert blog.fail(2, "echo two > new") == ["shop is back at release 1"]


def test_file_that_the_old_container_writes_as_it_stops_counts_as_its_own(blog):
    blog.begin().find(blog.b, "web").on_stop = lambda: blog.run_script("echo one > dump")
    assert "/uploads/dump has been changed" in blog.fail(2, "echo two > new; mv new dump")[0]


def test_service_that_writes_only_when_it_stops_stays_and_the_others_go_back(blog):
    def start(container):
        if container.config["image"] == "web:2":
            container.on_stop = lambda: blog.run_script("echo two > index")

    blog.begin().b.engine.on_start = start
    first, second, _ = blog.fail(2, crashing="worker")
    assert first.startswith(
        "shop is only partly undone: web stays at the new version, because /uploads/index"
    )
    assert (second, blog.list_images()) == ("worker has gone back to release 1", ["web:2", "worker:1"])


def test_code_of_a_finished_release_is_no_longer_other_code(blog):
    blog.begin().release(2)
    assert not locate_new_code(survey_project(tool.open_session(blog.hosts), "shop"))


def test_variable_may_choose_other_code_and_a_label_can_not(blog):
    assert "web stays at the new version, because /uploads/index" in blog.begin().fail(1, "echo 2 > index")[0]
    blog.type("rollback")
    blog.b.engine.on_start = lambda container: blog.run_script("echo more >> index")
    assert blog.fail(1, crashing="worker", labels={"a": "b"})[0] == "shop is back at release 1"


@pytest.mark.parametrize("moment", ["never", "start", "stop"])
def test_mounted_code_returns_only_to_data_that_its_successor_has_not_changed(blog, moment):
    def start(container):
        code = blog.b.engine.locate(container.mounts[1]["Source"]).read_text()
        if container.service == "web":
            seen.append((code, (blog.uploads / "index").read_text()))
            container.relapse = "unhealthy" * (code == "new")
            if code == "new" and moment == "start":
                migrate()
            container.on_stop = migrate if code == "new" and moment == "stop" else None

    def migrate():
        blog.run_script("printf two > index")

    blog.folder.mkdir(exist_ok=True)
    (blog.folder / "app.py").write_text("old")
    more = {"volumes": ["uploads:/uploads", "./app.py:/app.py:ro"], "healthcheck": {"test": "true"}}
    blog.begin(**more).b.engine.on_start, seen = start, []
    (blog.folder / "app.py").write_text("new")
    line = blog.fail(1, crashing="", **more)[0]
    assert ("old", "two") not in seen
    assert (line == "shop is back at release 1", seen[-1][0]) == (
        moment == "never",
        "old" if moment == "never" else "new",
    )


@pytest.mark.parametrize(
    ("version", "update"), [(2, {"failure_action": "rollback"}), (2, {"order": "start-first"})]
)
def test_service_goes_back_on_the_users_word(blog, version, update):
    blog.begin(container_name="web")
    script = "echo two > index"
    lines = blog.fail(version, script, container_name="web", deploy={"update_config": update})
    assert (lines, blog.list_images()) == (["shop is back at release 1"], ["web:1", "worker:1"])


def test_undo_names_a_password_that_it_takes_back(blog):
    lines = blog.begin().fail(2, password="new")
    assert (lines[1].partition(".")[0], blog.list_passwords()) == (
        "PASSWORD has its former value again",
        ["old", "old"],
    )


def test_rollback_keeps_a_rotated_password_on_demand(blog):
    blog.begin().release(2)
    blog.release(3, password="new")
    blog.type("rollback web --keep-settings")
    assert (blog.list_images(), blog.list_passwords()) == (["web:2", "worker:3"], ["new", "new"])
    blog.type("rollback web --keep-settings")
    assert blog.list_images() == ["web:1", "worker:3"]
    with pytest.raises(OverweaveError, match="has no earlier image of web"):
        blog.type("rollback web --keep-settings")
    blog.type("rollback --to 1 --keep-settings")
    assert (blog.list_images(), blog.list_passwords()) == (["web:1", "worker:1"], ["new", "new"])
    assert tool.list_findings(tool.open_session(blog.hosts)) == []
    # What runs now is the way back from the next release.
    blog.release(4, password="new")
    blog.type("rollback")
    assert (blog.list_images(), blog.list_passwords()) == (["web:1", "worker:1"], ["new", "new"])


def test_rollback_of_all_images_brings_back_none_that_was_rolled_back(blog):
    blog.begin().release(2)
    blog.type("rollback web --keep-settings")
    blog.type("rollback --keep-settings")
    assert blog.list_images() == ["web:1", "worker:1"]
