"""What a runbook does to a drained host: patch it, reboot it, and wait for its services."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.projects.daily import downtime
from overweave.remote.steps import Plan, Stage, Step, make_plan
from overweave.remote.steps.maintenance import RebootHost, RunPatchCommand

from .model import NO_AFTERCARE, Applied, Confirm, Details, OnePlan, Proposal
from .services import ProjectsPlan, SurveyProjects

Recovery = Sequence[Stage]
"""The waits for all that was healthy before a reboot."""


class _MaintainHost(OnePlan[Details]):
    """Work on a host that is about to go down. Translations and visits have to wait until the runbook
    brings its services back."""

    def apply(self, session: Session, proposal: Proposal[Details], confirm: Confirm) -> Applied[None]:
        return replace(super().apply(session, proposal, confirm), remaining=())


def _plan_maintenance(preparation: Iterable[Stage], step: Step) -> Plan:
    return make_plan(*preparation, Stage("maintenance", (step,)))


@frozen
class PatchHost(_MaintainHost[None]):
    """Run a shell command as root on a host. That may restart its engine, and so its members."""

    host: str
    command: str
    survey: SurveyProjects = dict

    def propose(self, session: Session) -> Proposal[None]:
        waits = downtime.plan_fellow_waits(session, self.survey(), self.host)
        plan = _plan_maintenance(waits, RunPatchCommand(self.host, "it is to be patched", self.command))
        return Proposal(plan, None, f"This runs `{self.command}` as root on {self.host}.")


@frozen
class Reboot(_MaintainHost[Recovery]):
    """Stop a drained host's members, and have it reboot in a few seconds, when the run has let go of it."""

    host: str
    survey: SurveyProjects = dict

    def propose(self, session: Session) -> Proposal[Recovery]:
        projects = self.survey()
        preparation = (
            *downtime.plan_fellow_waits(session, projects, self.host),
            *downtime.plan_clean_stops(projects, self.host),
        )
        return Proposal(
            _plan_maintenance(preparation, RebootHost(self.host, "it is being maintained")),
            [*downtime.plan_recovery(session, projects, self.host)],
            f"This reboots {self.host}, and restarts the containers that are still there.",
            aftercare=NO_AFTERCARE,
        )


@frozen
class RecoverServices(ProjectsPlan[None]):
    """Start the members that a `Reboot` has stopped, and wait for its ``recovery``. Without one, as in a
    runbook that was resumed, wait for them and for all that is starting."""

    survey: SurveyProjects
    recovery: Recovery = ()

    def propose(self, session: Session) -> Proposal[None]:
        projects = self.survey()
        plan = make_plan(
            *downtime.plan_starts_after_reboot(session, projects),
            *(self.recovery or downtime.plan_recovery(session, projects)),
            *downtime.plan_end_of_reboot(projects),
        )
        return Proposal(plan, None, aftercare=NO_AFTERCARE)
