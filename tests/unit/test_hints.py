"""Every error ends with the next thing to do: its own, that of its kind, or that of whoever catches it."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from overweave.core import errors
from overweave.core.errors import (
    CommandFailed,
    EngineError,
    GossipError,
    InventoryError,
    OverweaveError,
    StoreError,
)

SOURCE = Path(__file__).parents[2] / "src/overweave"
KINDS = {
    name: kind
    for name, kind in vars(errors).items()
    if isinstance(kind, type) and issubclass(kind, OverweaveError)
}
COMPOSED = {"FleetError", "Interrupted"}
"""Its parts have theirs, and nobody is told what to do behind Ctrl-C."""
CAUGHT = {
    # cli/store.py and backup/on_hosts.py say which file, and what to name instead.
    "backends/cluster_store/backup/format.py": 2,
    "remote/facts/store/snapshot.py": 2,
    # A host that can't take part is a value: its message alone is told in the report.
    "remote/facts/between/measure.py": 1,
    "overlay/proof/agents.py": 1,
}
"""How many of a module never reach anybody as they are."""


def without(text):
    """Names and lines of errors that are made without a hint."""
    for node in ast.walk(ast.parse(text)):
        if not isinstance(node, ast.Call) or any(word.arg in ("hint", None) for word in node.keywords):
            continue
        name = getattr(node.func, "id", getattr(node.func, "attr", ""))
        if name in KINDS.keys() - COMPOSED and not KINDS[name].usual_hint:
            yield name, node.lineno


def test_no_error_leaves_anybody_without_a_next_step():
    found = {str(path.relative_to(SOURCE)): list(without(path.read_text())) for path in SOURCE.rglob("*.py")}
    assert {name: errors for name, errors in found.items() if len(errors) != CAUGHT.get(name, 0)} == {}


def test_an_error_without_a_hint_is_seen():
    assert list(without("raise Refused('no')\nraise Refused('no', hint='x')")) == [("Refused", 1)]
    assert list(without("raise errors.UsageError('no')")) == [("UsageError", 1)]
    assert list(without("raise StoreError('no')")) == []


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (
            CommandFailed("a", 1, ""),
            "`a` ended with exit code 1 and no output\n"
            "  -> fix the cause, then run the same command again: it continues from there",
        ),
        (
            StoreError("no answer"),
            "no answer\n"
            "  -> `fab status` shows the state of the store, and `fab deploy-overlay` starts what is down",
        ),
        (
            GossipError("it breaks off"),
            "it breaks off\n"
            "  -> see `journalctl -u docker` on the host; `fab doctor` checks the gossip of all engines",
        ),
        (
            EngineError("listing: no", host="h"),
            "h: listing: no\n  -> see `journalctl -u docker` on the host",
        ),
        (InventoryError("hosts", "is odd"), "hosts: is odd\n  -> see `fab inventory-example`"),
        (InventoryError("hosts", "is odd", hint="x"), "hosts: is odd\n  -> x"),
    ],
)
def test_a_kind_has_a_next_step_of_its_own_where_nobody_knows_a_better_one(error, said):
    assert str(error) == said
