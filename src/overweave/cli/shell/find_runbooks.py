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

from invoke.collection import Collection
from invoke.parser.context import ParserContext
from invoke.tasks import Task

from overweave.core.errors import UsageError
from overweave.core.printable import to_safe_line

TASK_PACKAGES = ("overweave", "fabric", "invoke")
"""Packages whose decorators make a task of a function."""
MAX_MODULE_BYTES = 1 << 20
"""The size limit for a runbook's source. Nobody writes a larger module."""
OVERWEAVE_IMPORT_PATTERN = re.compile(rb"^[ \t]*(?:from|import)[ \t]+overweave\b", re.MULTILINE)


def load_runbook_folder(folder: Path) -> Collection:
    """Import the runbook scripts in a folder, and return their tasks."""
    return load_runbooks(list_candidate_files(folder))


def list_candidate_files(folder: Path) -> list[Path]:
    """Return the folder's Python files that may be runbooks: those whose name begins with a lower-case
    letter."""
    return sorted(folder.glob("[a-z]*.py"))


def load_runbooks(paths: Iterable[Path]) -> Collection:
    """Import the runbook scripts among these files, and return their tasks as the Invoke collection
    ``runbook``.

    A script that fails to load gets placeholder tasks, which raise the reason when called.
    """
    collection = Collection("runbook")
    broken: dict[str, UsageError] = {}
    for path in paths:
        source = read_source(path)
        names = parse_runbook_names(source, path.stem)
        if not names:
            continue
        try:
            for task in _import_runbook_tasks(path):
                collection.add_task(task)
        except (Exception, SystemExit) as e:
            load_error = UsageError(
                f"{path}: {type(e).__name__}: {to_safe_line(e)}", hint="fix the module or move it away"
            )
            broken |= dict.fromkeys(names, load_error)
    for name in broken.keys() - set(collection.task_names):
        # Imported late: it needs Fabric.
        from .broken_runbook import BrokenRunbook

        collection.add_task(BrokenRunbook(name, broken[name]))
    return collection


def parse_runbook_names(source: bytes, stem: str) -> list[str]:
    """Return the names of the tasks that a module's source defines, without running it; none if it is not an
    Overweave runbook.

    A runbook that can't be parsed counts as one task, named after the file's ``stem``.
    """
    if b"overweave" not in source:
        return []
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return (
            [stem.replace("_", "-")]
            if OVERWEAVE_IMPORT_PATTERN.search(source) and b"cluster_task" in source
            else []
        )
    imported = dict(_find_task_package_imports(tree))
    if "overweave" not in imported.values():
        return []
    return [
        _get_task_name(node, decorator)
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef)
        for decorator in node.decorator_list
        if _get_decorator_root_name(decorator) in imported
    ]


def read_source(path: Path) -> bytes:
    """Return the content of a file. Empty for a pipe, which might never end, and for a file that is too large
    or can't be read."""
    try:
        return path.read_bytes() if path.is_file() and path.stat().st_size <= MAX_MODULE_BYTES else b""
    except OSError:
        return b""


def _import_runbook_tasks(path: Path) -> list[Task[Any]]:
    spec = importlib.util.spec_from_file_location(f"overweave_runbook_{path.stem}", path)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    tasks = Collection.from_module(module)
    # A module may import other tasks to call them. These are not its own.
    defined_tasks = [
        tasks[name] for name in tasks.task_names if tasks[name].body.__module__ == module.__name__
    ]
    for task in defined_tasks:
        # A task whose options Invoke can't build would break every command. Building them uses the help up.
        task_copy = copy.copy(task)
        task_copy.help = dict(task.help)
        ParserContext(name=task.name, args=task_copy.get_arguments())
    return defined_tasks


def _find_task_package_imports(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """Yield (name, package) for each name that a module imports from overweave, fabric or invoke."""
    for node in ast.walk(tree):
        if (
            isinstance(node, ast.ImportFrom)
            and (package := (node.module or "").partition(".")[0]) in TASK_PACKAGES
        ):
            yield from ((alias.asname or alias.name, package) for alias in node.names)
        elif isinstance(node, ast.Import):
            for alias in node.names:
                if (package := alias.name.partition(".")[0]) in TASK_PACKAGES:
                    yield alias.asname or package, package


def _get_decorator_root_name(decorator: ast.expr) -> str:
    """Return the leftmost name of a decorator, such as ``fabric`` for ``@fabric.task()``, or "" if it has
    none."""
    while isinstance(decorator, ast.Call | ast.Attribute):
        decorator = decorator.func if isinstance(decorator, ast.Call) else decorator.value
    return decorator.id if isinstance(decorator, ast.Name) else ""


def _get_task_name(function: ast.FunctionDef, decorator: ast.expr) -> str:
    keywords = decorator.keywords if isinstance(decorator, ast.Call) else []
    names = [k.value.value for k in keywords if k.arg == "name" and isinstance(k.value, ast.Constant)]
    return str(names[0]) if names else function.name.replace("_", "-")
