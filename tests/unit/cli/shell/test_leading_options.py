"""Tests that Compose's options work before the task, beside Fabric's own -f and -p."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import fabric
import pytest
from tests.unit.cli.shell.test_mistakes import run_cli

from overweave.cli.execution.executor import FleetExecutor, cluster_task
from overweave.cli.fabric_program import OverweaveProgram
from overweave.cli.shell import habits
from overweave.cli.shell.collection import collect

FILES = {
    "a.yaml": "name: base\nservices: {web: {image: busybox}}",
    "b.yaml": "services: {web: {ports: !reset []}, db: {image: busybox}}",
    "named.yaml": "name: other",
    "settings.yaml": "user: ann\nservices: [web]",
    "custom.yaml": "colour: red",
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)


@cluster_task(iterable=["compose", "env_file"])
def mine(c, host, compose=None, project="", env_file=None):
    """A runbook's task."""


@fabric.task
def build(c):
    """A fabfile's own task."""


def parse(typed):
    """Return the tasks of a command line with the options that they get, and then Fabric's -f and -p."""
    namespace = collect(Path.cwd(), typed.split())
    namespace.add_task(mine)
    namespace.add_task(build)
    program = OverweaveProgram(namespace=namespace, executor_class=FleetExecutor, config_class=fabric.Config)
    program.create_config()
    program.parse_core(["overweave", *typed.split()])
    program.parse_collection()
    program.parse_tasks()
    words = []
    for task in program.tasks:
        words.append(task.name)
        for name, argument in sorted(task.args.items()):
            if (value := argument.value) and value != argument.default:
                words.append(f"{name}={','.join(value) if isinstance(value, list) else value}")
    words += [f"--{name}={value}" for name in ("config", "pty") if (value := program.args[name].value)]
    return " ".join(words)


@pytest.mark.parametrize(
    ("typed", "parsed"),
    [
        ("-f a.yaml up", "up compose=a.yaml"),
        ("-f a.yaml --file=b.yaml -f named.yaml up", "up compose=a.yaml:b.yaml:named.yaml"),
        ("-f typo.yaml up", "up compose=typo.yaml"),
        ("-p shop ps", "ps project=shop"),
        ("-H a -q -p=shop -i key ps", "ps project=shop quiet=True"),
        ("--project-name shop -H a down", "down project=shop"),
        ("-p data up", "up project=data"),
        ("--env-file 1 --profile x up --env-file 2", "up env-file=1,2 profile=x"),
        ("--profile=x ps", "ps"),
        ("-f a.yaml logs -f web", "logs compose=a.yaml follow=True service=web"),
        ("-p shop exec web ls -f x -p y", "exec project=shop service=web"),
        ("exec -f a.yaml web ls", "exec compose=a.yaml service=web"),
        ("up -f=a.yaml -p=shop", "up compose=a.yaml project=shop"),
        ("-f a.yaml deploy up", "deploy-overlay compose=a.yaml up compose=a.yaml"),
        ("-p shop -f a.yaml mine db1", "mine compose=a.yaml host=db1 project=shop"),
        ("mine db1 -p shop", "mine host=db1 project=shop"),
        ("mine -p shop db1", "mine host=db1 project=shop"),
        ("mine db1 -p status", "mine host=db1 status --pty=True"),
        ("-f settings.yaml up", "up --config=settings.yaml"),
        ("-f custom.yaml -f a.yaml up", "up compose=a.yaml --config=custom.yaml"),
        ("-f named.yaml status", "status --config=named.yaml"),
        ("--config a.yaml status", "status --config=a.yaml"),
        ("-p status", "status --pty=True"),
        ("-p -H a ps", "ps --pty=True"),
        ("-p build up", "build up --pty=True"),
        ("-p -- uname", "--pty=True"),
    ],
)
def test_options_before_the_task_reach_their_owner(typed, parsed):
    assert parse(typed) == parsed


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("-f a.yaml status", "a.yaml is a Compose file, and status has no use for one"),
        ("status -f a.yaml", "a.yaml is a Compose file, and status has no use for one"),
        ("-p shop check", "check has no use for -p"),
        ("check -p shop", "check has no use for -p"),
        ("drain db1 -p shop", "`overweave ps -p shop` shows that project alone"),
        ("--profile x status", "status has no use for --profile"),
        ("-p a ps -p b", "ps takes one --project, and got a and b"),
        ("-p shop pss", "there is no task 'pss'"),
        ("--env-file", "--env-file needs a value"),
    ],
)
def test_option_that_no_task_can_use_is_refused(typed, said):
    status, _, err = run_cli(*typed.split())
    assert status == 2
    assert said in err


def test_help_follows_the_options():
    status, out, _ = run_cli("-f", "a.yaml", "-p", "shop", "up", "--help")
    assert (status, "Run a Compose project" in out) == (0, True)


@pytest.mark.parametrize("program", ["overweave", "fab"])
def test_both_programs_read_a_base_with_its_override(program):
    Path("fabfile.py").write_text("import overweave.cli.fabfile")
    words = ["-f", "a.yaml", "-f", "b.yaml", "show-inventory"]
    done = subprocess.run([Path(sys.executable).with_name(program), *words], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert all(word in done.stdout for word in ("base", "web", "db"))


@pytest.mark.parametrize("task", ["up", "rollback"])
@pytest.mark.parametrize(
    ("typed", "read"),
    [("web --move-data", "--service=web --move-data=*"), ("--move-data migrate", "--move-data=migrate")],
)
def test_move_data_takes_a_service_or_none(task, typed, read):
    words, _ = habits.translate_compose_words([task, *typed.split()], {"--move-data"})
    assert habits.normalise_arguments(words, {task, "migrate"}) == [task, *read.split()]
