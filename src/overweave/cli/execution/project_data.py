"""Runs the three forms of `data`, and reports them."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report.project_data import render_data, render_kept
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import UsageError
from overweave.core.protocols import Activity
from overweave.operations.data import GiveUpDisk, PruneData, Pruning
from overweave.operations.model import Proposal
from overweave.projects.data.listing import DataRow, list_data

from .executor import FleetContext
from .operations import perform_operation
from .options import Options
from .projects import Selection
from .runner import TaskRun, start_run
from .running_projects import find_projects


def show_data(run: TaskRun, selection: Selection, services: Sequence[str]) -> None:
    rows = _measure_data(run, selection, services)
    run.show(render_data(rows), _rows_to_json(rows))


def prune_data(
    run: TaskRun, selection: Selection, services: Sequence[str], discarded: Collection[str]
) -> None:
    operation = PruneData(_measure_data(run, selection, services), discarded)
    outcome = perform_operation(
        run, operation, _render_pruning, lambda proposal: _rows_to_json(proposal.details.rows, removed=[])
    )
    if outcome:
        pruning = outcome.proposal.details
        done = Text(f"removed {pruning.format_amount()}")
        run.show(
            done if outcome.applied.plan else _render_pruning(outcome.proposal),
            _rows_to_json(pruning.rows, removed=[row._asdict() for row in pruning.removed]),
        )


def forget_disk(c: FleetContext, options: Options, address: str) -> None:
    # Imported late: the list of data does not wait for the modules of `up`.
    from overweave.projects.change.answers import find_host_name

    word, separator, rest = address.partition(":/")
    if not (word and separator and rest.strip("/")):
        raise UsageError(f"--forget-disk {address} names no mount point", hint="write it as db1:/mnt/data")
    point = f"/{rest.strip('/')}"
    with start_run(c, options, skip_unreachable=True) as run:
        operation = GiveUpDisk(find_host_name("--forget-disk", word, run.session.fleet), point)
        render = partial(_render_forgetting, operation)
        if outcome := perform_operation(run, operation, render, lambda proposal: _rows_to_json(())):
            done = Text(f"data may now go into the bare folder {point} of {operation.host}")
            run.show(done if outcome.applied.plan else render(outcome.proposal), _rows_to_json(()))


def _measure_data(run: TaskRun, selection: Selection, services: Sequence[str]) -> list[DataRow]:
    projects = find_projects(run, selection, services)
    run.progress("", Activity("measuring the data"))
    return [
        row
        for name, states in projects.items()
        for row in list_data(run.session, name, states)
        if not services or {*services}.intersection(row.services)
    ]


def _rows_to_json(rows: Sequence[DataRow], **more: object) -> Mapping[str, Any]:
    return build_json_report("data", data=[row._asdict() for row in rows], **more)


def _render_pruning(proposal: Proposal[Pruning]) -> RenderableType:
    removed = proposal.details.removed
    shown = render_data(removed) if removed else Text("nothing to remove")
    return Group(shown, *render_kept(proposal.details.rows))


def _render_forgetting(operation: GiveUpDisk, proposal: Proposal[None]) -> RenderableType:
    unknown = f"no project has recorded a disk at {operation.point} of {operation.host}"
    return Text("\n".join(map(str, proposal.plan.steps)) or unknown)
