"""A command imports the modules that it needs, and no others: importing all takes longer than most tasks."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.unit.cli.test_options import CONTEXT

from overweave.cli import catalogue, runbook
from overweave.cli.collection import catalogue_text, collect

ROOT = Path(__file__).parents[3]


def test_the_catalogue_is_that_of_the_code():
    is_fresh = catalogue.FILE.read_text() == catalogue_text()
    assert is_fresh, "run `python -m overweave.cli.collection`"


def test_listed_tasks_look_like_the_real_ones():
    def described(tasks):
        options = {c.name: [vars(a) for a in c.args.values()] for c in tasks.to_contexts()}
        return options, tasks.serialized()

    real = collect(ROOT)
    listed = collect(ROOT, ["--help", *real.task_names])
    assert all(isinstance(listed[name], catalogue.Listed) for name in real.task_names)
    assert described(listed) == described(real)


def test_a_listed_task_that_is_called_runs_the_real_one(capsys):
    collect(ROOT, [])["inventory-schema"](CONTEXT)
    assert '"hosts"' in capsys.readouterr().out


def test_an_edited_runbook_is_not_taken_from_the_catalogue(tmp_path):
    ours, edited = ROOT / "playbooks/add_host.py", tmp_path / "add_host.py"
    edited.write_text(ours.read_text().replace("Prove", "Check"))
    assert catalogue.key_of(ours) in catalogue.read()
    assert catalogue.key_of(edited) not in catalogue.read()


def test_runbooks_get_every_name_that_is_promised_and_no_other():
    nodes = ast.walk(ast.parse(Path(runbook.__file__).read_text()))
    (typed,) = (node for node in nodes if getattr(getattr(node, "test", None), "id", "") == "TYPE_CHECKING")
    assert [it.name for line in typed.body for it in line.names if not hasattr(runbook, it.name)] == []
    assert not hasattr(runbook, "down")


@pytest.mark.parametrize(
    ("typed", "names"),
    [
        ("status -H web1", {"status", "audit", "consul-ui"}),
        ("backends trace", {"backends", "trace"}),
        ("runbook.engine-upgrade -- status --help", {"runbook.engine-upgrade"}),
        ("help migrate", set()),
        ("migrate -h", set()),
    ],
)
def test_a_command_line_loads_the_modules_of_the_tasks_that_it_runs(typed, names):
    tasks = collect(ROOT, typed.split())
    assert {name for name in tasks.task_names if not isinstance(tasks[name], catalogue.Listed)} == names


@pytest.mark.parametrize(
    "typed", ["", "--list", "--list status", "--complete -- fab status", "statsu", "lab"]
)
def test_any_other_command_line_gets_all_tasks(typed):
    assert collect(ROOT, typed.split()).task_names == collect(ROOT).task_names


def loaded(typed, folder=ROOT):
    """What a command printed, and the modules that it has at its end."""
    code = (
        "import runpy, sys; del sys.argv[0]\n"
        "try: runpy.run_path(sys.argv[0], run_name='__main__')\n"
        "finally: print(*sys.modules)"
    )
    program, *words = typed.split()
    command = [sys.executable, "-c", code, Path(sys.executable).with_name(program), *words]
    done = subprocess.run(command, capture_output=True, text=True, cwd=folder)
    *shown, modules = done.stdout.splitlines()
    return "\n".join(shown) + done.stderr, set(modules.split())


FOR_HOSTS = {"docker", "consul", "requests", "jinja2", "overweave.remote"}
FOR_WORK = FOR_HOSTS | {"pydantic", "rich", "overweave.core.model", "overweave.lab"}
OTHER_SUBJECTS = {f"overweave.{name}" for name in ("lab", "hosts", "networks", "store", "swarm")}


@pytest.mark.parametrize(
    ("typed", "says", "needless"),
    [
        ("overweave --version", "overweave 0.", FOR_WORK),
        ("fab --list", "runbook.add-host", FOR_WORK),
        ("overweave deploy-overlay --help", "--replace-network", FOR_WORK),
        ("fab --complete -- fab lab.up --", "--engine", FOR_WORK),
        ("fab --complete -- fab --inventory inventory/example.yml -H", "web1", FOR_WORK),
        ("overweave show-inventory -H web1", "web1", FOR_HOSTS | OTHER_SUBJECTS),
        ("fab lab.up --no-such", "has no option", FOR_HOSTS | {"pydantic"}),
        ("fab deploy-overlay --batch none", "neither a number", OTHER_SUBJECTS),
    ],
)
def test_a_command_imports_nothing_that_it_does_not_need(typed, says, needless):
    shown, modules = loaded(typed)
    assert says in shown
    assert needless & modules == set()


def test_a_users_runbook_is_listed_without_the_tasks_that_it_calls(tmp_path):
    (tmp_path / "playbooks").mkdir()
    source = (ROOT / "playbooks/replace_dead_host.py").read_text()
    (tmp_path / "playbooks/mine.py").write_text(source.replace("replace-dead-host", "mine"))
    shown, modules = loaded("overweave --list", tmp_path)
    assert "runbook.mine" in shown
    assert "CAN'T" not in shown
    assert FOR_WORK & modules == set()


@pytest.mark.parametrize("program", ["fab", "overweave"])
def test_a_command_caches_the_modules_that_it_compiles(program, tmp_path):
    usual = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    command = [Path(sys.executable).with_name(program), "show-inventory", "-H", "web1"]
    subprocess.run(command, env=usual | {"PYTHONPYCACHEPREFIX": str(tmp_path)}, cwd=ROOT, check=True)
    assert [*tmp_path.rglob("overweave/inventory/load.*.pyc")]
