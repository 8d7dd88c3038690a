"""Code written against a release still finds the names that tests/released/surface.txt records."""

from __future__ import annotations

import dis
import importlib.util
import inspect
import pkgutil
import re
import runpy
from dataclasses import is_dataclass
from functools import cache, partial, reduce
from pathlib import Path

import pytest
from invoke import Task

import overweave
from overweave.overlay.backend import Backend

pytestmark = pytest.mark.filterwarnings("ignore:overweave.* is now :DeprecationWarning")

RELEASED = Path(__file__).parents[2] / "released"
ENTRY = re.compile(r"(?P<module>[\w.]+):(?P<name>[\w.]+)(?:\((?P<parameters>.*)\))?")


def read_section(title):
    section = (RELEASED / "surface.txt").read_text().split(f"\n[{title}]\n")[1].split("\n[")[0]
    return [line for line in section.splitlines() if line and not line.startswith("#")]


@cache
def find_instance_attributes(cls):
    """Return the fields of a class, and the attributes that its methods assign."""
    names = set()
    for base in cls.__mro__:
        names.update(inspect.get_annotations(base))
        for method in filter(inspect.isfunction, vars(base).values()):
            names.update(op.argval for op in dis.get_instructions(method) if op.opname == "STORE_ATTR")
    return names


def read_signature(function):
    """Return the signature that callers see. That of a task leaves out the context."""
    if isinstance(function, Task):
        return function.argspec(function.body)
    if is_dataclass(function):  # This also makes a `frozen` class build its __init__.
        return inspect.signature(partial(function.__init__, None))
    return inspect.signature(function)


def check_parameters(function, recorded):
    """Raise `TypeError` if a call that the recorded parameters allowed no longer works."""
    signature = read_signature(function)
    positional, keyword_only = [], []
    group = positional
    for parameter in recorded:
        if parameter.startswith("*"):
            group = keyword_only
        else:
            group.append(parameter)
    names = [parameter.rstrip("=") for parameter in positional]
    if list(signature.parameters)[: len(names)] != names:
        raise TypeError(f"the parameters are now {', '.join(signature.parameters)}")
    extra = [None for parameter in recorded if re.match(r"\*\w", parameter)]
    signature.bind(*names, *extra, **{parameter.rstrip("="): None for parameter in keyword_only})
    signature.bind(**{name: None for name in positional + keyword_only if not name.endswith("=")})


def find_breakage(entry):
    """Return why an entry no longer works, or None if it does."""
    module, name, parameters = ENTRY.fullmatch(entry).groups()
    *parents, attribute = name.split(".")
    try:
        owner = reduce(getattr, parents, importlib.import_module(module))
        if parameters is not None:
            check_parameters(getattr(owner, attribute), parameters.replace(",", " ").split())
        elif not (parents and attribute in find_instance_attributes(owner)):
            getattr(owner, attribute)
    except (ImportError, AttributeError, TypeError) as error:
        return str(error)
    return None


def find_step_names():
    """Yield the name of each class that has the attributes which a JSON report reads from a step."""
    for module in pkgutil.walk_packages(overweave.__path__, "overweave."):
        if module.name.split(".")[1] not in ("agent", "cli", "lab"):
            for _, cls in inspect.getmembers(importlib.import_module(module.name), inspect.isclass):
                if hasattr(cls, "restarts") and hasattr(cls, "destructive"):
                    yield cls.__name__


def test_modules_of_released_public_api_still_exist():
    # Importing `cli.fabfile` would change Fabric's program for the other tests.
    assert [name for name in read_section("modules") if not importlib.util.find_spec(name)] == []


def test_released_public_api_names_still_exist_with_compatible_signatures():
    assert {entry: reason for entry in read_section("names") if (reason := find_breakage(entry))} == {}


@pytest.mark.parametrize(
    "entry",
    [
        "overweave.missing:follow",
        "overweave.cli.runbook:missing",
        "overweave.cli.runbook:Step.missing",
        "overweave.cli.runbook:Step(does, name, run)",
        "overweave.cli.runbook:Step(name, does, run=)",
        "overweave.cli.runbook:follow(steps, *, missing=)",
    ],
)
def test_api_compatibility_check_detects_missing_name_or_changed_signature(entry):
    assert find_breakage(entry)


def test_plan_step_class_names_exposed_in_json_reports_are_unchanged_since_release():
    assert set(read_section("steps")) - set(find_step_names()) == set()


def test_released_example_backend_loads_and_instantiates():
    assert isinstance(runpy.run_path(str(RELEASED / "minimal_backend.py"))["BACKEND"], Backend)
