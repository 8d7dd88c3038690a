"""Tests of the output of ``--help`` and ``--list``, also when the reader closes the pipe early."""

from __future__ import annotations

import inspect
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.unit.cli.shell.test_mistakes import run_cli

from overweave.cli.shell import help
from overweave.cli.shell.collection import collect

ROOT = Path(__file__).parents[4]
FAB = Path(sys.executable).parent / "fab"


def test_task_help_separates_positional_arguments_from_options():
    status, out, err = run_cli("--help", "lab.fault")
    assert (status, err) == (0, "")
    assert out.startswith(
        "Usage: overweave [--core-opts] lab.fault HOST [--options]\n\n"
        "  Break a lab host in ways that can be undone.\n\n"
    )
    assert "\nArguments:\n  HOST   a host of the lab\n\nOptions:\n  --clear " in out
    assert "\n  --delay=NUMBER   delay outgoing packets" in out
    assert "--host" not in out.replace("--hosts", "")
    assert out.endswith("`overweave help options` lists the global options, such as -H HOSTS and -i KEY.\n")
    assert "Arguments:" not in run_cli("--help", "status")[1]


def test_repeatable_options_are_never_positional():
    """invoke treats a repeatable option without a default as positional, and then accepts no value for it."""
    tasks = collect(ROOT)
    wanted = [(name, arg) for name in tasks.task_names for arg in tasks[name].get_arguments()]
    assert ("lab.up", True) in [(name, arg.kind is list) for name, arg in wanted]
    assert [name for name, arg in wanted if arg.positional and arg.kind is list] == []


def test_task_help_prose_fits_80_columns():
    tasks = collect(ROOT)
    help_lines = [
        line
        for name in tasks.task_names
        for line in help.wrap_docstring(inspect.getdoc(tasks[name]), 80, "  ")
    ]
    assert [line for line in help_lines if len(line) > 80 and "Example: " not in line] == []


def test_help_wraps_prose_but_not_examples():
    docstring = "Head.\n\nOne two\nthree four.\n\nExample: overweave it --with a-long-value"
    assert list(help.wrap_docstring(docstring, 13, "  ")) == [
        *("  Head.", "", "  One two", "  three four.", "", "  Example: overweave it --with a-long-value", "")
    ]


@pytest.mark.parametrize("program", ["fab", "overweave"])
def test_help_without_arguments_fits_one_screen_while_list_flag_shows_all_tasks(program):
    def shown(*words):
        return subprocess.check_output((FAB.with_name(program), *words), cwd=ROOT, text=True)

    def names(text):
        return set(re.findall(r"^  ([a-z][a-z.-]+)  ", text, re.MULTILINE))

    screen, full_list = shown(), shown("--list", "all")
    assert len(screen.splitlines()) < 24, "the prompt needs a line, too"
    assert max(map(len, (screen + full_list + shown("help", "options")).splitlines())) <= 80
    assert {"up", "check", "deploy-overlay", "status", "repair", "add-host", "destroy-overlay"} <= names(
        screen
    )
    assert screen == shown("--help" if program == "overweave" else "help")
    assert not [name for name in names(screen) if "store" in name or "consul" in name]
    assert f"`{program} --list` shows more tasks" in screen
    assert names(full_list) == set(collect(ROOT).task_names)
    common = shown("--list")
    assert len(common.splitlines()) <= 80
    assert max(map(len, common.splitlines())) <= 80
    assert names(screen) < names(common) < names(full_list) - {"lab.up", "store-backup", "migrate"}
    assert {*help.RARE_TASKS} <= names(full_list) - names(common)
    assert f"`{program} --list all` adds " in common


@pytest.mark.parametrize(
    ("task", "option"),
    [("up", "--vagrant"), ("run", "--subnet"), ("runbook.fail-over", "--skip-unreachable")],
)
def test_help_leaves_out_rare_options_which_completion_knows(task, option):
    assert f"  {option}" not in run_cli("help", task)[1]
    assert option in run_cli("--complete", "--", "overweave", task, "--")[1].split()


def test_general_help_starts_with_host_options_and_points_to_task_list():
    assert run_cli("help", "options")[1].partition("\n\n")[2].startswith("Hosts and logins:\n\n  -H STRING")
    assert run_cli("help", "options")[1].endswith(
        "\n`overweave --list` shows the tasks, `overweave help TASK` explains one.\n"
    )


@pytest.mark.parametrize("words", ["", "--list"])
def test_broken_pipe_exits_silently_with_code_141(words):
    read_end, write_end = os.pipe()
    os.close(read_end)
    with os.fdopen(write_end, "wb") as pipe:
        done = subprocess.run((FAB, *words.split()), stdout=pipe, stderr=subprocess.PIPE, cwd=ROOT, text=True)
    assert (done.returncode, done.stderr) == (141, "")


@pytest.mark.parametrize("name", ["deploy", "destroy", "validate", "plan"])
def test_short_name_stands_for_its_task(name):
    assert (
        run_cli("help", name)
        == run_cli(name, "--help")
        == run_cli("--help", name)
        == run_cli("help", f"{name}-overlay")
    )
    assert f"{name}: no such inventory" in run_cli(name, "--inventory", name)[2]
