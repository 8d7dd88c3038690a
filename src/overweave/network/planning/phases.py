"""Plans that read as a list of phases. Pure.

    PHASES = (pull_images, write_files, wait_for_leader, create_network)

    plan = make_plan_of(PHASES, facts)

A phase is a pure function from what is known to one stage or several. Its name, and the first line of its
docstring, say what happens to the hosts. Where it has nothing to do, its stage has no steps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

from overweave.remote.steps import Plan, Stage, make_plan

T = TypeVar("T")
Phase = Callable[[T], Stage | Iterable[Stage]]


def make_plan_of(phases: Sequence[Phase[T]], known: T) -> Plan:
    """Build a plan by calling each planning function in ``phases`` with the input ``known``, and joining the
    non-empty stages in order."""

    planned = (phase(known) for phase in phases)
    return make_plan(
        *(
            stage
            for phase_result in planned
            for stage in ((phase_result,) if isinstance(phase_result, Stage) else phase_result)
        )
    )
