"""Asks at the terminal what a service's data on several hosts means."""

from __future__ import annotations

import sys
from dataclasses import replace

from overweave.core.errors import FleetError, OverweaveError
from overweave.projects.change.model import Change
from overweave.projects.hosts.doubling import UnexplainedCopies

from .session import prompt_line

QUESTION = (
    "{message}. Is {service} a [c]luster, which replicates its data by itself? Or are [s]eparate copies "
    "meant, as for a cache? The hosts remember the answer. [c/s/Neither]"
)


def explain_copies(change: Change, error: OverweaveError, *, may_ask: bool) -> Change:
    """Return a change with the user's answers to its refusal. Raises that ``error`` if it has other causes,
    too, or if an answer is missing."""
    failures = error.failures if isinstance(error, FleetError) else [error]
    refusals = [failure for failure in failures if isinstance(failure, UnexplainedCopies)]
    if not (may_ask and sys.stdin.isatty() and len(refusals) == len(failures)):
        raise error
    said = change.instructions
    for refusal in refusals:
        match prompt_line(QUESTION.format(message=refusal.message, service=refusal.service)):
            case "c" | "cluster":
                said = said._replace(members=[*said.members, refusal.service])
            case "s" | "separate":
                said = said._replace(no_members=[*said.no_members, refusal.service])
            case _:
                raise error
    return replace(change, instructions=said)
