"""Each checkout of a commit deploys the same, and an owner or a mode that the user has set arrives."""

import json
import os
import shlex
import stat
import subprocess
import sys

import pytest
from tests.kernel.project_fleet import tool
from tests.lab.test_released import extract_release
from tests.unit.projects.checkouts import LAPTOP, MAC, RUNNERS, check_out

from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel
FORMER_UP = """\
import pathlib, sys, types
from tests.kernel.project_fleet import hosts, tool
name, pid, folder = sys.argv[1:]
host = object.__new__(hosts.Host)
vars(host).update(name=name, on_send=lambda data: data, kills_programs=False, _programs=[], _answers={})
host._keeper = types.SimpleNamespace(pid=pid)
tool.run_steps([host], tool.plan_words([host], pathlib.Path(folder), "").plan.steps)
"""
"""Runs `up` of 3113de0b by that release's own test helpers, on the host whose keeper has some pid."""
SERVICES = {
    "db": {"image": "web", "volumes": ["./init.sql:/init.sql:ro"], "secrets": ["key"], "env_file": "db.env"},
    "web": {
        "image": "web",
        "volumes": ["./www:/www:ro"],
        "environment": {"HEALTH": "${HEALTH:-good}"},
        "healthcheck": {"test": ["CMD", "true"]},
    },
    "api": {"image": "web", "volumes": ["./uploads:/uploads", "./db.env:/db.env:ro"]},
}
FILES = {
    "compose.yaml": json.dumps({"name": "shop", "services": SERVICES, "secrets": {"key": {"file": "key"}}}),
    "db.env": "A=1\n",
    **dict.fromkeys(("init.sql", "key", "www/page", "www/run.sh", "uploads/page"), "text"),
}


class Team:
    """One host, and the checkouts that deploy to it."""

    def __init__(self, host, top):
        host.wipe()
        self.host, self.top = host, top

    def check_out(self, machine, files=FILES):
        return check_out(self.top, machine, files, ["www", "uploads"])

    def type(self, folder, command="up"):
        """Run a change, and return the services that have new containers."""
        before = {container.id for container in self.host.engine.containers}
        source = ComposeSource(folder)
        if command.startswith("rollback"):
            source = ComposeSource(self.top / "shop")
        tool.run_command(tool.open_session([self.host]), source, shlex.split(command))
        return {c.service for c in self.host.engine.containers if c.id not in before}

    def plan(self, folder):
        return tool.plan_words([self.host], folder, "")

    def locate(self, path):
        return self.host.engine.locate(f"/srv/overweave/shop/{path}")

    def describe(self, path):
        info = self.locate(path).stat()
        return f"{stat.S_IMODE(info.st_mode):o} {info.st_uid}:{info.st_gid}"

    def count_releases(self):
        return len(find_history(survey_project(tool.open_session([self.host]), "shop"))["releases"])


@pytest.fixture
def team(project_hosts, tmp_path):
    return Team(project_hosts[0], tmp_path)


@pytest.mark.parametrize("first", [MAC, RUNNERS[1]], ids=lambda machine: machine.name)
def test_no_checkout_of_the_deployed_commit_has_anything_to_do(team, first):
    team.type(team.check_out(first))
    assert sorted(os.listdir(team.locate("www"))) == ["page", "run.sh"]
    assert [team.describe(path)[:3] for path in ("init.sql", "key", "www")] == ["644", "644", "755"]
    for machine in (MAC, LAPTOP, *RUNNERS):
        planned = team.plan(team.check_out(machine))
        assert (planned.plan.steps, planned.projects[0].files) == ((), []), machine


def test_new_clone_with_another_umask_in_the_same_place_has_nothing_to_do(team):
    team.type(team.check_out(MAC))
    assert not team.plan(team.check_out(MAC._replace(umask=0o002))).plan.steps


def test_release_of_another_checkout_and_its_rollback_touch_only_what_has_changed(team):
    team.type(team.check_out(MAC))
    assert team.type(team.check_out(LAPTOP, FILES | {"www/page": "new"})) == {"web"}
    assert (team.describe("www/page"), team.count_releases()) == ("644 501:20", 2)
    assert team.type(None, "rollback") == {"web"}
    assert not team.plan(team.check_out(RUNNERS[0])).plan.steps


@pytest.mark.parametrize(
    ("path", "service", "before", "after"),
    [
        ("key", "db", "644 501:20", "644 1000:20"),
        ("www/page", "web", "644 501:20", "644 501:33"),
        ("uploads", "api", "755 501:20", "777 501:20"),
        ("db.env", "api", "644 501:20", "644 1000:20"),
    ],
)
def test_correction_arrives_outlasts_other_checkouts_and_can_be_taken_back(
    team, path, service, before, after
):
    def give(permissions):
        mode, owner, group = permissions.replace(":", " ").split()
        os.chown(mac / path, int(owner), int(group))
        (mac / path).chmod(int(mode, 8))

    team.type(mac := team.check_out(MAC))
    give(after)
    assert (team.type(mac), team.describe(path)) == ({service}, after)
    for folder in (mac, team.check_out(LAPTOP), team.check_out(RUNNERS[1])):
        assert not team.plan(folder).plan.steps
    give(before)
    assert (team.type(mac), team.describe(path)) == ({service}, before)


def test_permission_to_read_arrives_from_any_checkout_and_outlasts_a_new_content(team):
    team.type(team.check_out(MAC))
    laptop = team.check_out(LAPTOP)
    for path, mode in (("key", 0o600), ("www", 0o750)):
        (laptop / path).chmod(mode)
    assert team.type(laptop) == {"db", "web"}
    (laptop / "key").write_text("new")
    assert (team.type(laptop), team.describe("key"), team.describe("www")) == (
        {"db"},
        "600 501:20",
        "750 501:20",
    )
    (laptop / "key").chmod(0o644)
    assert (team.type(laptop), team.describe("key")) == ({"db"}, "644 501:20")


def test_new_owner_of_a_whole_checkout_arrives(team):
    team.type(team.check_out(MAC))
    assert team.type(team.check_out(MAC._replace(owner=1000))) == {"db", "web", "api"}
    assert team.describe("uploads") == "755 1000:20"


def test_named_path_gets_the_owner_of_another_checkout(team):
    team.type(team.check_out(MAC))
    assert team.type(laptop := team.check_out(LAPTOP), "up --replace-files uploads") == {"api"}
    assert (team.describe("uploads"), team.describe("www")) == ("775 1000:1000", "755 501:20")
    assert not team.plan(team.check_out(MAC)).plan.steps
    assert not team.type(laptop, "up --replace-files uploads")


def test_what_a_container_has_written_or_changed_keeps_its_owner_and_mode(team):
    team.type(mac := team.check_out(MAC, FILES | {"uploads/edited": "ours"}))
    team.host.do("cd /srv/overweave/shop/uploads; echo theirs | tee new > edited; chown 33 .; chmod 640 page")
    paths = ("uploads", "uploads/page", "uploads/edited", "uploads/new")
    before = list(map(team.describe, paths))
    os.chown(mac / "uploads", 1000, -1)
    os.chown(mac / "uploads/edited", 1000, -1)
    (mac / "uploads/page").chmod(0o666)
    assert (team.type(mac), list(map(team.describe, paths))) == (set(), before)
    (kept,) = team.plan(mac).projects[0].files
    assert kept.paths == ["uploads", "uploads/page"]

    (mac / "uploads/page").chmod(0o644)
    (mac / "uploads/page").write_text("new")
    assert (team.type(mac), team.describe("uploads/page")) == ({"api"}, "640 501:20")
    assert (team.type(mac, "up --replace-files uploads"), team.describe("uploads")) == (
        {"api"},
        "755 1000:20",
    )


def test_folder_that_docker_has_made_gets_the_owner_of_the_user_s(team):
    files = {name: text for name, text in FILES.items() if name != "uploads/page"}
    team.type(laptop := check_out(team.top, LAPTOP, files))
    assert team.describe("uploads") == "755 0:0"
    (laptop / "uploads").mkdir(0o755)
    os.chown(laptop / "uploads", 1000, 1000)
    assert (team.type(laptop), team.describe("uploads")) == ({"api"}, "755 1000:1000")


def test_undo_and_rollback_take_a_correction_back(team, monkeypatch):
    team.type(mac := team.check_out(MAC))
    os.chown(mac / "www/page", 1000, -1)
    monkeypatch.setenv("HEALTH", "bad")
    with pytest.raises(OverweaveError):
        team.type(mac)
    assert team.describe("www/page") == "644 501:20"
    monkeypatch.setenv("HEALTH", "fine")
    assert (team.type(mac), team.describe("www/page")) == ({"web"}, "644 1000:20")
    assert (team.type(None, "rollback"), team.describe("www/page")) == ({"web"}, "644 501:20")


@pytest.mark.parametrize("machines", [(MAC, MAC), (LAPTOP, RUNNERS[0])], ids="{0[0].name}-{0[1].name}".format)
def test_project_of_an_earlier_version_restarts_nothing_and_can_be_corrected(team, machines, monkeypatch):
    deployer, successor = map(team.check_out, machines)
    (old := team.top / "old").mkdir()
    with monkeypatch.context() as patch:
        patch.setenv("PATH", os.defpath)
        environment = extract_release("3113de0b", old)["environment"] | {"PATH": "/nonexistent"}
    words = team.host.name, team.host.root.parent.name, deployer
    subprocess.run((sys.executable, "-c", FORMER_UP, *words), cwd=old, env=environment, check=True)
    assert team.locate(f"www/{machines[0].litter[0]}").exists()

    assert (team.type(successor), team.type(deployer), team.count_releases()) == (set(), set(), 1)
    planned = team.plan(successor)
    assert (planned.plan.steps, planned.projects[0].files) == ((), [])

    for path in ("www/page", "uploads"):
        os.chown(successor / path, 33, -1)
    assert team.type(successor) == {"web", "api"}
    assert [team.locate(path).stat().st_uid for path in ("www/page", "uploads")] == [33, 33]
    assert sorted(os.listdir(team.locate("www"))) == ["page", "run.sh"]
