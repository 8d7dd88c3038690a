"""Reads tests/ci.toml: which tests `scripts/test` and CI run, and which of them share a lab."""

import os
import tomllib
from pathlib import Path
from typing import NamedTuple

SMOKE, CI = "smoke", "ci"
_FILE = tomllib.loads((Path(__file__).parents[1] / "ci.toml").read_text())
SMOKE_ENGINES, SMOKE_PROFILES = _FILE["smoke_engines"], frozenset(_FILE["smoke_profiles"])
WITHOUT_LAB = [f"tests/{entry}" for entry in _FILE["ci_without_lab"]]


class ListedLab(NamedTuple):
    name: str
    tier: str
    entries: list[str]


LABS = [
    ListedLab(name, tier, [f"tests/{entry}" for entry in entries])
    for tier in (SMOKE, CI)
    for name, entries in _FILE[tier].items()
]
_POSITIONS = {
    entry: (number, index) for number, lab in enumerate(LABS) for index, entry in enumerate(lab.entries)
}
_booted = set()


def list_names(nodeid):
    """Return the entries that would name a test: its case, its function and its file."""
    return nodeid, nodeid.partition("[")[0], nodeid.partition("::")[0]


def find_position(nodeid):
    """Return the number of a test's lab in `LABS`, and that of its entry there; None if it is not listed."""
    return next((_POSITIONS[name] for name in list_names(nodeid) if name in _POSITIONS), None)


def find_lab(nodeid):
    position = find_position(nodeid)
    return LABS[position[0]] if position else None


def is_left_to_ci(nodeid):
    """Return whether a test that needs no lab is left out of `scripts/test`."""
    return any(name in WITHOUT_LAB for name in list_names(nodeid))


def count_boot():
    """Fail the running test if its list has booted a lab already: the budget counts one for each."""
    if lab := find_lab(os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]):
        assert lab.name not in _booted, f"tests/ci.toml: {lab.name!r} boots a second lab; split that list"
        _booted.add(lab.name)
