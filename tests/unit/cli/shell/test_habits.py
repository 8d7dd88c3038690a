"""Tests that common command-line habits work, and that hints use the program name that was invoked."""

from __future__ import annotations

import inspect
import re
from pathlib import Path

import fabric
import pytest
from tests.unit.cli.shell.test_mistakes import make_stock_fab, parse_line, run_cli

from overweave.cli.execution import messages
from overweave.cli.execution.sections import Section
from overweave.cli.shell import habits, help
from overweave.cli.shell.collection import collect

ROOT = Path(__file__).parents[4]
TASKS = {"status", "trace", "add-host"}


@pytest.mark.parametrize(
    ("typed", "read"),
    [
        ("status --json", "status --json=-"),
        ("status --json -H a", "-H a status --json=-"),
        ("status --json - -H a", "-H a status --json -"),
        ("trace -H a,b web -i key db", "-H a,b -i key trace web db"),
        ("status -H", "status -H"),
        ("status --json out.json", "status --json out.json"),
        ("-q status -H a", "-H a status -q"),
        ("-q -H a --verbose status", "-H a status -q --verbose"),
        ("status -v", "status -v"),
        ("", ""),
        ("-q", "-q"),
    ],
)
def test_misplaced_options_are_reordered_and_json_flag_without_file_means_stdout(typed, read):
    assert habits.normalise_arguments(typed.split(), TASKS) == read.split()


@pytest.mark.parametrize(
    ("typed", "topic"),
    [
        ("help status", "status"),
        ("help", ""),
        ("add-host --help", "add-host"),
        ("add-host web4 -h", "add-host"),
        ("status", None),
    ],
)
def test_help_topic_is_detected_from_command_line(typed, topic):
    assert habits.find_help_topic(typed.split(), TASKS) == topic


@pytest.mark.parametrize("words", ["help add-host", "add-host --help", "--help add-host", "-h add-host"])
def test_task_help_uses_invoked_program_name(words):
    status, out, err = run_cli(*words.split())
    assert (status, err) == (0, "")
    assert "Example: overweave add-host web4\n" in out
    assert "Example: overweave add-host web4\n" in run_cli(*words.split(), custom_program=make_stock_fab())[1]


def test_short_flags_q_and_v_are_passed_to_task_as_quiet_and_verbose():
    assert run_cli("status", "-q", "-v")[2].startswith("overweave: --quiet and --verbose")


def test_first_screen_keeps_projects_networks_and_checks_apart():
    status, out, _ = run_cli()
    assert status == 0
    groups = re.findall(r"(?m)^(\S.*):\n((?:  .*\n)+)", out)
    assert {title: re.findall(r"(?m)^  (\S+)", rows) for title, rows in groups} == {
        Section.PROJECTS: ["up", "ps", "logs", "exec", "rollback", "down"],
        Section.NETWORKS: ["deploy-overlay", "add-host", "destroy-overlay"],
        Section.CHECK: ["check", "status", "doctor", "repair"],
    }


def test_list_says_how_fab_gets_the_tasks_unless_fab_has_printed_it():
    line = "  echo 'import overweave.cli.fabfile' >> fabfile.py\n"
    assert run_cli("--list")[1].endswith(line)
    assert line not in run_cli("--list", custom_program=make_stock_fab())[1]


def test_every_task_is_in_a_section():
    tasks = collect(ROOT)
    sections = help.group_tasks_by_section(tasks, tasks.task_names)
    assert Section.OTHERS not in sections
    assert sum(map(len, sections.values())) == len(tasks.task_names)


def test_first_screen_says_compose_and_has_the_daily_commands():
    lines = run_cli()[1].splitlines()
    assert "Compose" in lines[0]
    assert {"rollback", "exec"} <= {line.split()[0] for line in lines if line}
    assert (len(lines) <= 24, max(map(len, lines)) <= 80) == (True, True)


def test_tasks_for_projects_have_their_own_section():
    tasks = collect(ROOT)
    listed = help.group_tasks_by_section(tasks, tasks.task_names)[Section.PROJECTS]
    assert {*listed} == {*habits.COMPOSE_FLAGS, "drain"}


def test_each_option_of_up_stands_in_one_group():
    (up,) = (context for context in collect(ROOT).to_contexts() if context.name == "up")
    groups = help.group_option_rows(up)
    assert [*groups] == [*help.OPTION_GROUPS]
    assert sum(map(len, groups.values())) == len(up.args)


@pytest.mark.parametrize("words", ["up -y", "-y up", "down -y", "rollback 3 -y", "deploy -y", "drain a -y"])
def test_y_means_yes(words):
    assert parse_line(words).tasks[0].as_kwargs["yes"] is True


@pytest.mark.parametrize(
    ("words", "option", "value"),
    [
        ("--dry-run up", "dry_run", True),
        ("up -d --wait --wait-timeout 30 --quiet-pull", "timeout", 30),
        ("exec --no-TTY db sh", "no_tty", True),
        ("-v down --remove-orphans", "volumes", False),
    ],
)
def test_flags_of_compose_become_ours(words, option, value):
    assert parse_line(words).tasks[0].as_kwargs[option] == value


@pytest.mark.parametrize(
    ("words", "pointer"),
    [
        ("top", "`docker compose -p PROJECT top SERVICE`"),
        ("-H a,b -p shop pull", "`overweave up --pull -H a,b -p shop`"),
        ("scale web=3 -H a", "`overweave up --place SERVICE=HOST1,HOST2 -H a`"),
        ("up --scale=web=3", "`overweave up --place SERVICE=HOST1,HOST2`"),
        ("fail-over", "did you mean runbook.fail-over?"),
        ("failover", "did you mean runbook.fail-over?"),
        ("run -p 8080:80 web", "`overweave forward CONTAINER:PORT`"),
        ("down web", "`overweave stop web`"),
        ("--project-directory shop up", "-f takes the project's folder"),
    ],
)
def test_what_only_compose_has_gets_a_pointer(words, pointer):
    status, _, err = run_cli(*words.split())
    assert (status, pointer in err.splitlines()[1]) == (2, True), err


def test_user_task_is_listed_in_others_section():
    tasks = collect(ROOT)
    tasks.add_task(fabric.task(lambda c: None), "mine")
    assert help.group_tasks_by_section(tasks, tasks.task_names)[Section.OTHERS] == ["mine"]


def test_users_word_fab_stays_in_messages():
    assert "'fab up' is neither a number" in run_cli("plan", "--batch", "fab up")[2]


def test_no_message_tells_the_user_to_run_fab():
    """An installation by pipx has no `fab`. The hosts' files keep the word, so that none is rewritten."""
    sources = (path for path in (ROOT / "src/overweave").rglob("*.py") if "agent" not in path.parts)
    assert [path for path in sources if re.search(r"\bfab [a-z{-]", path.read_text())] == []


def test_every_example_fits_80_columns():
    tasks = collect(Path(__file__).parents[4], [])
    docs = [inspect.getdoc(tasks[name]) for name in tasks.task_names]
    assert [line for doc in docs for line in help.wrap_docstring(doc, 80, "  ") if len(line) > 80] == []


@pytest.mark.parametrize(
    ("line", "lines"),
    [
        (
            "  -> run `overweave repair --yes` there",
            ["  -> run", "     `overweave repair --yes`", "     there"],
        ),
        ("log: /var/state/overweave/run.log", ["log: /var/state/overweave/run.log"]),
        ("host1: no route to this host", ["host1: no route to", "   this host"]),
        ("  -> iptables -I INPUT -j ACCEPT", ["  -> iptables -I INPUT -j ACCEPT"]),
    ],
)
def test_error_wraps_between_words_but_not_inside_commands(line, lines):
    assert messages.wrap_line(line, 20).split("\n") == lines
