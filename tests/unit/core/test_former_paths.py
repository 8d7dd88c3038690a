"""Tests that runbooks written for the first release of 0.1.0 still load unchanged."""

from __future__ import annotations

import ast
import importlib
import runpy
import shutil
import subprocess
import sys
import warnings
from pathlib import Path
from types import ModuleType
from typing import TypeVar

import pytest
from invoke import Task
from tests.unit.core.test_released_surface import read_signature
from tests.unit.sessions import FakeSessionFleet

from overweave.cli.shell import find_runbooks
from overweave.cli.shell.broken_runbook import BrokenRunbook
from overweave.core.former_names import MOVED
from overweave.overlay.status import summarize

RELEASED = Path(__file__).parents[2] / "released"
"""The folder that holds the playbooks/ of that release."""


def test_every_released_runbook_still_loads(tmp_path):
    shutil.copytree(RELEASED / "playbooks", tmp_path / "playbooks")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        found = find_runbooks.load_runbook_folder(tmp_path / "playbooks")
    broken = [name for name in found.task_names if isinstance(found[name], BrokenRunbook)]
    assert broken == []
    assert len(found.task_names) == len(list((RELEASED / "playbooks").glob("*.py")))


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("path", sorted((RELEASED / "playbooks").glob("*.py")), ids=lambda path: path.stem)
def test_module_attributes_used_by_released_runbooks_still_exist(path):
    """Loading a runbook does not check this, because a step looks up its names only when it runs."""
    names = runpy.run_path(str(path))
    used = [
        (names.get(node.value.id), node.attr)
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name)
    ]
    assert [name for owner, name in used if isinstance(owner, ModuleType) and not hasattr(owner, name)] == []


@pytest.mark.parametrize("former", [name for name, places in MOVED.items() if places])
def test_former_module_path_reexports_objects_with_deprecation_warning(former):
    importlib.sys.modules.pop(f"overweave.{former}", None)
    with pytest.warns(DeprecationWarning, match=f"overweave.{former} is now overweave."):
        module = importlib.import_module(f"overweave.{former}")
    for place in MOVED[former]:
        new = vars(importlib.import_module(f"overweave.{place}"))
        # Each module has type variables of its own, which nobody imports.
        public = {n: v for n, v in new.items() if n[0] != "_" and not isinstance(v, TypeVar)}
        adapted = {name for name, value in public.items() if vars(module)[name] is not value}
        assert adapted == {
            ("state", "overlay.status"): {"summarize"},
            ("overlay.backend_checks", "overlay.interface.checks"): {"Checks"},
        }.get((former, place), set())


def test_deprecated_module_path_still_runs_with_python_dash_m():
    assert "deploy-overlay" in subprocess.check_output(
        (sys.executable, "-m", "overweave.cli.reference"), text=True
    )


def test_deprecated_module_names_cannot_be_imported_without_package_prefix():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("swarm_recovery")


def resolve_dotted_name(node, names):
    if isinstance(node, ast.Attribute):
        return getattr(resolve_dotted_name(node.value, names), node.attr, None)
    return names.get(node.id) if isinstance(node, ast.Name) else None


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("path", sorted((RELEASED / "playbooks").glob("*.py")), ids=lambda path: path.stem)
def test_calls_in_released_runbooks_match_current_signatures(path):
    names = runpy.run_path(str(path))
    for call in (node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.Call)):
        function = resolve_dotted_name(call.func, names)
        if getattr(function, "__module__", "").startswith("overweave."):
            arguments = call.args[1:] if isinstance(function, Task) else call.args
            read_signature(function).bind(*arguments, **{k.arg: None for k in call.keywords if k.arg})


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_deprecated_summarize_function_accepts_both_old_and_new_signature():
    former = importlib.import_module("overweave.state").summarize
    session = FakeSessionFleet(backend="swarm", store={}).begin().session()
    facts = importlib.import_module("overweave.session").look(session)
    assert former(session.fleet, facts) == former(fleet=session.fleet, facts=facts) == summarize(facts)
    assert former(facts) == former(facts=facts) == summarize(facts)
