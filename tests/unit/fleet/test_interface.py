"""The backends' interface has only what they differ in, and only what shared code has to ask.

A member's callers are found by its name, so one that is called like another attribute may slip through.
"""

import ast
from dataclasses import fields, is_dataclass
from functools import cache

import pytest
from tests.unit.test_layers import MODULES, parse_module

from overweave.backends.cluster_store.backend import BACKEND as CLUSTER_STORE
from overweave.backends.routed.backend import BACKEND as ROUTED
from overweave.backends.swarm.backend import BACKEND as SWARM
from overweave.fleet.interface.backend import Backend
from overweave.fleet.interface.checks import Checks
from overweave.fleet.interface.data_path import DataPath
from overweave.fleet.interface.removal import Removal
from overweave.fleet.interface.traits import Traits, Words

BACKEND_BY_FOLDER = {"cluster_store": CLUSTER_STORE, "routed": ROUTED, "swarm": SWARM}
PARTS = {
    Backend: lambda backend: type(backend),
    Checks: lambda backend: type(backend.checks),
    Removal: lambda backend: type(backend.removal),
    DataPath: lambda backend: type(backend.data_path),
    Traits: lambda backend: backend.traits,
    Words: lambda backend: backend.traits.words,
}
"""Each class of the interface, and what holds a backend's own version of its members."""


@cache
def list_read_attributes(module):
    return {node.attr for node in ast.walk(parse_module(module)) if isinstance(node, ast.Attribute)}


def list_members(part):
    names = [field.name for field in fields(part)] if is_dataclass(part) else [*vars(part)]
    return {name for name in (*names, *vars(part).get("__annotations__", ())) if not name.startswith("_")}


def explain_needless_member(part, name):
    """Return why a member does not belong in the interface, or "" if it does."""
    own = {folder: getattr(PARTS[part](backend), name) for folder, backend in BACKEND_BY_FOLDER.items()}
    default = getattr(part, name, None)
    differing = [folder for folder, value in own.items() if value != default]
    callers = [m for m in MODULES if not m.startswith("agent/") and name in list_read_attributes(m)]
    if not differing:
        return "no backend differs in it"
    if all(caller.startswith("backends/") for caller in callers):
        return "nothing outside the backends calls it"
    if not differing[1:] and all(c.startswith(("cli/", "operations/", "backends/")) for c in callers):
        return f"only {differing[0]} has it, and its callers may import that"
    return ""


@pytest.mark.parametrize("part", PARTS, ids=lambda part: part.__name__)
def test_interface_has_no_needless_member(part):
    assert list_members(part)
    assert {name: why for name in list_members(part) if (why := explain_needless_member(part, name))} == {}
