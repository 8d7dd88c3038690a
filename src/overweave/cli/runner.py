"""What tasks that change hosts have in common: connect, lock, show the plan, ask, and report."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from rich.console import RenderableType

from overweave.cli.report import data, text
from overweave.overlay.session import Session
from overweave.remote.steps import Plan

from . import output_files
from .executor import FleetContext
from .options import OptionGroup
from .session import Progress, confirm, open_session, show


@dataclass(frozen=True)
class Run:
    """A task's session, with its options ``--dry-run``, ``--yes`` and ``--json``."""

    session: Session
    progress: Progress
    dry_run: bool
    yes: bool
    json: str | None
    task: str = ""

    @property
    def files(self) -> output_files.Reports:
        return output_files.Reports({"json": self.json} if self.json else {})

    def text_of(self, plan: Plan) -> RenderableType:
        return text.plan(plan, self.session.fleet.names)

    def show(self, report: RenderableType, values: Mapping[str, Any]) -> None:
        """The result of the task: for people, and for ``--json``."""
        show(report, values, self.json)

    def show_plan(self, plan: Plan) -> None:
        self.show(self.text_of(plan), data.plan(plan))

    def ask(self, shown: RenderableType, question: str = "") -> bool:
        """Print what is about to happen, and `confirm` it if there is a question."""
        text.console(stderr=self.files.on_stdout).print(shown)
        return bool(question) and confirm(question, yes=self.yes)

    def approves(self, plan: Plan, question: str, shown: RenderableType, values: Mapping[str, Any]) -> bool:
        """Whether to apply a plan. In a dry run, and if it is empty, the plan is the result of the task."""
        if self.dry_run or not plan:
            self.show(shown, values)
            return False
        self.ask(shown, question)
        return True


@contextlib.contextmanager
def start(
    c: FleetContext,
    task: str,
    hosts: OptionGroup,
    dry_run: bool,
    yes: bool = False,
    json: str | None = None,
    progress: Progress | None = None,
    **more: Any,
) -> Iterator[Run]:
    """Connect to the hosts and lock them. ``more`` is for `open_session`."""
    progress = progress or Progress()
    with open_session(c, **hosts, progress=progress, task=task, only_looks=dry_run, **more) as session:
        yield Run(session, progress, dry_run, yes, json, task)
