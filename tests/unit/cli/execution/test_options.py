"""Tests of the options that tasks share: declared once, typed like any other option, and passed by name."""

from __future__ import annotations

from pathlib import Path

import fabric
import pytest
from invoke import Exit

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import CHECKING, HELP, Options, exit_unless
from overweave.cli.shell.collection import collect

ROOT = Path(__file__).parents[4]
CONTEXT = FleetContext(fabric.Config(), task_name="task", host_names=(), remainder="", own_ssh_config=False)
calls: list[dict[str, object]] = []


@cluster_task(help={"yes": "its own words"})
def task(c, host, options: Options = CHECKING, yes: bool = False):
    assert options.task == "task"
    calls.append({"host": host, "yes": yes} | {name: getattr(options, name) for name in options.names})


DEFAULTS = {
    "host": "web4",
    "yes": False,
    "inventory": None,
    "accept_new_host_keys": False,
    "wait_lock": 0.0,
    "json": None,
}


@pytest.mark.parametrize(
    ("args", "kwargs", "given"),
    [
        ((), {}, {}),
        ((), {"inventory": "a.yml", "yes": True}, {"inventory": "a.yml", "yes": True}),
        (("a.yml",), {}, {"inventory": "a.yml"}),
        ((), {"wait_lock": 5.0, "json": "-"}, {"wait_lock": 5.0, "json": "-"}),
    ],
)
def test_shared_options_can_be_passed_as_python_arguments(args, kwargs, given):
    calls.clear()
    task(CONTEXT, "web4", *args, **kwargs)
    assert calls == [DEFAULTS | given]


def test_undeclared_shared_option_raises_type_error():
    with pytest.raises(TypeError, match="batch"):
        task(CONTEXT, "web4", batch="1")


def test_shared_options_become_cli_arguments_with_help():
    options = {argument.names[0]: argument for argument in task.get_arguments()}
    assert [*options][:4] == ["host", "inventory", "accept-new-host-keys", "json"]
    assert (options["wait-lock"].kind, options["wait-lock"].help) == (float, HELP["wait-lock"])
    assert options["yes"].help == "its own words"
    assert "vagrant" in options


def test_every_option_of_every_task_has_help():
    without = [
        f"{context.name} --{argument.name}"
        for context in collect(ROOT).to_contexts()
        for argument in context.args.values()
        if not argument.help
    ]
    assert without == []


def test_exit_helper_exits_with_code_1_only_if_its_condition_is_false():
    exit_unless(True)
    with pytest.raises(Exit) as ended:
        exit_unless(False)
    assert ended.value.code == 1
