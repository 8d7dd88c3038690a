"""A run from another checkout, or with a forgotten option, changes nothing by accident."""

import json
import re
import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from tests.kernel.project_fleet import clones, tool
from tests.kernel.project_fleet.clones import clone_project, commit_files, run_git

from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused

pytestmark = pytest.mark.kernel
OVERRIDE = "compose.override.yaml"


def format_project(version=1, **app):
    environment = {"VERSION": str(version), "API_KEY": "${API_KEY:-changeme}"}
    return json.dumps({"services": {"app": {"image": "web", "environment": environment, **app}}})


def format_override(**app):
    return json.dumps({"services": {"app": app or {"environment": {"REQUIRE_LOGIN": "yes"}}}})


class Team:
    """One host, and a repository that ignores overrides and env files."""

    def __init__(self, host, top):
        host.wipe()
        self.host, self.top, self.origin = host, top, top / "shop"
        commit_files(self.origin, {"compose.yaml": format_project(), ".gitignore": f"{OVERRIDE}\n*.env\n"})

    def clone(self, name, *options):
        return clone_project(self.origin, self.top / name, *options)

    def run(self, source, *words):
        """Run a command, and return whether the app has a new container."""
        source = ComposeSource(source) if isinstance(source, Path) else source
        before = self.list_ids()
        tool.run_command(tool.open_session([self.host]), source, list(words or ["up"]))
        return self.list_ids() != before

    def refuse(self, source, message, *words):
        """Run a command that must change nothing, and return the commands that it prints."""
        before = self.list_ids()
        with pytest.raises(Refused, match=message) as refusal:
            self.run(source, *words)
        assert self.list_ids() == before
        return [shlex.split(command) for command in re.findall("`overweave (.*?)`", refusal.value.hint)]

    def list_ids(self):
        return {container.id for container in self.host.engine.containers}

    def forget_origins(self):
        """Leave the record as builds without origins wrote it."""
        path = self.host.engine.locate("/srv/overweave/.state/shop.json")
        record = json.loads(path.read_text())
        for release in record["history"]["releases"]:
            del release["origin"]
        path.write_text(json.dumps(record))


@pytest.fixture
def team(project_hosts, tmp_path, monkeypatch):
    clones.offer_git(tmp_path / "bin", monkeypatch)
    team = Team(project_hosts[0], tmp_path)
    monkeypatch.chdir(team.origin)
    return team


@pytest.mark.parametrize("is_of_earlier_build", [False, True])
def test_clone_without_the_override_is_refused_and_its_owner_may_delete_it(team, is_of_earlier_build):
    (team.origin / OVERRIDE).write_text(format_override())
    team.run(team.origin)
    if is_of_earlier_build:
        team.forget_origins()
    assert team.refuse(team.clone("ci"), f"runs with {OVERRIDE}, which this checkout lacks") == [
        ["up", "--drop-settings"]
    ]
    (team.origin / OVERRIDE).unlink()
    assert team.run(team.origin)
    assert not team.run(team.clone("ci"))


def test_new_clone_in_the_same_folder_is_another_checkout(team):
    (team.clone("ci") / OVERRIDE).write_text(format_override())
    team.run(team.top / "ci/shop")
    (team.clone("ci") / OVERRIDE).write_text(format_override())
    assert not team.run(team.top / "ci/shop")
    team.refuse(fresh := team.clone("ci"), "which this checkout lacks")
    assert team.run(fresh, "up", "--drop-settings")
    assert not team.run(team.clone("other"))


def test_dropped_override_that_changes_nothing_is_asked_about_once(team):
    (team.origin / OVERRIDE).write_text(format_override(image="web"))
    team.run(team.origin)
    assert not team.run(team.clone("ci"), "up", "--drop-settings")
    assert not team.run(team.clone("other"))


@pytest.mark.parametrize("depth", [(), ("--depth=1",)], ids=["whole", "shallow"])
def test_override_that_a_commit_deletes_goes_and_one_that_it_untracks_stays(team, depth):
    commit_files(team.origin, {OVERRIDE: format_override(), ".gitignore": ""})
    team.run(first := team.clone("first", *depth))
    run_git(team.origin, "rm", "--cached", OVERRIDE)
    commit_files(team.origin, {".gitignore": OVERRIDE})
    team.refuse(team.clone("second", *depth), "which this checkout lacks")
    run_git(first, "pull")
    team.refuse(first, "which this checkout lacks")
    commit_files(team.origin, {OVERRIDE: None, ".gitignore": ""})
    assert team.run(team.clone("third", *depth))


def test_named_file_leaves_the_override_out_and_a_bare_run_does_not_add_it(team):
    (team.origin / OVERRIDE).write_text(format_override(ports=["5432:5432"]))
    team.run(ComposeSource(team.origin / "compose.yaml"))
    assert not team.run(team.clone("ci"))
    same, dropping = team.refuse(team.origin, f"runs without {OVERRIDE}, which this command would add")
    assert same == ["up", "--compose", "compose.yaml", "-p", "shop"]
    (project,) = tool.plan_words([team.host], team.origin, dropping[1]).projects
    assert "app opens port 5432 to other machines" in project.notes


def test_project_that_an_earlier_build_has_started_with_a_merged_override_keeps_it(team):
    (team.origin / OVERRIDE).write_text(format_override())
    team.run(team.origin)
    team.forget_origins()
    named = ComposeSource(team.origin / "compose.yaml")
    same, _ = team.refuse(named, f"runs with {OVERRIDE}, which this command would leave out")
    assert same[:3] == ["up", "--compose", f"compose.yaml:{OVERRIDE}"]
    assert not team.run(ComposeSource.parse(same[2]))


def test_forgotten_override_is_refused_and_another_one_is_a_choice(team):
    commit_files(team.origin, {"prod.yaml": format_override(), "test.yaml": format_override(user="1")})
    team.run(ComposeSource.parse("compose.yaml:prod.yaml"))
    (team.origin / OVERRIDE).write_text(format_override(user="2"))
    team.refuse(team.origin, "runs with prod.yaml, which this command would leave out")
    assert team.run(ComposeSource.parse("compose.yaml:test.yaml"))


def test_forgotten_env_file_is_refused_with_its_option(team):
    (team.origin / ".env").write_text("API_KEY=live\n")
    (team.origin / "staging.env").write_text("API_KEY=test\n")
    staging = ComposeSource(team.origin, env_files=(team.origin / "staging.env",))
    team.run(staging)
    same, _ = team.refuse(team.origin, "variables of staging.env, and this command would take those of .env")
    assert same == ["up", "--env-file", "staging.env"]
    (team.origin / "staging.env").unlink()
    team.refuse(team.origin, "variables of staging.env")
    (team.origin / ".env").write_text("API_KEY=test\n")
    assert not team.run(team.origin)
    (team.origin / ".env").write_text("API_KEY=rotated\n")
    assert team.run(team.origin)


def test_pipeline_may_give_its_env_file_another_name_each_time(team):
    for name in ("first", "second"):
        (env_file := team.top / f"{name}.tmp").write_text("API_KEY=live\n")
        source = ComposeSource(team.clone(name), env_files=(env_file,))
        ran = tool.run_command(tool.open_session([team.host]), source, ["up"])
        env_file.unlink()
    assert not ran.plan


def test_project_with_a_name_of_its_own_does_not_get_the_secrets_of_the_usual_one(team):
    (team.origin / ".env").write_text("API_KEY=live\n")
    team.run(team.origin)
    typo = ComposeSource(team.origin, project="shpo", is_named_by_user=True)
    assert team.refuse(typo, "shpo would get the API_KEY of shop") == [["up", "--env-file", ".env"]]
    assert team.run(replace(typo, env_files=(team.origin / ".env",)))


def test_staging_of_an_earlier_build_does_not_get_the_secrets_in_the_default_env_file(team):
    (team.origin / ".env").write_text("API_KEY=live\n")
    (team.origin / "staging.env").write_text("API_KEY=test\n")
    bare = ComposeSource(team.origin, project="shop", is_named_by_user=True)
    team.run(staging := replace(bare, env_files=(team.origin / "staging.env",)))
    team.forget_origins()
    team.refuse(bare, "shop would get another API_KEY, from .env")
    assert not team.run(staging)


@pytest.mark.parametrize("depth", [(), ("--depth=1",)], ids=["whole", "shallow"])
def test_older_commit_is_refused_until_the_user_says_so(team, depth):
    stale = team.clone("stale", *depth)
    for version in (2, 3):
        commit_files(team.origin, {"compose.yaml": format_project(version)})
    team.run(team.clone("ci", *depth))
    assert ["up", "--any-commit"] in team.refuse(
        stale, r"shop runs commit \w{10}, and this checkout, at \w{10}"
    )
    assert team.run(stale, "up", "--any-commit")
    assert team.run(team.clone("ci", *depth))
    assert team.run(ComposeSource(stale, takes_any_commit=True))


def test_own_checkout_may_amend_and_may_not_go_back(team):
    commit_files(team.origin, {"compose.yaml": format_project(2)})
    team.run(team.origin)
    commit_files(team.origin, {"compose.yaml": format_project(3)}, "--amend")
    assert team.run(team.origin)
    run_git(team.origin, "reset", "--hard", "HEAD~")
    team.refuse(team.origin, "does not have that")


def test_commit_before_a_rolled_back_one_and_a_folder_without_git_go_through(team):
    team.run(stale := team.clone("stale"))
    commit_files(team.origin, {"compose.yaml": format_project(2)})
    team.run(team.origin)
    team.run(team.origin, "rollback")
    assert not team.run(stale)
    (plain := team.top / "export/shop").mkdir(parents=True)
    (plain / "compose.yaml").write_text(format_project(0))
    assert team.run(plain)


def test_clone_without_the_env_file_is_refused_after_down_and_not_after_its_volumes_are_gone(team):
    (team.origin / ".env").write_text("API_KEY=live\n")
    team.run(team.origin)
    tool.run_steps([team.host], tool.list_down_steps([team.host]))
    team.refuse(fresh := team.clone("ci"), "app loses API_KEY")
    tool.run_steps([team.host], tool.list_down_steps([team.host], volumes=True))
    assert team.run(fresh)


@pytest.mark.parametrize(
    ("app", "file", "line", "name"),
    [
        ({}, ".env", "API_KEY={}", "API_KEY"),
        ({"environment": {"DB_PASSWORD": "${X}"}}, ".env", "X={}", "DB_PASSWORD"),
        ({"env_file": ["app.env"]}, "app.env", "DATABASE=postgres://shop:{}@db/shop", "DATABASE"),
        ({"secrets": ["key"]}, "key.env", "{}", "./key.env"),
    ],
    ids=["variable", "other name", "address", "file"],
)
def test_rollback_brings_back_a_former_secret_only_on_request(team, app, file, line, name):
    for version, value in enumerate(("revoked", "valid")):
        project = json.loads(format_project(**app, image=f"web:{version}"))
        (team.origin / "compose.yaml").write_text(json.dumps(project | {"secrets": {"key": {"file": file}}}))
        (team.origin / file).write_text(line.format(value))
        team.run(team.origin)
    images, everything = team.refuse(team.origin, f"bring back the former {name}", "rollback")
    assert (images[-1], everything[-1]) == ("--keep-settings", "--former-secrets")
    assert team.run(team.origin, *(images if app else everything))


def test_rollback_of_other_settings_asks_nothing(team):
    for version in (1, 2):
        environment = {"PUBLIC_URL": f"http://v{version}", "KEYCLOAK": version, "API_KEY": "same"}
        (team.origin / "compose.yaml").write_text(format_project(environment=environment))
        team.run(team.origin)
    assert team.run(team.origin, "rollback")
