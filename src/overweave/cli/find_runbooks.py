"""Finds runbooks, which need no registration: every module of a playbooks/ folder that is one.

The folder may belong to another tool: Ansible uses the same name. So we first read the source of a module,
and run it only if it is a runbook of Overweave.
"""

from __future__ import annotations

import ast
import copy
import importlib.util
import re
import warnings
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import fabric
from invoke.collection import Collection
from invoke.parser.context import ParserContext
from invoke.tasks import Task

from overweave.core.errors import UsageError
from overweave.core.printable import one_line

from .executor import ClusterTask

TOOLS = ("overweave", "fabric", "invoke")
"""Packages whose decorators make a task of a function."""
LARGEST = 1 << 20
"""The most bytes of a module. Nobody writes a larger one."""
IMPORTS_US = re.compile(rb"^[ \t]*(?:from|import)[ \t]+overweave\b", re.MULTILINE)


def find(folder: Path) -> Collection:
    return load(modules(folder))


def modules(folder: Path) -> list[Path]:
    """The files that may be runbooks."""
    return sorted(folder.glob("[a-z]*.py"))


def load(paths: Iterable[Path]) -> Collection:
    """A collection ``runbook`` with the tasks of all runbooks among these files. A runbook that can't be
    loaded is in it, too, and says why when it is called."""
    collection = Collection("runbook")
    broken: dict[str, UsageError] = {}
    for path in paths:
        source = source_of(path)
        names = runbooks(source, path.stem)
        if not names:
            continue
        try:
            for task in _load(path):
                collection.add_task(task)
        except (Exception, SystemExit) as e:
            why = UsageError(
                f"{path}: {type(e).__name__}: {one_line(e)}", hint="fix the module or move it away"
            )
            broken |= dict.fromkeys(names, why)
    for name in broken.keys() - set(collection.task_names):
        collection.add_task(Broken(name, broken[name]))
    return collection


def runbooks(source: bytes, stem: str) -> list[str]:
    """The names of the tasks that a module makes with Overweave; none if it is not a runbook. If its source
    can't be parsed, the task has the name ``stem``, which is that of the file."""
    if b"overweave" not in source:
        return []
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return [stem.replace("_", "-")] if IMPORTS_US.search(source) and b"cluster_task" in source else []
    imported = dict(_imported(tree))
    if "overweave" not in imported.values():
        return []
    return [
        _task_name(node, decorator)
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef)
        for decorator in node.decorator_list
        if _root(decorator) in imported
    ]


class Broken(ClusterTask):
    """A placeholder for a runbook that can't be loaded. It raises the reason when it is called."""

    def __init__(self, name: str, why: UsageError) -> None:
        def call(c: fabric.Connection) -> None:
            raise why

        call.__doc__ = f"CAN'T BE LOADED: {why.message}"
        super().__init__(call, name=name, read_only=True)
        self.why = why


def source_of(path: Path) -> bytes:
    """The content of a file. Empty for a pipe, which might never end, and for a file that can't be read."""
    try:
        return path.read_bytes() if path.is_file() and path.stat().st_size <= LARGEST else b""
    except OSError:
        return b""


def _load(path: Path) -> list[Task[Any]]:
    spec = importlib.util.spec_from_file_location(f"overweave_runbook_{path.stem}", path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    tasks = Collection.from_module(module)
    # A module may import other tasks to call them. These are not its own.
    own = [tasks[name] for name in tasks.task_names if tasks[name].body.__module__ == module.__name__]
    for task in own:
        # A task whose options Invoke can't build would break every command. Building them uses the help up.
        tried = copy.copy(task)
        tried.help = dict(task.help)
        ParserContext(name=task.name, args=tried.get_arguments())
    return own


def _imported(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """The names that a module imports from packages that make tasks, each with its package."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and (whose := (node.module or "").partition(".")[0]) in TOOLS:
            yield from ((alias.asname or alias.name, whose) for alias in node.names)
        elif isinstance(node, ast.Import):
            for alias in node.names:
                if (whose := alias.name.partition(".")[0]) in TOOLS:
                    yield alias.asname or whose, whose


def _root(decorator: ast.expr) -> str:
    while isinstance(decorator, ast.Call | ast.Attribute):
        decorator = decorator.func if isinstance(decorator, ast.Call) else decorator.value
    return decorator.id if isinstance(decorator, ast.Name) else ""


def _task_name(function: ast.FunctionDef, decorator: ast.expr) -> str:
    keywords = decorator.keywords if isinstance(decorator, ast.Call) else []
    names = [k.value.value for k in keywords if k.arg == "name" and isinstance(k.value, ast.Constant)]
    return str(names[0]) if names else function.name.replace("_", "-")
