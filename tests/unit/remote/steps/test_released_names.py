"""JSON reports give a step's class name as `step`, so the names in tests/released/steps.txt must stay."""

import importlib
import inspect
import pkgutil
from pathlib import Path

import overweave

RELEASED_STEPS = Path(__file__).parents[3] / "released/steps.txt"


def find_step_names():
    """Yield the name of each class that has the attributes which a JSON report reads from a step."""
    for module in pkgutil.walk_packages(overweave.__path__, "overweave."):
        if module.name.split(".")[1] not in ("agent", "cli", "lab"):
            for _, cls in inspect.getmembers(importlib.import_module(module.name), inspect.isclass):
                if hasattr(cls, "restarts") and hasattr(cls, "destructive"):
                    yield cls.__name__


def test_plan_step_class_names_exposed_in_json_reports_are_unchanged_since_release():
    assert set(RELEASED_STEPS.read_text().split()) - set(find_step_names()) == set()
