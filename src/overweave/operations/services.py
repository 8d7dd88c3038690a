"""Changes to the state of running services: `stop`, `start` and `restart`, and what `down` and `data` share
with them."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from overweave.agent.project.health.engine import is_engine_prompt
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.fleet.step_context import build_host_context
from overweave.projects.daily.control import StartContainers, plan_start, plan_stop
from overweave.projects.hosts.held import hide_held_containers
from overweave.projects.steps.services import choose_wait
from overweave.projects.survey.facts import States
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.apply.run import apply
from overweave.remote.steps import Plan, Stage, make_plan

from .model import NO_AFTERCARE, Aftercare, Applied, Confirm, Details, OnePlan, Proposal

SurveyProjects = Callable[[], Mapping[str, States]]
"""Asks the hosts for the projects that the user means."""


class ProjectsPlan(OnePlan[Details]):
    """An operation that plans from the projects' records alone."""

    def apply(self, session: Session, proposal: Proposal[Details], confirm: Confirm) -> Applied[None]:
        if proposal.plan:
            _leave_out_hanging_hosts(session)
            apply(proposal.plan, build_host_context(session))
        return Applied(proposal.plan, None)


def _leave_out_hanging_hosts(session: Session) -> None:
    """Make sure that no step waits for an engine that lists its containers, and hangs otherwise. Only the
    fleet's facts tell such an engine from a slow one, and they take longer than most plans."""
    remote = RemoteProject("")
    answers = session.each(session.hosts, lambda host: remote.call(session, host, is_engine_prompt))
    if answers.errors or not all(answers.values.values()):
        # Imported late: it brings all backends.
        from overweave.checks.gather import gather_facts

        session.read_only(partial(gather_facts, session))


@frozen
class ControlServices(ProjectsPlan[None]):
    """Change the state of the named ``services``, or of all. Only the interruption of all is asked about."""

    survey: SurveyProjects
    services: tuple[str, ...] = ()

    @property
    @abstractmethod
    def participle(self) -> str:
        """What the services are afterwards, such as "stopped"."""

    @abstractmethod
    def plan_project(self, session: Session, name: str, states: States, named: list[str]) -> Iterable[Stage]:
        """Plan the change for the ``named`` services of one project, or for all of them."""

    def choose_aftercare(self, plan: Plan) -> Aftercare:
        return NO_AFTERCARE

    def propose(self, session: Session) -> Proposal[None]:
        projects = self.survey()
        stages: list[Stage] = []
        for name, states in projects.items():
            known = _collect_services(states)
            if (named := [service for service in self.services if service in known]) or not self.services:
                stages += self.plan_project(session, name, states, named)
        plan = make_plan(*stages)
        interrupts_all = not self.services and any(step.restarts for step in plan.steps)
        statement = f"All services of {', '.join(projects)} are {self.participle}." if interrupts_all else ""
        return Proposal(plan, None, statement, is_requested=True, aftercare=self.choose_aftercare(plan))


def _collect_services(states: States) -> set[str]:
    """Return the services of a project that are placed, or have a container."""
    placed = {service for state in states.values() for service in state.record["placement"]["services"]}
    return placed | {container.service for state in states.values() for container in state.containers}


@frozen
class StopProjectServices(ControlServices):
    """Stop services. Their containers stay."""

    @property
    def participle(self) -> str:
        return "stopped"

    def plan_project(self, session: Session, name: str, states: States, named: list[str]) -> Iterable[Stage]:
        return plan_stop(session, name, states, named)


@frozen
class StartProjectServices(ControlServices):
    """Start stopped containers, with ``restarts`` also running ones, and await them and their sites as the
    user's ``timeout`` says."""

    restarts: bool = False
    timeout: float | None = None

    @property
    def participle(self) -> str:
        return "restarted" if self.restarts else "started"

    def plan_project(self, session: Session, name: str, states: States, named: list[str]) -> Iterable[Stage]:
        states = hide_held_containers(name, states, named)
        return plan_start(session, name, states, named, choose_wait(self.timeout), restarts=self.restarts)

    def apply(self, session: Session, proposal: Proposal[None], confirm: Confirm) -> Applied[None]:
        # Imported late: `stop` and `down` hold nobody.
        from overweave.projects.change.held_releases import limit_holds

        with limit_holds(session, {project for project, _ in proposal.aftercare.started}):
            return super().apply(session, proposal, confirm)

    def choose_aftercare(self, plan: Plan) -> Aftercare:
        """Visit the sites. The steps publish the addresses themselves."""
        steps = (step for step in plan.steps if isinstance(step, StartContainers))
        started = {(step.project.name, service) for step in steps for service in step.services}
        return Aftercare(translates=False, started=started, timeout=self.timeout)
