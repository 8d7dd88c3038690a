"""Tests that Fabric's ``--dry`` changes nothing: a fleet task either does its own dry run or is refused."""

from __future__ import annotations

from pathlib import Path

import fabric
import pytest
from invoke.collection import Collection
from tests.unit.cli.shell.test_mistakes import run_cli

from overweave.cli.execution.executor import FleetExecutor, cluster_task
from overweave.cli.fabric_program import OverweaveProgram
from overweave.cli.shell.collection import collect
from overweave.core.errors import UsageError

ROOT = Path(__file__).parents[4]
NO_HOST_CHANGES = {
    "store-backup": "writes the file that it is given",
    "store-token": "writes the file that it is given",
    "swarm-unlock-key": "writes the file that it is given",
    "prove-services": "makes services, and removes them",
}
"""Tasks that leave all hosts as they were, and have nothing to plan. With ``--dry`` they are refused."""

recorded_calls: list[object] = []


@cluster_task()
def change(c, word="", dry_run=False):
    recorded_calls.append(("change", word, dry_run))


@cluster_task(read_only=True)
def look(c):
    recorded_calls.append("look")


@cluster_task(read_only=True)
def of_an_earlier_version(c):
    recorded_calls.append("look")


@cluster_task(name="break-it")
def break_it(c):
    recorded_calls.append("broken")


@cluster_task()
def book(c, dry_run=False):
    change(c, "by a runbook")


@fabric.task
def of_a_user(c):
    recorded_calls.append(c.run("touch /never-made").exited)


def run_sample_tasks(*words):
    recorded_calls.clear()
    inner = Collection()
    inner.add_task(break_it)
    tasks = Collection(change, look, of_an_earlier_version, book, of_a_user)
    tasks.add_collection(inner, name="lab")
    program = OverweaveProgram(
        name="overweave",
        binary="overweave",
        binary_names=["overweave"],
        namespace=tasks,
        executor_class=FleetExecutor,
        config_class=fabric.Config,
    )
    try:
        program.run(["overweave", *words])
    except SystemExit as e:
        return e.code
    return 0


@pytest.mark.parametrize(
    "words", ["--dry change", "-R change", "change --dry", "change -R", "change --dry-run"]
)
def test_dry_flag_enables_task_dry_run_in_any_position(words):
    assert run_sample_tasks(*words.split(), "--word", "it") == 0
    assert recorded_calls == [("change", "it", True)]


def test_task_runs_normally_without_dry_flag():
    assert run_sample_tasks("change") == 0
    assert recorded_calls == [("change", "", False)]


def test_dry_flag_propagates_to_tasks_called_by_runbook():
    assert run_sample_tasks("--dry", "book") == 0
    assert recorded_calls == [("change", "by a runbook", True)]


@pytest.mark.parametrize("task", ["look", "of-an-earlier-version"])
def test_read_only_task_runs_despite_dry_flag(task):
    assert run_sample_tasks("--dry", task) == 0
    assert recorded_calls == ["look"]


def test_dry_flag_refuses_task_without_dry_run(capsys):
    assert run_sample_tasks("--dry", "lab.break-it") == UsageError.exit_code
    assert recorded_calls == []
    assert capsys.readouterr().err == (
        "overweave: lab.break-it has no dry run, so it was not run with --dry\n"
        "  -> its --help says what it does; leave --dry out to run it\n"
    )


def test_plain_fabric_task_keeps_fabric_dry_behaviour(capsys):
    assert run_sample_tasks("--dry", "of-a-user") == 0
    assert recorded_calls == [0]
    assert "touch /never-made" in capsys.readouterr().out
    assert not Path("/never-made").exists()


def test_every_task_that_changes_hosts_has_a_dry_run():
    tasks = collect(ROOT)
    without = {
        name
        for name in tasks.task_names
        if not (tasks[name].read_only or tasks[name].has_dry_run or name.startswith("lab."))
    }
    assert without == {*NO_HOST_CHANGES, "cp", "exec", "run"}


def test_every_task_that_has_a_dry_run_reports_in_json():
    """Only `init` does not, which writes a file on this machine."""
    tasks = collect(ROOT)
    changing = (context for context in tasks.to_contexts() if tasks[context.name].has_dry_run)
    assert {context.name for context in changing if "--json" not in context.flags} == {"init"}


def test_dry_flag_refuses_lab_down(capsys):
    status, _, err = run_cli("--dry", "lab.down", "--name", "nobody")
    assert (status, err.partition(",")[0]) == (2, "overweave: lab.down has no dry run")
