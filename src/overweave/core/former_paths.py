"""Finds modules of this package by other names than their paths.

The import paths of 0.1.0 work in users' runbooks, with a warning that names the new path. Runbooks that
follow docs/playbooks.md import only from `overweave.cli.runbook`, and don't need this. And
`python -m overweave` runs the command line, which is in `cli/`.
"""

from __future__ import annotations

import importlib
import sys
import warnings
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location, spec_from_loader
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    # Python needs no base class, and `importlib.abc` brings a dozen modules into every command.
    Loader = object

PACKAGE = __name__.partition(".")[0]
COMMAND_LINE = Path(__file__).parents[1] / "cli" / "__main__.py"
MOVED: dict[str, tuple[str, ...]] = {
    "apply": (),
    "apply.run": ("remote.apply.run",),
    "cli.book": ("cli.runbook", "cli.engines"),
    "cli.looking": ("cli.status",),
    "cli.reports": ("cli.output_files",),
    "cli.run": ("cli.session",),
    "cli.secrets": ("cli.store_secrets", "cli.swarm"),
    "cli.tasks": ("cli.options", "cli.overlay", "cli.destroy"),
    "errors": ("core.errors",),
    "facts": (),
    "facts.engine": ("remote.facts.engine",),
    "model": ("core.model",),
    "pipeline": (
        "overlay.deploy",
        "overlay.changes",
        "overlay.validate",
        "overlay.rolling_restart",
        "hosts.destroy",
    ),
    "preflight": (),
    "preflight.finding": ("core.findings",),
    "prove": (),
    "prove.rules": ("overlay.proof.rules",),
    "report": (),
    "report.data": ("cli.report.data",),
    "report.matrix_text": ("cli.report.matrix",),
    "report.store_text": ("cli.report.store_text",),
    "report.text": ("cli.report.text",),
    "session": ("overlay.session", "overlay.gather"),
    "state": ("overlay.status",),
    "steps": ("remote.steps",),
    "store_changes": ("backends.cluster_store.servers.run", "backends.cluster_store.servers.former"),
    "swarm_recovery": ("backends.swarm.lost_quorum",),
    "waiting": ("core.waiting",),
}
"""The former modules, and the modules that have their names now; none for a former package."""
RENAMED = {
    "pipeline": {"world": "step_context"},
    "session": {"look": "gather_facts"},
    "store_changes": {"look_at": "gather_servers"},
}
"""Former names in these modules, and what they are called now."""


class FormerPaths(Loader):
    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        former = name.removeprefix(f"{PACKAGE}.")
        if former == "__main__":
            return spec_from_file_location(name, COMMAND_LINE)
        return spec_from_loader(name, self, is_package=not MOVED[former]) if former in MOVED else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Python makes an ordinary module."""

    def exec_module(self, module: ModuleType) -> None:
        former = module.__name__.removeprefix(f"{PACKAGE}.")
        places = [f"{PACKAGE}.{place}" for place in MOVED[former]]
        if places:
            warnings.warn(f"{module.__name__} is now {', '.join(places)}", DeprecationWarning, stacklevel=2)
        for place in places:
            names = vars(importlib.import_module(place))
            vars(module).update({name: value for name, value in names.items() if not name.startswith("_")})
        vars(module).update({old: getattr(module, new) for old, new in RENAMED.get(former, {}).items()})


def install() -> None:
    """Comes after all other finders, so that it never hides an existing module."""
    if not any(isinstance(finder, FormerPaths) for finder in sys.meta_path):
        sys.meta_path.append(FormerPaths())
