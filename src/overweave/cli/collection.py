"""All tasks in one collection, for `fab` in a checkout and for `overweave` anywhere."""

from __future__ import annotations

from collections.abc import Collection as Several
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from invoke.collection import Collection

from . import find_runbooks

TASKS = {
    "overlay": ("deploy-overlay", "preflight", "validate-overlay", "plan-overlay"),
    "destroy": ("destroy-overlay",),
    "status": ("status", "audit", "consul-ui"),
    "hosts": ("add-host", "remove-host", "replace-host"),
    "replace_address": ("replace-address",),
    "doctor": ("doctor", "repair"),
    "store": ("store-status", "store-backup", "store-backups", "store-restore", "store-rebuild"),
    "store_servers": (
        "store-add-server",
        "store-remove-server",
        "store-replace-server",
        "store-upgrade",
        "store-recover-quorum",
    ),
    "store_secrets": ("rotate-gossip-key", "rotate-certificates", "store-token"),
    "swarm": ("rotate-join-tokens", "swarm-unlock-key", "unlock-swarm", "rotate-unlock-key"),
    "tunnel": ("leave-tunnel", "rotate-tunnel-keys"),
    "migrate": ("migrate",),
    "networks": ("apply-networks", "networks"),
    "backends": ("backends",),
    "services": ("prove-services",),
    "trace": ("trace",),
    "bench": ("bench-overlay",),
    "inventory": ("init", "show-inventory", "inventory-schema"),
}
"""The modules with tasks that have no prefix, and these tasks."""
LAB, RUNBOOK = "lab", "runbook"
NEEDS_ALL = ("--list", "-l", "--complete")

OURS = Path(__file__).parent / "playbooks"
"""In a checkout the same folder as its playbooks/."""


def collect(folder: Path, words: Several[str] = ()) -> Collection:
    """The tasks for fleets, those of the lab under ``lab.``, and runbooks: our own, and those in
    ``folder``/playbooks, which replace ours of the same name.

    If ``words``, a command line, names some of them, only their modules are imported: all of them together
    take longer than most tasks.
    """
    parts = [*_named_parts(words)] or [*TASKS, LAB, RUNBOOK]
    root = Collection()
    for module in TASKS:
        if module in parts:
            for task in _tasks_of(module).tasks.values():
                root.add_task(task)
    if LAB in parts:
        root.add_collection(_tasks_of(LAB), name=LAB)
    if RUNBOOK in parts:
        root.add_collection(_runbooks(folder))
    return root


def _named_parts(words: Several[str]) -> Iterator[str]:
    if any(word.startswith(NEEDS_ALL) for word in words):
        return
    yield from (module for module, tasks in TASKS.items() if not set(tasks).isdisjoint(words))
    yield from (part for part in (LAB, RUNBOOK) if any(word.startswith(f"{part}.") for word in words))


def _tasks_of(module: str) -> Collection:
    return Collection.from_module(import_module(f".{module}", __package__))


def _runbooks(folder: Path) -> Collection:
    runbooks = Collection(RUNBOOK)
    theirs = folder / "playbooks"
    for place in (OURS, theirs) if theirs.resolve() != OURS.resolve() else (OURS,):
        for task in find_runbooks.find(place).tasks.values():
            runbooks.add_task(task)
    return runbooks
