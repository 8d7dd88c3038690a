"""Takes projects off the hosts: `down`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from overweave.agent.project.services.requests import measure_volumes
from overweave.core.errors import Refused, UsageError
from overweave.core.frozen import frozen
from overweave.core.protocols import Activity
from overweave.deploy.declared.run import apply_networks
from overweave.deploy.declared.selection import NetworkSelection
from overweave.fleet.session import Session
from overweave.projects.daily.control import plan_waits_before_stop
from overweave.projects.daily.down import list_absent_hosts, plan_down
from overweave.projects.daily.leaving import Leaving, plan_leaving, survey_leaving
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Plan, Stage, make_plan

from .down_options import Removal
from .model import NO_AFTERCARE, Applied, Confirm, Proposal
from .services import ProjectsPlan, SurveyProjects


@frozen
class PlannedDown:
    """What is ``removed``, as in "the containers of shop", and with --files what each project leaves.
    ``volumes`` has the bytes of those that go, by host and name; None if the files lie elsewhere."""

    removed: str
    leavings: Sequence[Leaving]
    volumes: Mapping[str, Mapping[str, int | None]]


@frozen
class TakeDown(ProjectsPlan[PlannedDown]):
    """Remove the containers of the projects with these ``names``, and what else the ``removal`` says."""

    survey: SurveyProjects
    names: tuple[str, ...]
    removal: Removal

    def propose(self, session: Session) -> Proposal[PlannedDown]:
        projects = self.survey()
        self._check_removal(session)
        leavings = []
        if self.removal.files:
            session.progress("", Activity("measuring the data"))
            leavings = [survey_leaving(session, *found, self.removal.data_to) for found in projects.items()]
        plan = _plan_removal(session, projects, leavings, self.removal)
        for name, states in projects.items():
            if not session.not_asked and (absent := list_absent_hosts(states)):
                session.progress("", f"warning: {name} also runs on {', '.join(absent)}, and stays there")
        removed = self._describe_removed(leavings)
        statement = f"{removed[0].upper()}{removed[1:]} are removed."
        if self.removal.files:
            statement += (
                " That ends their releases and deletes their old copies for good; the data in use stays."
            )
        volumes = _measure_volumes(session, projects) if self.removal.volumes else {}
        return Proposal(
            plan,
            PlannedDown(removed, leavings, volumes),
            statement,
            is_requested=True,
            aftercare=NO_AFTERCARE,
        )

    def apply(self, session: Session, proposal: Proposal[PlannedDown], confirm: Confirm) -> Applied[None]:
        applied = super().apply(session, proposal, confirm)
        if not self.removal.networks:
            return applied
        # A network's removal can only be planned once its containers have gone.
        networks = apply_networks(
            session,
            replaces=False,
            before=lambda reconciliation: confirm(reconciliation.plan, proposal.statement),
            selection=NetworkSelection(listed=False, removed=self.names),
        )
        return replace(applied, plan=make_plan(*applied.plan.stages, *networks.first.plan.stages))

    def _check_removal(self, session: Session) -> None:
        if session.not_asked and self.removal.extras:
            raise Refused(
                f"--{self.removal.extras[0]} needs all hosts",
                hint="leave it out for now. If a host is gone for good, name only the others with -H",
            )
        if self.removal.data_to and self.names[1:]:
            raise UsageError(
                "--data-to is for one project", hint=f"choose one of {', '.join(self.names)} with --project"
            )

    def _describe_removed(self, leavings: Sequence[Leaving]) -> str:
        has_containers = not leavings or any(
            state.containers for leaving in leavings for state in leaving.own_states.values()
        )
        *first, last = ["containers"] * has_containers + self.removal.extras
        return f"the {' and '.join(filter(None, (', '.join(first), last)))} of {', '.join(self.names)}"


def _measure_volumes(session: Session, projects: Mapping[str, States]) -> dict[str, dict[str, int | None]]:
    def measure_host(host: str) -> dict[str, int | None]:
        answers = (RemoteProject(name).call(session, host, measure_volumes) for name in projects)
        return {name: size for own in answers for name, size in sorted(own.items())}

    session.progress("", Activity("measuring the volumes"))
    hosts = dict.fromkeys(host for states in projects.values() for host in states)
    return {host: own for host, own in session.each(hosts, measure_host).all().items() if own}


def _plan_removal(
    session: Session, projects: Mapping[str, States], leavings: Sequence[Leaving], removal: Removal
) -> Plan:
    own = {**projects, **{leaving.name: leaving.own_states for leaving in leavings}}
    by_hand = {leaving.name for leaving in leavings if leaving.is_run_by_hand}
    stages: list[Stage] = []
    for name, states in own.items():
        if not (placement := find_placement(states))["is_down"]:
            stages += plan_waits_before_stop(session, name, states, placement["services"])
        stages += plan_down(
            name,
            states,
            volumes=removal.volumes,
            with_one_offs=name not in by_hand,
            has_all_hosts=not session.not_asked,
        )
    return make_plan(*stages, *(stage for leaving in leavings for stage in plan_leaving(leaving)))
