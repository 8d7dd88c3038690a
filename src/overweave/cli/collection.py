"""All tasks in one collection, for `fab` with a fabfile and for `overweave` anywhere."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from importlib import import_module
from itertools import takewhile
from pathlib import Path

from invoke.collection import Collection

from . import catalogue, find_runbooks
from .habits import HELP

LAB, RUNBOOK = "lab", "runbook"
LAB_HELP = "Tasks of the lab: real hosts on this machine, to try, test and break things."
LIST = ("--list", "-l")

OURS = Path(__file__).parent / "playbooks"
"""In a checkout the same folder as its playbooks/."""


def collect(folder: Path, words: Sequence[str] | None = None) -> Collection:
    """The tasks for fleets, those of the lab under ``lab.``, and runbooks: our own, and those in
    ``folder``/playbooks, which replace ours of the same name.

    With ``words``, a command line, only the modules of the tasks that it runs are imported. The other tasks
    come from the catalogue.
    """
    listed = catalogue.read()
    named = set(words or ())
    run = _may_run(words or ())

    def add(to: Collection, part: str, load: Callable[[], Collection]) -> None:
        entries = {".".join(filter(None, (to.name, entry["name"]))): entry for entry in listed.get(part, ())}
        if words is not None and entries and run.isdisjoint(entries):
            tasks = [catalogue.Listed(entry, load, names=name in named) for name, entry in entries.items()]
        else:
            tasks = list(load().tasks.values())
        for task in tasks:
            to.add_task(task)

    root, lab, runbooks = Collection(), Collection(LAB), Collection(RUNBOOK)
    lab.__doc__ = LAB_HELP
    for module in filter(str.isidentifier, listed):
        add(lab if module == LAB else root, module, partial(_tasks_of, module))
    root.add_collection(lab)
    # A user's runbook may import anything, so other tasks don't load it.
    is_other_task = not run.isdisjoint(root.task_names) and run.isdisjoint(LIST)
    if not is_other_task or any(word.startswith(f"{RUNBOOK}.") for word in run):
        for path in find_runbooks.modules(OURS):
            add(runbooks, catalogue.key_of(path), partial(find_runbooks.load, [path]))
        if (theirs := folder / "playbooks").resolve() != OURS.resolve():
            add(runbooks, "", partial(find_runbooks.find, theirs))
        root.add_collection(runbooks)
    return root


def merge(ours: Collection, into: Collection) -> None:
    """Add our tasks to those of a user, who keeps each name that both have."""
    for name, task in ours.tasks.items():
        if into.transform(name) not in into.tasks and into.transform(name) not in into.collections:
            into.add_task(task, name)
    for name, group in ours.collections.items():
        if name in into.collections:
            merge(group, into.collections[name])
        elif name not in into.tasks:
            into.add_collection(group)


def catalogue_text() -> str:
    """What the catalogue should have. It finds the tasks in all modules of this package."""
    paths = sorted(Path(__file__).parent.glob("*.py"))
    modules = {path.stem: _tasks_of(path.stem) for path in paths if b"\n@cluster_task" in path.read_bytes()}
    runbooks = {catalogue.key_of(path): find_runbooks.load([path]) for path in find_runbooks.modules(OURS)}
    return catalogue.text(modules | runbooks)


def _may_run(words: Sequence[str]) -> set[str]:
    """The words that may be tasks to run. Completion has its line after ``--``."""
    own = list(takewhile(lambda word: word != "--", words))
    return set() if own[:1] == ["help"] or not set(HELP).isdisjoint(own) else set(own)


def _tasks_of(module: str) -> Collection:
    return Collection.from_module(import_module(f".{module}", __package__))


if __name__ == "__main__":
    catalogue.FILE.write_text(catalogue_text())
