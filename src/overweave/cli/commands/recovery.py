"""The report of the runbooks that recover a lost quorum."""

from __future__ import annotations

from invoke.exceptions import Exit

from overweave.checks.proof.matrix import Matrix
from overweave.cli.execution.options import EXIT_NOT_PROVEN
from overweave.cli.execution.runner import TaskRun
from overweave.cli.report import data, text
from overweave.remote.steps import Plan


def report_recovery(run: TaskRun, subject: str, applied: Plan, proof: Matrix) -> None:
    """Show the proof after the recovery of the "store" or the "swarm". Raises `Exit` if it has failed."""
    values = data.proof_to_json(proof) | {"changed": bool(applied), "plan": data.plan(applied)["stages"]}
    run.show(text.render_proof(proof), values)
    if proof.failed:
        raise Exit(f"overweave: the {subject} is back, and the overlay is not green", code=EXIT_NOT_PROVEN)
    summary = f"the overlay is {proof.summary}" if proof.green else proof.summary
    run.progress("", f"the {subject} is back, and {summary}")
