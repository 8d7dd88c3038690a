"""Puts a wait for their fellows before the members that a plan stops, whichever layer has made it."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.fleet.session import Session
from overweave.remote.steps import PassGate, Plan, Stage, Step

from .questions import stops_containers


class MemberGuard:
    """Adds the waits to the plans of one run. A wait that `endangers` a cluster takes --risk-quorum.

    A stop keeps the waits that it got in the whole plan, also when it is applied as a part of that. So what
    the user has confirmed is what runs.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._waits: dict[tuple[str, str, str], Sequence[Stage]] = {}

    def add_waits(self, plan: Plan) -> Plan:
        """Return a plan with its waits. Each follows the last gate before its stop, when nothing is half
        done."""
        if not any(placement["members"] for placement in self._session.found.placements.values()):
            return plan
        self._plan_new_waits(plan)
        stages: list[Stage] = []
        after_gate = 0
        for stage in plan.stages:
            waits = [wait for step in stage.steps for wait in self._waits.get(_identify_step(step), ())]
            stages[after_gate:after_gate] = waits
            stages.append(stage)
            if any(isinstance(step, PassGate) for step in stage.steps):
                after_gate = len(stages)
        return Plan(tuple(stages))

    def _plan_new_waits(self, plan: Plan) -> None:
        # Imported late: a fleet without clusters does not wait for it.
        from overweave.projects.daily.downtime import survey_answering_projects
        from overweave.projects.daily.outages import plan_outage_waits
        from overweave.projects.steps.base import ProjectStep

        # The projects' own steps come in turns, with their waits.
        stops = [step for step in plan.steps if stops_containers(step) and not isinstance(step, ProjectStep)]
        if all(_identify_step(step) in self._waits for step in stops):
            return
        planned = plan_outage_waits(self._session, survey_answering_projects(self._session), plan)
        self._waits |= {_identify_step(step): () for step in stops}
        self._waits |= {_identify_step(step): waits for step, waits in planned}


def _identify_step(step: Step) -> tuple[str, str, str]:
    return step.host, str(step), step.why
