"""Ends a task with its proof: the report, the summary and the exit code."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from overweave.checks.proof.matrix import Matrix
from overweave.core.not_asked import UnreachableHosts, format_not_asked

from . import output_files
from .options import exit_unless
from .progress import Progress
from .runner import TaskRun

if TYPE_CHECKING:
    from overweave.remote.steps import Plan


def conclude_change(run: TaskRun, plan: Plan, matrix: Matrix, **extra_json: Any) -> None:
    """Report an applied plan with the connectivity test that followed it. Raises `Exit` if the test
    failed."""
    from overweave.cli.report import data

    values: dict[str, Any] = {"changed": bool(plan), "plan": data.plan(plan)["stages"]}
    conclude(matrix, run.files, run.progress, **(values | run.sites_data | extra_json))


def conclude(
    matrix: Matrix,
    files: output_files.Reports,
    progress: Progress,
    missing: UnreachableHosts | None = None,
    **extra_json: Any,
) -> None:
    """Print a connectivity test's results, and write the report ``files``. Raises `Exit` if the test
    failed.

    ``missing`` are the unreachable hosts that the test skipped. ``extra_json`` is added to the JSON
    report.
    """
    from overweave.cli.report import data

    if matrix.alone and not missing and not matrix.failed:
        files.show_no_proof(matrix.summary, data.proof_to_json(matrix) | extra_json)
    else:
        files.show(matrix, missing, **extra_json)
    end_with(matrix, progress, format_not_asked(missing.names) if missing else "")


def end_with(matrix: Matrix, progress: Progress, left_out: str = "") -> None:
    """Print a connectivity test's one-line summary, and raise `Exit` if it failed. ``left_out`` is a phrase
    that names the untested hosts."""
    if left_out and matrix.green:
        others = f"{len(matrix.hosts)} other hosts reach each other"
        progress("", ", ".join(filter(None, (f"incomplete: {left_out}; the {others}", matrix.without))))
    else:
        progress("", "; ".join(filter(None, (matrix.summary, left_out))))
    exit_unless(not matrix.failed)
