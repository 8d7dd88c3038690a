"""Tests which project a command means, given the inventory, the options, the shell and the env files."""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path

import pytest
from tests.unit.cli.shell.test_mistakes import run_cli

from overweave.cli.execution.fleet import load_fleet
from overweave.cli.execution.projects import Selection, choose_sources, list_all_sources
from overweave.cli.report.inventory_projects import format_projects
from overweave.core.errors import UsageError
from overweave.inventory.compose.read import read_project_name

APP = "services: {web: {image: busybox}}\n"
FILES = {
    "compose.yaml": APP,
    "more.yaml": APP,
    "staged.yaml": "name: app-${STAGE:-prod}\n" + APP,
    "proxy/compose.yaml": APP,
    "prod.env": "SECRET=prod",
    "plain.env": "SECRET=other",
    "staging.env": "COMPOSE_PROJECT_NAME=staging",
    "stage.env": "STAGE=test",
}
NOTES = "{file: compose.yaml, project: notes}"
SECRET_NOTES = "{file: compose.yaml, project: notes, env_files: [prod.env]}"
STAGING = "{file: compose.yaml, project: staging, env_files: [plain.env]}"
STAGED = "{file: staged.yaml, project: notes}"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (path := tmp_path / "app" / name).parent.mkdir(exist_ok=True)
        path.write_text(text)
    monkeypatch.chdir(tmp_path / "app")
    for name in [name for name in os.environ if name.startswith("COMPOSE_")]:
        monkeypatch.delenv(name)


def write_inventory(entries):
    Path("fleet.yml").write_text(f"hosts: {{a: {{address: '127.0.0.1:1'}}}}\ncompose: [{entries}]\n")
    return load_fleet((), "fleet.yml")


def parse_selection(typed, monkeypatch):
    """Set the variables among the words, and return the options."""
    words = shlex.split(typed)
    while words and "=" in words[0]:
        monkeypatch.setenv(*words.pop(0).split("="))
    pairs = list(zip(words[::2], words[1::2], strict=True))
    files, names, env_files = (
        [value for flag, value in pairs if flag == wanted] for wanted in ("--compose", "-p", "--env-file")
    )
    return Selection(files, "".join(names), env_files)


def describe(sources):
    """Return each project's name and env files, with a * if the user has named it."""
    return ", ".join(
        " ".join([read_project_name(s) + "*" * s.is_named_by_user, *(path.name for path in s.env_files)])
        for s in sources
    )


@pytest.mark.parametrize(
    ("entries", "typed", "chosen"),
    [
        ("", "", "app"),
        ("", "-p app", "app"),
        ("", "-p x --env-file staging.env", "x* staging.env"),
        ("", "--env-file staging.env", "staging* staging.env"),
        ("", "COMPOSE_ENV_FILES=staging.env", "staging* staging.env"),
        ("", "--compose . --compose proxy --env-file plain.env", "app plain.env, proxy plain.env"),
        ("", "--compose . --compose .", "app"),
        ("compose.yaml", "COMPOSE_PROJECT_NAME=x", "x*"),
        (NOTES, "--env-file plain.env", "notes plain.env"),
        (NOTES, "COMPOSE_PROJECT_NAME=notes", "notes"),
        (NOTES, "COMPOSE_PROJECT_NAME=x -p notes", "notes"),
        (NOTES, "-p staging", "staging*"),
        (SECRET_NOTES, "-p staging --env-file staging.env", "staging* staging.env"),
        (SECRET_NOTES, "COMPOSE_ENV_FILES=staging.env -p staging", "staging* staging.env"),
        (SECRET_NOTES, "COMPOSE_ENV_FILES=plain.env", "notes prod.env"),
        (STAGED, "", "notes"),
        (STAGED, "--env-file plain.env", "notes plain.env"),
        ("{file: ., project: notes, env_files: [staging.env]}", "", "notes staging.env"),
        ("{file: ., project: x, env_files: [staging.env]}", "--env-file staging.env", "x staging.env"),
        (f"{NOTES}, {STAGING}", "", "notes, staging plain.env"),
        (f"{NOTES}, {STAGING}", "COMPOSE_PROJECT_NAME=staging", "staging plain.env"),
        (f"{NOTES}, {STAGING}", "--env-file staging.env", "staging staging.env"),
        (f"{NOTES}, {STAGING}", "--env-file plain.env", "staging plain.env"),
        (f"{NOTES}, {STAGING}", "--compose compose.yaml --env-file plain.env", "staging plain.env"),
        (f"{NOTES}, {STAGING}", "-p review --env-file stage.env", "review* stage.env"),
        (f"{NOTES}, proxy", "COMPOSE_PROJECT_NAME=proxy", "proxy"),
        (f"proxy, {NOTES}", "-p staging", "staging*"),
        ("staged.yaml, proxy", "--env-file stage.env", "app-test* stage.env"),
        ("{file: staged.yaml, project: app-x}, proxy", "STAGE=x", "app-x, proxy"),
        ("{file: ., overrides: [more.yaml], project: x}", "--compose compose.yaml:more.yaml", "x"),
    ],
)
def test_command_means_these_projects(entries, typed, chosen, monkeypatch):
    fleet, selection = write_inventory(entries), parse_selection(typed, monkeypatch)
    sources = choose_sources(fleet, selection)
    assert describe(sources) == chosen
    assert selection.list_names(fleet) == list(map(read_project_name, sources))


@pytest.mark.parametrize(
    ("entries", "typed", "remedies"),
    [
        (NOTES, "--env-file staging.env", ["staging* staging.env", "notes staging.env"]),
        (NOTES, "COMPOSE_PROJECT_NAME=app", ["app*", "notes"]),
        (SECRET_NOTES, "COMPOSE_ENV_FILES=staging.env", ["staging* staging.env", "notes prod.env"]),
        (STAGED, "--env-file stage.env", ["app-test* stage.env", "notes stage.env"]),
        (STAGED, "STAGE=test", ["app-test*", "notes"]),
        (f"{NOTES}, {STAGING}", "--env-file prod.env", ["notes prod.env", "staging prod.env"]),
        (f"{NOTES}, {STAGING}", "COMPOSE_ENV_FILES=prod.env", ["notes prod.env", "staging plain.env"]),
        (f"{NOTES}, proxy", "--env-file plain.env", ["notes plain.env", "proxy plain.env"]),
        (SECRET_NOTES, "-p staging", ["staging* prod.env"]),
        ("proxy", "-p x", ["x*", "x*"]),
        (f"{NOTES}, {{file: ., overrides: [more.yaml], project: y}}", "-p x", ["x*", "x*"]),
    ],
)
def test_command_with_two_meanings_is_refused_and_each_remedy_works(entries, typed, remedies, monkeypatch):
    fleet = write_inventory(entries)
    with pytest.raises(UsageError) as refusal:
        choose_sources(fleet, parse_selection(typed, monkeypatch))
    options = [words for words in re.findall(r"`(-[^`]+)`", refusal.value.hint) if "FILE" not in words]
    assert [
        describe(choose_sources(fleet, parse_selection(f"{typed} {words}", monkeypatch))) for words in options
    ] == remedies


@pytest.mark.parametrize("typed", ["", "--env-file plain.env", "--env-file .env"])
def test_inventory_overrides_the_name_in_the_projects_own_env_file(typed, monkeypatch):
    Path(".env").write_text("COMPOSE_PROJECT_NAME=other")
    assert parse_selection(typed, monkeypatch).list_names(write_inventory(NOTES)) == ["notes"]


def test_second_project_keeps_the_entrys_places_and_profiles():
    fleet = write_inventory("{file: ., project: notes, place: {web: [a]}, profiles: [debug]}")
    (source,) = choose_sources(fleet, Selection(None, "staging", ["staging.env"]))
    assert (source.place, source.profiles) == ((("web", ("a",)),), ("debug",))


def test_other_files_for_a_listed_project_warn_that_its_settings_are_not_used(capsys):
    selection = Selection(["compose.yaml:more.yaml"], "notes", None)
    assert describe(choose_sources(write_inventory(SECRET_NOTES), selection)) == "notes*"
    assert "the inventory has notes with other files than compose.yaml:more.yaml" in capsys.readouterr().err


def test_names_need_no_project_files(monkeypatch):
    monkeypatch.chdir("..")
    nothing, gone = Selection(None, "", None), write_inventory("{file: gone/compose.yaml, project: notes}")
    assert (nothing.list_names(gone), nothing.list_names(write_inventory(""))) == (["notes"], [])
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "staging")
    assert nothing.list_names(write_inventory("")) == ["staging"]
    assert Selection(None, "x", None).list_names(gone) == ["x"]
    with pytest.raises(UsageError, match="names the project staging, but the inventory has notes"):
        nothing.list_names(gone)


def test_saved_inventory_keeps_the_env_files_of_the_shell(monkeypatch):
    sources = choose_sources(
        write_inventory(""), parse_selection("COMPOSE_ENV_FILES=staging.env", monkeypatch)
    )
    assert "project: staging\n    env_files: [staging.env]" in format_projects(sources, Path.cwd())


def test_tasks_of_the_whole_fleet_take_all_projects_and_warn_of_the_shells_name(monkeypatch, capsys):
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "staging")
    assert describe(list_all_sources(write_inventory(f"{NOTES}, proxy"), ["compose.yaml"])) == "notes, proxy"
    assert "the shell names the project staging, but this task takes notes, proxy" in capsys.readouterr().err


def test_up_refuses_stagings_env_file_for_production_before_it_contacts_a_host():
    write_inventory(NOTES)
    status, _, err = run_cli("up", "--inventory", "fleet.yml", "--env-file", "staging.env")
    assert status == UsageError.exit_code
    assert "staging.env names the project staging, but the inventory has notes" in err


def write_infrastructure(root, entries):
    """Write an inventory in a parent folder of three projects."""
    for name in ("prod", "preview", "blog"):
        (root / name / "src").mkdir(parents=True)
        (root / name / "compose.yaml").write_text(APP)
    (root / "prod/prod.env").write_text("SECRET=prod")
    (root / "inventory").mkdir()
    (root / "inventory/overweave.yml").write_text(f"hosts: [a]\ncompose: [{entries}]\n")


@pytest.mark.parametrize(
    ("folder_name", "typed", "chosen"),
    [
        ("preview", "", "preview"),
        ("preview/src", "", "preview"),
        ("preview/src", "-p review", "review*"),
        ("preview", "OVERWEAVE_INVENTORY=../inventory/overweave.yml", "preview"),
        ("preview", "-p prod", "prod prod.env"),
        ("prod", "", "prod prod.env"),
        ("blog/src", "", "blog"),
        ("inventory", "", "prod prod.env, blog"),
        (".", "", "prod prod.env, blog"),
    ],
)
def test_project_of_the_folder_beats_an_inventory_above_it(folder_name, typed, chosen, tmp_path, monkeypatch):
    write_infrastructure(tmp_path / "infra", "{file: ../prod, env_files: [../prod/prod.env]}, ../blog")
    monkeypatch.chdir(tmp_path / "infra" / folder_name)
    selection = parse_selection(typed, monkeypatch)
    sources = choose_sources(fleet := load_fleet(()), selection)
    assert describe(sources) == chosen
    assert selection.list_names(fleet) == list(map(read_project_name, sources))


def test_inventory_that_an_option_names_keeps_its_projects(tmp_path, monkeypatch):
    write_infrastructure(tmp_path / "infra", "../prod")
    monkeypatch.chdir(tmp_path / "infra/preview")
    assert Selection(None, "", None).list_names(load_fleet((), "../inventory/overweave.yml")) == ["prod"]


def test_second_checkout_does_not_replace_a_listed_project_unasked(tmp_path, monkeypatch):
    write_infrastructure(tmp_path / "infra", "../prod")
    monkeypatch.chdir(tmp_path / "infra/preview")
    Path("compose.yaml").write_text("name: prod\n" + APP)
    with pytest.raises(UsageError) as refused:
        choose_sources(fleet := load_fleet(()), Selection(None, "", None))
    for file in re.findall(r"`--compose (\S+)`", refused.value.hint):
        assert choose_sources(fleet, Selection([file], "", None))[0].folder.samefile(Path(file).parent)
    assert refused.value.hint.count("--compose") == 2


@pytest.mark.parametrize("typed", ["", "--compose compose.yaml"])
def test_data_of_several_projects_is_not_deleted_without_their_names(typed, monkeypatch):
    with pytest.raises(UsageError, match="several projects: notes, staging") as refused:
        parse_selection(typed, monkeypatch).require_names(write_inventory(f"{NOTES}, {STAGING}"), "--volumes")
    assert "`-p notes` or `-p staging`" in refused.value.hint


@pytest.mark.parametrize("typed", ["-p notes", "--compose compose.yaml --compose proxy"])
def test_named_projects_may_lose_their_data(typed, monkeypatch):
    selection, fleet = parse_selection(typed, monkeypatch), write_inventory(f"{NOTES}, proxy")
    selection.require_names(fleet, "--volumes")
    assert selection.list_names(fleet)[0] == "notes"


@pytest.mark.parametrize(("name", "count"), [("", 1), ("notes", 1), ("staging", 0)])
def test_listed_visits_are_only_for_the_project_of_their_entry(name, count):
    fleet = write_inventory("{file: compose.yaml, project: notes, visits: ['https://notes.test/']}")
    (source,) = choose_sources(fleet, Selection([], name, []))
    assert len(source.visits.listed) == count
