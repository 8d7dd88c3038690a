"""--quiet, --verbose and --no-color, which every cluster task has."""

from __future__ import annotations

import contextvars
import os

import fabric
import pytest

from overweave.cli.execution.executor import OUTPUT_OPTIONS, ClusterTask, FleetContext, cluster_task
from overweave.cli.execution.progress import Progress
from overweave.cli.shell.collection import collect
from overweave.core.protocols import Activity, CallRecord

CONTEXT = FleetContext(fabric.Config(), task_name="it", host_names=(), remainder="", own_ssh_config=False)


@cluster_task()
def it(c):
    """Tell two things."""
    progress = Progress()
    progress.also = lambda host, what: logged_messages.append(what)
    progress("host1", "doing")
    progress.sent(CallRecord("host1", "$ true", 0.25, "exit code 0"))


@cluster_task()
def runbook(c):
    """Call another task."""
    it(c)


logged_messages: list[str] = []


@pytest.mark.parametrize(
    ("asked", "told"),
    [
        ({}, ["doing"]),
        ({"quiet": True}, []),
        ({"verbose": True}, ["doing", "$ true = exit code 0, 0.250 s"]),
    ],
)
@pytest.mark.parametrize("task", [it, runbook])
def test_verbosity_controls_progress_output_also_in_nested_tasks(capsys, task, asked, told):
    logged_messages.clear()
    contextvars.copy_context().run(task, CONTEXT, **asked)
    assert [line.partition("host1     ")[2].rstrip() for line in capsys.readouterr().err.splitlines()] == told
    assert logged_messages == ["doing"], "the story has it in any case"


def test_no_color_option_sets_environment_variable(monkeypatch):
    monkeypatch.setenv("NO_COLOR", "")
    contextvars.copy_context().run(it, CONTEXT, no_color=True)
    assert os.environ["NO_COLOR"] == "1"


def test_every_task_has_quiet_verbose_and_no_color_flags_and_help_for_each_option(tmp_path):
    tasks = collect(tmp_path)
    for context in tasks.to_contexts():
        assert isinstance(tasks[context.name], ClusterTask)
        assert {f"--{name}" for name in OUTPUT_OPTIONS} <= set(context.flag_names())
        without = [arg.names[0] for arg in context.args.values() if not arg.help and not arg.positional]
        assert without == [], context.name


def test_progress_line_keeps_space_between_long_host_label_and_message(capsys):
    Progress()("host1 -> host2", "warning: packets get lost")
    output = capsys.readouterr().err.partition(" s  ")[2]
    assert output == "host1 -> host2 warning: packets get lost\n"


def test_activity_that_goes_on_is_printed_once_in_a_pipe_that_asks_for_steps(capsys, monkeypatch):
    monkeypatch.setenv("OVERWEAVE_PROGRESS", "steps")
    progress = Progress()
    for message in (*[Activity("waiting")] * 8, "done", "done", Activity("waiting")):
        progress("host1", message)
    assert [line.split()[-1] for line in capsys.readouterr().err.splitlines()] == [
        "waiting",
        "done",
        "done",
        "waiting",
    ]
