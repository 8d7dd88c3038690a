"""What people type from habit is understood, and advice is in the name that they typed."""

from __future__ import annotations

import inspect
import io
from pathlib import Path

import fabric
import pytest
from rich.text import Text
from tests.unit.cli.test_mistakes import run, stock

from overweave.cli import called_as, habits, help
from overweave.cli.collection import collect
from overweave.cli.executor import Section
from overweave.cli.report import terminal
from overweave.cli.report.terminal import Hanging

ROOT = Path(__file__).parents[3]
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
def test_options_where_people_put_them(typed, read):
    assert habits.usual(typed.split(), TASKS) == read.split()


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
def test_who_asks_for_help(typed, topic):
    assert habits.help_topic(typed.split(), TASKS) == topic


@pytest.mark.parametrize("words", ["help add-host", "add-host --help", "--help add-host", "-h add-host"])
def test_help_of_a_task_in_the_name_of_the_program(words):
    status, out, err = run(*words.split())
    assert (status, err) == (0, "")
    assert "Example: overweave add-host web4\n" in out
    assert "Example: fab add-host web4\n" in run(*words.split(), made=stock())[1]


def test_short_options_reach_the_task():
    assert run("status", "-q", "-v")[2].startswith("overweave: --quiet and --verbose")


def test_commands_come_first_and_every_task_has_its_group():
    status, out, _ = run()
    assert status == 0
    assert out.splitlines()[2] == "Start here:"
    tasks = collect(ROOT)
    sections = help.sections(tasks, tasks.task_names)
    assert sections[Section.START][:3] == ["check", "preflight", "deploy-overlay"]
    assert Section.OTHERS not in sections
    assert sum(map(len, sections.values())) == len(tasks.task_names)


def test_a_task_of_a_user_is_listed_too():
    tasks = collect(ROOT)
    tasks.add_task(fabric.task(lambda c: None), "mine")
    assert help.sections(tasks, tasks.task_names)[Section.OTHERS] == ["mine"]


@pytest.mark.parametrize(
    ("words", "read"),
    [
        ("see `fab doctor`", "see `overweave doctor`"),
        ("fab --help, or fab lab.up", "overweave --help, or overweave lab.up"),
        ("the stock `fab` is /usr/bin/fab", "the stock `fab` is /usr/bin/fab"),
        ("prefab house", "prefab house"),
    ],
)
def test_advice_is_in_the_name_that_was_typed(words, read):
    assert called_as.own(words) == words
    with called_as.called("overweave"):
        assert called_as.own(words) == read
        assert called_as.own_text(Text(words)).plain == read
    assert called_as.own(words) == words


def test_a_longer_name_fits_its_line_and_keeps_its_style():
    output = io.StringIO()
    console = terminal.SafeConsole(file=output, width=40)
    line = Text.assemble("the engine is down: ", ("run `fab repair` now", "bold"))
    with called_as.called("overweave"):
        console.print(Hanging(line, 4))
        assert [span.style for span in called_as.own_text(line).spans if span.style] == ["bold"] * 3
    assert output.getvalue() == "the engine is down: run `overweave\n    repair` now\n"


def test_every_example_fits_80_columns():
    tasks = collect(Path(__file__).parents[3], [])
    with called_as.called("overweave"):
        docs = [called_as.own(inspect.getdoc(tasks[name])) for name in tasks.task_names]
    assert [line for doc in docs for line in help.prose(doc, 80, "  ") if len(line) > 80] == []


@pytest.mark.parametrize(
    ("line", "lines"),
    [
        ("  -> run `fab repair --yes` there", ["  -> run", "     `fab repair --yes`", "     there"]),
        ("log: /var/state/overweave/run.log", ["log: /var/state/overweave/run.log"]),
        ("host1: no route to this host", ["host1: no route to", "   this host"]),
        ("  -> iptables -I INPUT -j ACCEPT", ["  -> iptables -I INPUT -j ACCEPT"]),
    ],
)
def test_an_error_wraps_between_words_and_never_in_a_command(line, lines):
    assert called_as.wrapped(line, 20).split("\n") == lines
