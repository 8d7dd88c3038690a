"""A printed command has the options of the run."""

from __future__ import annotations

import io
import re
from pathlib import Path

import pytest
from rich.console import Group
from rich.text import Text
from tests.unit.cli.shell.test_mistakes import make_program, parse_line, run_cli

from overweave.cli.execution.executor import cluster_task
from overweave.cli.execution.printed_commands import complete_commands, keep_options
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.session import load_task_fleet
from overweave.cli.report.terminal import SafeConsole
from overweave.cli.shell import catalogue
from overweave.cli.shell.entries import name_task, read_entries
from overweave.core.errors import Refused


@pytest.fixture(autouse=True)
def projects(tmp_path, monkeypatch):
    for name in ("shop", "edge"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "compose.yaml").write_text("services: {web: {image: x}}")
    (tmp_path / "fleet.yml").write_text("{hosts: [a], compose: [shop, edge]}")
    for name in ("key", "x.env"):
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)
    yield
    keep_options({})


def print_hint(options, command):
    """Run a task with these options, and return what it makes of a command, in its progress and its error."""

    @cluster_task(iterable=["compose", "env_file", "profile"])
    def advise(c, inventory=None, compose=None, project="", env_file=None, profile=None):
        load_task_fleet(c, inventory, Progress())
        Progress()("", f"`overweave {command}`")
        raise Refused("no", hint=f"`overweave {command}`")

    program = make_program([])
    program.namespace.add_task(advise)
    _, _, err = run_cli("advise", *options.split(), custom_program=program)
    first, second = re.findall("`overweave (.*)`", err)
    assert first == second
    return first


@pytest.mark.parametrize(
    ("options", "command", "added"),
    [
        ("-H root@a:22,b -i key", "repair", "-H root@a:22,b -i key"),
        ("--inventory fleet.yml", "doctor", "--inventory fleet.yml"),
        ("--inventory fleet.yml -H a", "remove-host b -H c", "--inventory fleet.yml"),
        ("-H a", "preflight --inventory new.yml", ""),
        ("-H a", "lab.up", ""),
        ("-H a", "help up", ""),
        ("-H a --compose shop --profile p", "up", "-H a --compose shop --profile p"),
        ("-H a --compose shop --profile p --project x", "ps", "-H a --compose shop -p x"),
        ("-H a --project x", "runbook.fail-over", "-H a --project x"),
        ("-H a --compose shop", "check", "-H a --compose shop"),
        ("-H a --compose shop --project x", "check", "-H a"),
        ("-H a --compose shop", "apply-networks --remove shop", "-H a"),
        ("-H a --compose shop", "logs -p edge web", "-H a"),
        ("-H a --compose shop --compose edge", "up -p edge", "-H a --compose edge"),
        (
            "-H a --compose shop --project x --env-file x.env",
            "up -p x",
            "-H a --compose shop --env-file x.env",
        ),
        ("-H a --compose shop --env-file x.env", "up -p edge", "-H a --compose FILE"),
        ("--inventory fleet.yml --project shop --env-file x.env", "up -p edge", "--inventory fleet.yml"),
    ],
)
def test_command_gets_the_options_that_its_task_needs(options, command, added):
    assert print_hint(options, command) == f"{command} {added}".strip()


def test_up_for_another_project_does_not_take_the_current_folder(monkeypatch):
    monkeypatch.chdir("shop")
    assert print_hint("-H a", "up -p shop") == "up -p shop -H a"
    assert print_hint("-H a", "up -p edge") == "up -p edge -H a --compose FILE"


def test_options_stand_before_the_command_of_a_container():
    assert print_hint("-H a", "exec db -- psql -H") == "exec -H a db -- psql -H"


def test_hosts_that_a_hint_names_keep_their_user_and_port():
    keep_options({"hosts": "me@a:2222,root@web[1-2],c", "identity": ["key"]})
    completed = complete_commands("use -H web2,c. Or `overweave remove-host c --dead -H web1,a`")
    assert (
        completed == "use -H root@web2,c. Or `overweave remove-host c --dead -H root@web1,me@a:2222 -i key`"
    )
    assert complete_commands(completed) == completed


def test_each_command_of_a_chain_is_completed_once():
    keep_options({"hosts": "a b"})
    completed = complete_commands("`overweave ps && overweave check`, not overweave ps or `docker ps`")
    assert completed == "`overweave ps -H 'a b' && overweave check -H 'a b'`, not overweave ps or `docker ps`"
    assert complete_commands(completed) == completed


def test_further_network_is_not_passed_on_as_the_main_one():
    keep_options({"network": "shop_default"}, "doctor")
    assert complete_commands("`overweave repair`") == "`overweave repair --network shop_default`"
    assert complete_commands("`overweave deploy-overlay`") == "`overweave deploy-overlay`"


def test_every_task_takes_its_completed_command():
    given = {"hosts": "a,b", "identity": ["key"], "inventory": "fleet.yml", "network": "n", "project": "shop"}
    given |= {"compose": ["shop"], "env-file": ["x.env"], "profile": ["p"], "prompt-for-sudo-password": True}
    entries = [entry for part in read_entries().values() for entry in part]
    for entry in (entry for entry in entries if any("inventory" in a["names"] for a in entry["arguments"])):
        keep_options(given)
        words = "".join(" x" for argument in entry["arguments"] if argument.get("positional"))
        line = complete_commands(f"`overweave {name_task(entry)}{words}`")
        program = parse_line(line.strip("`").removeprefix("overweave "))
        (values,) = (task.as_kwargs for task in program.tasks)
        assert (program.args.hosts.value, values["inventory"]) == ("a,b", "fleet.yml"), line
        assert values.get("project", "shop") == "shop", line


def test_pipe_gets_the_completed_command_of_a_plain_string():
    keep_options({"hosts": "a"})
    pipe = io.StringIO()
    SafeConsole(file=pipe, force_terminal=False).print(Group("see `overweave ps`"))
    assert pipe.getvalue() == "see `overweave ps -H a`\n"


def test_terminal_does_not_break_or_cut_a_long_command():
    hosts = ",".join(f"10.0.0.{number}" for number in range(1, 9))
    keep_options({"hosts": hosts})
    screen = io.StringIO()
    line = Text.assemble(
        "  fix: ", ("`overweave repair`", "bold"), " restarts what has to be restarted there"
    )
    SafeConsole(file=screen, width=40, force_terminal=True, color_system=None).print(Group(line))
    assert screen.getvalue().splitlines() == [
        "  fix:",
        f"        `overweave repair -H {hosts}`",
        "        restarts what has to be",
        "        restarted there",
    ]


def test_no_message_has_a_command_outside_backticks():
    tasks = "|".join(re.escape(name) for part in catalogue.list_tasks_by_module().values() for name in part)
    bare = re.compile(rf'(?:hint|fix)=f?"[^"`]*\boverweave ({tasks})\b(?!.*--inventory)')
    sources = Path(catalogue.__file__).parents[2].rglob("*.py")
    assert [path.name for path in sources if bare.search(path.read_text())] == []
