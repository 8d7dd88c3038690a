"""The task that stands for a runbook which can't be loaded."""

from __future__ import annotations

import fabric

from overweave.cli.execution.executor import ClusterTask
from overweave.core.errors import UsageError


class BrokenRunbook(ClusterTask):
    """A placeholder for a runbook that can't be loaded. It raises the reason when it is called."""

    def __init__(self, name: str, why: UsageError) -> None:
        def call(c: fabric.Connection) -> None:
            """Raise the error that kept the runbook from loading."""
            raise why

        call.__doc__ = f"CAN'T BE LOADED: {why.message}"
        super().__init__(call, name=name, read_only=True)
        self.why = why
