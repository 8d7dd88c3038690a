"""A command imports the modules that it needs, and no others: importing all takes longer than most tasks."""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.unit.cli.execution.test_options import CONTEXT

from overweave.cli import runbook
from overweave.cli.shell import catalogue
from overweave.cli.shell.collection import collect, generate_catalogue
from overweave.cli.shell.entries import CATALOGUE_FILE, read_entries

ROOT = Path(__file__).parents[4]


def test_task_catalogue_is_up_to_date():
    is_fresh = CATALOGUE_FILE.read_text() == generate_catalogue()
    assert is_fresh, "run `python -m overweave.cli.shell.collection`"


def test_lazy_loading_task_stubs_have_same_options_and_help_as_real_tasks():
    def described(tasks):
        options = {c.name: [vars(a) for a in c.args.values()] for c in tasks.to_contexts()}
        return options, tasks.serialized()

    real = collect(ROOT)
    listed = collect(ROOT, ["--help", *real.task_names])
    assert all(isinstance(listed[name], catalogue.LazyTask) for name in real.task_names)
    assert described(listed) == described(real)


def test_calling_lazy_loading_task_stub_runs_real_task(capsys):
    collect(ROOT, [])["inventory-schema"](CONTEXT)
    assert '"hosts"' in capsys.readouterr().out


def test_edited_runbook_file_no_longer_matches_cached_task_metadata(tmp_path):
    ours, edited = ROOT / "playbooks/add_host.py", tmp_path / "add_host.py"
    edited.write_text(ours.read_text().replace("Prove", "Check"))
    assert catalogue.compute_runbook_key(ours) in read_entries()
    assert catalogue.compute_runbook_key(edited) not in read_entries()


def test_runbook_module_exports_only_declared_names():
    nodes = ast.walk(ast.parse(Path(runbook.__file__).read_text()))
    (typed,) = (node for node in nodes if getattr(getattr(node, "test", None), "id", "") == "TYPE_CHECKING")
    assert [
        alias.name for line in typed.body for alias in line.names if not hasattr(runbook, alias.name)
    ] == []
    assert runbook.down.body.__module__ == "overweave.cli.commands.projects", "not the lab's"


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
def test_command_line_loads_only_modules_of_invoked_tasks(typed, names):
    tasks = collect(ROOT, typed.split())
    assert {name for name in tasks.task_names if not isinstance(tasks[name], catalogue.LazyTask)} == names


@pytest.mark.parametrize(
    "typed", ["", "--list", "--list status", "--complete -- fab status", "statsu", "lab"]
)
def test_all_task_names_are_available_for_list_tab_completion_and_typo_suggestions(typed):
    assert collect(ROOT, typed.split()).task_names == collect(ROOT).task_names


def run_and_list_modules(command_line, folder=ROOT):
    """Run a command line, and return its output and the modules that it imported."""
    code = (
        "import runpy, sys; del sys.argv[0]\n"
        "try: runpy.run_path(sys.argv[0], run_name='__main__')\n"
        "finally: print(*sys.modules)"
    )
    program, *words = command_line.split()
    command = [sys.executable, "-c", code, Path(sys.executable).with_name(program), *words]
    done = subprocess.run(command, capture_output=True, text=True, cwd=folder)
    *shown, modules = done.stdout.splitlines()
    return "\n".join(shown) + done.stderr, set(modules.split())


REMOTE_MODULES = {"docker", "consul", "requests", "jinja2", "overweave.remote"}
HEAVY_MODULES = REMOTE_MODULES | {"pydantic", "rich", "overweave.core.model", "overweave.lab"}
UNRELATED_PACKAGES = {
    f"overweave.{name}"
    for name in ("lab", "deploy", "traffic", "backends.cluster_store.backend", "backends.swarm")
}


def test_module_names_forbidden_by_lazy_import_tests_refer_to_real_modules():
    assert [name for name in HEAVY_MODULES | UNRELATED_PACKAGES if not find_spec(name)] == []


@pytest.mark.parametrize(
    ("typed", "says", "needless"),
    [
        ("overweave --version", "overweave 0.", HEAVY_MODULES),
        ("fab --list all", "runbook.add-host", HEAVY_MODULES),
        ("overweave deploy-overlay --help", "--replace-network", HEAVY_MODULES),
        ("fab --complete -- fab lab.up --", "--engine", HEAVY_MODULES),
        ("fab --complete -- fab --inventory inventory/example.yml -H", "web1", HEAVY_MODULES),
        ("overweave show-inventory -H web1", "web1", REMOTE_MODULES | UNRELATED_PACKAGES),
        ("fab lab.up --no-such", "has no option", REMOTE_MODULES | {"pydantic"}),
        (
            "fab deploy-overlay --batch none",
            "neither a number",
            UNRELATED_PACKAGES | {"pydantic", "overweave.deploy.run"},
        ),
    ],
)
def test_command_imports_no_unneeded_modules(typed, says, needless):
    shown, modules = run_and_list_modules(typed)
    assert says in shown
    assert needless & modules == set()


def test_task_list_shows_user_runbook_without_importing_slow_modules(tmp_path):
    (tmp_path / "playbooks").mkdir()
    source = (ROOT / "playbooks/replace_dead_host.py").read_text()
    (tmp_path / "playbooks/mine.py").write_text(source.replace("replace-dead-host", "mine"))
    shown, modules = run_and_list_modules("overweave --list", tmp_path)
    assert "runbook.mine" in shown
    assert "CAN'T" not in shown
    assert HEAVY_MODULES & modules == set()


@pytest.mark.parametrize("program", ["fab", "overweave"])
def test_running_cli_caches_imported_modules_as_pyc_files(program, tmp_path):
    usual = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    command = [Path(sys.executable).with_name(program), "show-inventory", "-H", "web1"]
    subprocess.run(command, env=usual | {"PYTHONPYCACHEPREFIX": str(tmp_path)}, cwd=ROOT, check=True)
    assert [*tmp_path.rglob("overweave/inventory/inventory.*.pyc")]
