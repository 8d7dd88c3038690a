"""Tests which files after the task are overrides, and which are projects of their own."""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path

import pytest
from tests.unit.cli.execution.test_project_choice import parse_selection, write_inventory
from tests.unit.cli.shell.test_mistakes import run_cli

from overweave.cli.execution import printed_commands
from overweave.cli.execution.projects import choose_sources, describe_separate_projects, list_all_sources
from overweave.cli.shell.leading_options import spell_out_file_flags
from overweave.inventory.compose.read import read_project, read_project_name

FILES = {
    "compose.yaml": "{services: {web: {image: app, networks: [inner]}}, "
    "networks: {inner: {}}, volumes: {v: {}}}",
    ".env": "NET=inner",
    "nginx.yaml": "services: {nginx: {image: nginx}}",
    "bare.yaml": "services: {web: {ports: ['80:80']}}",
    "more/ports.yaml": "services: {web: {ports: ['80:80']}}",
    "more/db.yaml": "services: {web: {depends_on: [db]}, db: {image: 'db:${VERSION:?}'}}",
    "more/recorder.yaml": "services: {recorder: {image: app, networks: [inner]}}",
    "more/variable.yaml": "services: {web: {network_mode: '${NET}'}}",
    "more/volume.yaml": "services: {backup: {image: app, volumes: ['v:/v']}}",
    "more/subnet.yaml": "networks: {inner: {internal: true}}",
    "deploy/prod.yaml": "services: {web: {image: 'app:2'}}",
    "blog/compose.yaml": "services: {blog: {image: blog}, tool: {profiles: [tools]}}",
    "blog/newer.yaml": "services: {blog: {image: blog, key_of_the_future: 1}}",
    "blog/profiles.yaml": "services: {blog: {image: blog, profiles: [all]}}",
    "blog/broken.yaml": "services: {blog: {imgae: blog}}",
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (path := tmp_path / "shop" / name).parent.mkdir(exist_ok=True)
        path.write_text(text)
    monkeypatch.chdir(tmp_path / "shop")
    for name in [name for name in os.environ if name.startswith("COMPOSE_")]:
        monkeypatch.delenv(name)


def select(typed, monkeypatch):
    return parse_selection(typed.replace("-f ", "--compose "), monkeypatch)


def describe(sources):
    return ", ".join("+".join([read_project_name(s), *(path.stem for path in s.overrides)]) for s in sources)


@pytest.mark.parametrize(
    ("entries", "typed", "chosen"),
    [
        ("", "-f compose.yaml -f nginx.yaml", "shop+nginx"),
        ("", "-f compose.yaml -f more/ports.yaml -f more/db.yaml", "shop+ports+db"),
        ("", "-f compose.yaml -f more/recorder.yaml", "shop+recorder"),
        ("", "-f compose.yaml -f more/variable.yaml", "shop+variable"),
        ("", "-f compose.yaml -f more/volume.yaml", "shop+volume"),
        ("", "-f . -f more/subnet.yaml", "shop+subnet"),
        ("", "-f bare.yaml -f deploy/prod.yaml", "shop+prod"),
        ("", "-f compose.yaml -f more/ports.yaml -f blog/compose.yaml", "shop+ports, blog"),
        ("", "-p x -f compose.yaml -f deploy/prod.yaml", "x+prod"),
        ("", "COMPOSE_PROJECT_NAME=x -f compose.yaml -f deploy/prod.yaml", "x+prod"),
        ("{file: compose.yaml, overrides: [nginx.yaml]}", "-f compose.yaml -f nginx.yaml", "shop+nginx"),
        # These have always been two projects.
        ("", "-f compose.yaml -f deploy/prod.yaml", "shop, deploy"),
        ("", "-f compose.yaml -f blog", "shop, blog"),
        ("", "-f compose.yaml -f blog/newer.yaml", "shop, blog"),
        ("", "-f compose.yaml -f blog/profiles.yaml", "shop, blog"),
        ("{file: nginx.yaml, project: edge}", "-f compose.yaml -f nginx.yaml", "shop, edge"),
        ("{file: compose.yaml, project: main}", "-f compose.yaml -f nginx.yaml", "main, shop"),
    ],
)
def test_further_file_is_an_override_unless_the_command_works_as_two_projects(
    entries, typed, chosen, monkeypatch
):
    fleet, selection = write_inventory(entries), select(typed, monkeypatch)
    sources = choose_sources(fleet, selection)
    assert describe(sources) == chosen
    assert selection.list_names(fleet) == list(map(read_project_name, sources))


def test_override_may_use_a_network_that_only_its_base_defines():
    (source,) = list_all_sources(write_inventory(""), ["compose.yaml", "more/recorder.yaml"])
    assert [network.name for network in read_project(source, ["a"]).networks] == ["shop_inner"]


def test_task_without_files_still_finds_a_project_whose_file_has_a_mistake(monkeypatch):
    selection = select("-f compose.yaml -f blog/broken.yaml", monkeypatch)
    assert selection.list_names(write_inventory("")) == ["shop", "blog"]


def test_two_projects_are_announced_with_the_option_that_merges_them(monkeypatch):
    fleet = write_inventory("")
    line = describe_separate_projects(fleet, select("-f compose.yaml -f deploy/prod.yaml", monkeypatch))
    assert line.startswith("these are two projects, shop and deploy; ")
    merged = select(re.search("`(.*)`", line)[1], monkeypatch)
    assert (describe(choose_sources(fleet, merged)), describe_separate_projects(fleet, merged)) == (
        "shop+prod",
        "",
    )
    assert not describe_separate_projects(write_inventory("., blog"), select("-f . -f blog", monkeypatch))


def test_up_says_first_that_the_files_are_two_projects():
    write_inventory("")
    _, out, _ = run_cli(
        *shlex.split("up --inventory fleet.yml -f compose.yaml -f deploy/prod.yaml --dry-run")
    )
    assert out.startswith("these are two projects")


def test_printed_command_keeps_the_override(monkeypatch):
    printed_commands.keep_options({"compose": ["compose.yaml", "nginx.yaml"]}, "ps")
    try:
        select("-f compose.yaml -f nginx.yaml", monkeypatch).list_names(write_inventory(""))
        command = printed_commands.complete_commands("`overweave up`")
    finally:
        printed_commands.keep_options({})
    assert command == "`overweave up --compose compose.yaml:nginx.yaml`"


@pytest.mark.parametrize(
    "words", ["run -f compose.yaml -f bare.yaml web", "apply-networks -f . -f bare.yaml"]
)
def test_every_task_with_files_takes_several_after_f(words):
    write_inventory("")
    task, *rest = words.split()
    _, _, err = run_cli(task, "--inventory", "fleet.yml", *rest)
    assert "127.0.0.1" in err


def test_configuration_of_fabric_stays_one_beside_a_compose_file():
    Path("fabric.yaml").write_text("user: ops")
    words = ["check", "-f", "fabric.yaml", "-f", "compose.yaml"]
    assert spell_out_file_flags(words) == ["check", "-f", "fabric.yaml", "--compose", "compose.yaml"]
