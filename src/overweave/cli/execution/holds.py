"""Gets a run's holds into its report, however it ends."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

from rich.console import Group

from overweave.core.errors import OverweaveError

from .output_files import PENDING_REPORTS
from .runner import TaskRun

if TYPE_CHECKING:
    from overweave.projects.addresses.holds import EndedHold


def list_ended_holds(run: TaskRun) -> dict[str, list[EndedHold]]:
    """Return the holds that a run has had so far, by project."""
    # Imported late: `up` does that while the hosts answer.
    from overweave.projects.addresses.holds import get_ledgers

    return {name: ledger.ended for name, ledger in get_ledgers(run.session.cancel).items() if ledger.ended}


@contextlib.contextmanager
def report_holds_on_failure(run: TaskRun) -> Iterator[None]:
    """If the block fails, say for how long it has held callers, and leave that for the JSON report."""
    try:
        yield
    except OverweaveError:
        from overweave.cli.report.holds import ended_holds_to_json, render_ended_holds

        if holds := list_ended_holds(run):
            run.print(Group(*render_ended_holds(holds)))
        if pending := PENDING_REPORTS.get():
            pending.values["holds"] = ended_holds_to_json(holds)
        raise
