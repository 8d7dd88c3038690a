"""Fabric's program with Overweave's command line."""

from __future__ import annotations

from fabric.main import Fab

from .shell.command_line import CommandLine


class OverweaveProgram(CommandLine, Fab):  # type: ignore[misc]
    """Runs tasks, as `overweave` and as `fab`."""

    def no_tasks_given(self) -> None:
        # Fabric runs what follows -- on every host.
        if not self._remainder_only:
            super().no_tasks_given()
