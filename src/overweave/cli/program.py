"""The program `overweave`: Fabric's with our tasks, without a fabfile. `fab` does the same with one.

Fabric takes a quarter of a second to import, so help, the list of tasks and completion do without it.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from invoke.config import Config
from invoke.parser.argument import Argument
from invoke.program import Program

from overweave import __version__
from overweave.core.errors import OverweaveError

from .shell import catalogue
from .shell.collection import LIST_FLAGS, collect
from .shell.command_line import CommandLine
from .shell.habits import HELP_FLAGS


class _StoredOptions(Program):
    """Has Fabric's global options from the catalogue."""

    def core_args(self) -> list[Argument]:
        return [*super().core_args(), *catalogue.read_fabric_options()]


class _ListingProgram(CommandLine, _StoredOptions):
    """Answers the command lines that run no task."""


class _ListingConfig(Config):
    prefix = "fabric"


def _runs_no_task(words: Sequence[str]) -> bool:
    """Return whether a command line can only be one for help, for the list of tasks or for completion."""
    if not words or words[0] == "--complete":
        return True
    is_asking = words[0] in ("help", *HELP_FLAGS, *LIST_FLAGS) or words[-1] in HELP_FLAGS
    return is_asking and len(words) <= 2 and (words[0][:1] != "-" or words[0] in (*HELP_FLAGS, *LIST_FLAGS))


def adopt(program: Any) -> None:
    """Turn the running `fab` program into an `OverweaveProgram` by changing its class, which adds
    Overweave's tasks to the fabfile's.

    Fabric creates its program before it loads a fabfile, and offers no other hook.
    """
    from .execution.executor import FleetExecutor
    from .fabric_program import OverweaveProgram

    program.__class__ = OverweaveProgram
    program.executor_class = FleetExecutor
    program.adds_tasks = True


def main() -> None:
    as_module = Path(sys.argv[0]).name == "__main__.py"
    try:
        namespace = collect(Path.cwd(), sys.argv[1:])
    except OverweaveError as e:
        sys.exit(f"overweave: {e}")
    settings: dict[str, Any] = {
        "name": "overweave",
        "binary": f"{Path(sys.executable).name} -m overweave" if as_module else "overweave",
        "binary_names": ["overweave"],
        "version": __version__,
        "namespace": namespace,
    }
    if _runs_no_task(sys.argv[1:]):
        _ListingProgram(**settings, config_class=_ListingConfig).run()
        return
    import fabric

    from .execution.executor import FleetExecutor
    from .fabric_program import OverweaveProgram

    OverweaveProgram(**settings, executor_class=FleetExecutor, config_class=fabric.Config).run()
