"""Finds modules of this package by other names than their paths.

The import paths of 0.1.0 work in users' runbooks, with a warning that names the new path. Runbooks that
follow docs/playbooks.md import only from `overweave.cli.runbook`, and don't need this. And
`python -m overweave` runs the command line, which is in `cli/`.
"""

from __future__ import annotations

import importlib
import sys
import warnings
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location, spec_from_loader
from pathlib import Path
from types import CodeType, ModuleType
from typing import TYPE_CHECKING

from .former_names import MOVED, RENAMED, TOOK_FLEET

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    # Python needs no base class, and `importlib.abc` brings a dozen modules into every command.
    Loader = object

PACKAGE = __name__.partition(".")[0]
COMMAND_LINE = Path(__file__).parents[1] / "cli" / "__main__.py"


class FormerPaths(Loader):
    """An import finder and loader that provides moved modules under their former paths."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the import spec for a moved module's former path or for ``overweave.__main__``, and None for
        any other name."""
        package, _, former = name.partition(".")
        if package != PACKAGE:
            return None
        if former == "__main__":
            return spec_from_file_location(name, COMMAND_LINE)
        return spec_from_loader(name, self, is_package=not MOVED[former]) if former in MOVED else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Return None, which tells the import system to create the module object in its default way."""

    def get_code(self, name: str) -> CodeType:
        """Return what `python -m` runs for a former path: the module at its new path."""
        new_paths = MOVED[name.removeprefix(f"{PACKAGE}.")]
        return compile(
            f"import runpy; runpy.run_module('{PACKAGE}.{new_paths[0]}', run_name='__main__')", name, "exec"
        )

    def exec_module(self, module: ModuleType) -> None:
        """Fill a module at a former path with the public names of its successors, and issue a deprecation
        warning."""
        former = module.__name__.removeprefix(f"{PACKAGE}.")
        new_paths = [f"{PACKAGE}.{new_path}" for new_path in MOVED[former]]
        if new_paths:
            warnings.warn(
                f"{module.__name__} is now {', '.join(new_paths)}", DeprecationWarning, stacklevel=2
            )
        for new_path in new_paths:
            names = vars(importlib.import_module(new_path))
            vars(module).update({name: value for name, value in names.items() if not name.startswith("_")})
        vars(module).update({old: getattr(module, new) for old, new in RENAMED.get(former, {}).items()})
        for name in TOOK_FLEET.get(former, ()):
            setattr(module, name, _accept_fleet_argument(getattr(module, name)))


def _accept_fleet_argument(function: Callable[[object], object]) -> Callable[..., object]:
    """Wrap ``function(facts)`` so that the older call form ``function(fleet, facts)`` still works.

    Both forms were released. The fleet is ignored, because the facts now contain it.
    """

    def call_with_facts(fleet: object = None, facts: object = None) -> object:
        """Pass only the facts to the wrapped function, whether they came as the first argument or the
        second."""
        return function(fleet if facts is None else facts)

    return call_with_facts


def find_moved_name(package: str, name: str) -> object:
    """Return a class or constant that a package exported from a module that has left it. Raises
    `AttributeError`."""
    prefix = package.removeprefix(f"{PACKAGE}.") + "."
    # Python also asks for the names of submodules, and those must not import a backend.
    formers = [former for former in MOVED if former.startswith(prefix)] if name[:1].isupper() else []
    for path in (f"{PACKAGE}.{path}" for former in formers for path in MOVED[former]):
        if hasattr(module := importlib.import_module(path), name):
            warnings.warn(f"{package}.{name} is now {path}.{name}", DeprecationWarning, stacklevel=2)
            return getattr(module, name)
    raise AttributeError(f"module {package!r} has no attribute {name!r}")


def install() -> None:
    """Register the import hook that serves moved modules under their former paths. It comes after all other
    finders, so that it never hides an existing module."""
    if not any(isinstance(finder, FormerPaths) for finder in sys.meta_path):
        sys.meta_path.append(FormerPaths())
