"""Fabric's ``--dry`` changes nothing: a task of the fleet makes its own dry run of it, or is not run."""

from __future__ import annotations

from pathlib import Path

import fabric
import pytest
from invoke.collection import Collection
from tests.unit.cli.test_mistakes import run

from overweave.cli.collection import collect
from overweave.cli.executor import FleetExecutor, cluster_task
from overweave.cli.program import Program
from overweave.core.errors import UsageError

ROOT = Path(__file__).parents[3]
NO_HOST_CHANGES = {
    "store-backup": "writes the file that it is given",
    "store-token": "writes the file that it is given",
    "swarm-unlock-key": "writes the file that it is given",
    "prove-services": "makes services, and removes them",
}
"""Tasks that leave all hosts as they were, and have nothing to plan. With ``--dry`` they are refused."""

done: list[object] = []


@cluster_task()
def change(c, word="", dry_run=False):
    done.append(("change", word, dry_run))


@cluster_task(read_only=True)
def look(c):
    done.append("look")


@cluster_task(only_looks=True)
def of_an_earlier_version(c):
    done.append("look")


@cluster_task(name="break-it")
def break_it(c):
    done.append("broken")


@cluster_task()
def book(c, dry_run=False):
    change(c, "by a runbook")


@fabric.task
def of_a_user(c):
    done.append(c.run("touch /never-made").exited)


def typed(*words):
    done.clear()
    inner = Collection()
    inner.add_task(break_it)
    tasks = Collection(change, look, of_an_earlier_version, book, of_a_user)
    tasks.add_collection(inner, name="lab")
    program = Program(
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
def test_it_is_the_tasks_own_dry_run_wherever_it_stands(words):
    assert typed(*words.split(), "--word", "it") == 0
    assert done == [("change", "it", True)]


def test_without_it_a_task_changes_what_it_does():
    assert typed("change") == 0
    assert done == [("change", "", False)]


def test_what_a_runbook_calls_is_dry_as_well():
    assert typed("--dry", "book") == 0
    assert done == [("change", "by a runbook", True)]


@pytest.mark.parametrize("task", ["look", "of-an-earlier-version"])
def test_a_read_only_task_runs(task):
    assert typed("--dry", task) == 0
    assert done == ["look"]


def test_a_task_without_a_dry_run_is_refused_by_its_name(capsys):
    assert typed("--dry", "lab.break-it") == UsageError.exit_code
    assert done == []
    assert capsys.readouterr().err == (
        "overweave: lab.break-it has no dry run, so it was not run with --dry\n"
        "  -> its --help says what it does; leave --dry out to run it\n"
    )


def test_tasks_of_users_that_run_on_each_host_are_dry_as_fabric_has_it(capsys):
    assert typed("--dry", "of-a-user") == 0
    assert done == [0]
    assert "touch /never-made" in capsys.readouterr().out
    assert not Path("/never-made").exists()


def test_every_task_that_changes_hosts_has_a_dry_run():
    tasks = collect(ROOT)
    without = {
        name
        for name in tasks.task_names
        if not (tasks[name].read_only or tasks[name].has_dry_run or name.startswith("lab."))
    }
    assert without == set(NO_HOST_CHANGES)


def test_a_lab_is_not_touched(capsys):
    status, _, err = run("--dry", "lab.down", "--name", "nobody")
    assert (status, err.partition(",")[0]) == (2, "overweave: lab.down has no dry run")
