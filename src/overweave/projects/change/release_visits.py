"""Adds the visits to a plan that fail a release while it is still unfinished, so that it is undone."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field, replace
from functools import partial

from overweave.agent.project.containers.port_settings import PortMove
from overweave.agent.project.visits.starting import FINISHED, LISTENED, NEW, Starts, survey_starts
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.check.visits_around import VisitsAround
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.releases.steps import EndRelease
from overweave.projects.steps.base import ProjectStep
from overweave.projects.steps.services import RevisitServices, ServiceStep, StartServices, choose_wait
from overweave.projects.survey.facts import survey_fleet
from overweave.projects.visits.breakage import ReleaseVisits, Servers, StandbyJudge
from overweave.remote.steps import Plan, Stage, Step
from overweave.remote.steps.context import StepContext

from .held_releases import require_held_services
from .visits import count_replicas, list_dependants, list_neighbours, list_servers, prepare_site_check


@frozen
class RequireSites(ProjectStep):
    """While it waits for a site, its ``watches`` notice a new container that crashes."""

    visits: ReleaseVisits = field(repr=False, compare=False)
    watches: Sequence[RevisitServices] = field(repr=False)

    def __str__(self) -> str:
        return f"visit the sites before the release of {self.project.name} counts"

    def run(self, context: StepContext) -> None:
        def watch_containers() -> None:
            for step in self.watches:
                step.run(context)

        require_held_services(self.visits, watch_containers)
        if not (found := self.visits.find_breakage(watch_containers)):
            return
        check = self.visits.check
        check.projects = survey_fleet(check.session)[0]
        (finding,) = check.explain_troubles([found.trouble], found.seconds)
        details = "".join(f"\n    {line}" for line in finding.log)
        message = found.headline + (details and f":{details}")
        raise OverweaveError(message, host=found.trouble.host, hint=found.hint)


def add_release_visits(
    session: Session, visits: VisitsAround, plan: Plan, projects: Sequence[ProjectPlan]
) -> Plan:
    """Return a plan that visits the sites around the first switch of a release, and before its end."""
    answered = {visit.project for own in visits.before.values() for visit in own if visit.is_answered}
    # A held service is visited itself, whether or not a site is in front of it.
    held = {step.project.name for step in plan.steps if isinstance(step, ServiceStep) and step.holds.services}
    guarded = [p for p in projects if (answered & list_neighbours(p) or p.name in held) and _can_fail(p)]
    if not guarded:
        return plan
    visits.has_sampled = bool(count_replicas(guarded))
    planner = _VisitPlanner(session, visits, {project.name: project for project in projects}, guarded)
    return Plan(tuple(planner.plan_stages(plan.stages)))


def _can_fail(project: ProjectPlan) -> bool:
    """Return whether a broken site is a reason to undo a plan. One that scales a running service to nothing
    means to take it away."""
    services, states = project.bundle.services, project.states.values()
    idle = {name for name in project.started if not services[name].replicas}
    actions = {services[name].update.failure_action for name in {*project.started} - idle}
    return (
        any(state.containers for state in states)
        and not any(state.runs(name) for state in states for name in idle)
        and "pause" not in actions
        and bool(actions - {"continue"})
    )


@frozen
class _VisitPlanner:
    """Adds the visits for the ``guarded`` ones of a change's ``projects``."""

    session: Session
    visits: VisitsAround
    projects: Mapping[str, ProjectPlan]
    guarded: Sequence[ProjectPlan]

    def plan_stages(self, stages: Sequence[Stage]) -> Iterator[Stage]:
        """Yield the stages with their visits. A release ends only after those of its neighbours that start
        servers later, since a site may need both."""
        waiting: list[tuple[ProjectPlan, Stage]] = []
        for index, stage in enumerate(stages):
            later = [step for other in stages[index + 1 :] for step in other.steps]
            ending = {step.project.name for step in stage.steps if isinstance(step, EndRelease)}
            if project := next((project for project in self.guarded if project.name in ending), None):
                waiting.append((project, stage))
            else:
                rest = (*stage.steps, *later)
                yield replace(stage, steps=tuple(self._add_standby(step, rest) for step in stage.steps))
            if ending and waiting and not any(self._list_pending(p, later) for p, _ in waiting):
                yield self._plan_last_visits([project for project, _ in waiting], stages[:index])
                yield from (end for _, end in waiting)
                waiting = []

    def _list_pending(self, project: ProjectPlan, steps: Sequence[Step]) -> set[tuple[str, str]]:
        """Return each project and server on a project's networks that some steps start."""
        networks = {*project.bundle.summary.network_names.values()}
        servers = {
            name: list_servers(other)
            for name, other in self.projects.items()
            if other is project or networks.intersection(other.bundle.summary.network_names.values())
        }
        return {
            (step.project.name, name)
            for step in steps
            if isinstance(step, StartServices)
            for name in servers.get(step.project.name, set()).intersection(step.services)
        }

    def _add_standby(self, step: Step, rest: Sequence[Step]) -> Step:
        """Return a step with visits for its first containers, if it has such, and the ``rest`` of the plan
        starts no other server. A new version of that might cure a site."""
        if not (isinstance(step, StartServices) and step.rollouts):
            return step
        project = self.projects[step.project.name]
        servers = list_servers(project)
        pilots = {
            order["service"]
            for order in step.rollouts
            if order["has_pilots"] and order["starts_first"] and order["monitor"] is not None
            if order["service"] in servers and not order["expectation"][1]
        }
        if not (pilots and any(project is other for other in self.guarded)):
            return step
        pending = self._list_pending(project, [other for other in rest if other is not step])
        rolling = (order["service"] for order in step.rollouts if order["replicas"] > 1)
        pending |= {(project.name, name) for name in servers.intersection(rolling)}
        if pending and not any(pending == {(project.name, name)} for name in pilots):
            return step
        return replace(
            step,
            rollouts=[order | {"is_visited": order["service"] in pilots} for order in step.rollouts],
            standby=StandbyJudge(self._prepare_visits([project]), step.rollouts[0]["drain"]),
        )

    def _plan_last_visits(self, projects: Sequence[ProjectPlan], earlier: Sequence[Stage]) -> Stage:
        watches = {
            s.project.name: s for stage in earlier for s in stage.steps if isinstance(s, RevisitServices)
        }
        step = RequireSites(
            next(host for _, host in projects[0].reasons),
            "a release that breaks a site is undone",
            projects[0].bundle.remote,
            self._prepare_visits(projects),
            [watches[project.name] for project in projects if project.name in watches],
        )
        return Stage("visits", (step,))

    def _prepare_visits(self, projects: Sequence[ProjectPlan]) -> ReleaseVisits:
        check = prepare_site_check(self.session, self.visits, projects)
        check.order, check.seconds = (
            check.order | {"replicas": count_replicas(projects)},
            choose_wait(self.visits.timeout),
        )
        neighbours = {name for project in projects for name in list_dependants(project, self.visits.before)}
        return ReleaseVisits(
            check, neighbours, partial(_survey_servers, self.session, [*self.projects.values()])
        )


def _survey_servers(session: Session, projects: Sequence[ProjectPlan]) -> Servers:
    """Ask the hosts how far the servers of a change are. Those of one that does not say may be starting."""
    habits = {p.name: {name: _find_habit(p, name) for name in list_servers(p)} for p in projects}
    ports = {p.name: {n: at for s in p.states.values() for n, at in s.listening.items()} for p in projects}

    def ask_host(host: str) -> dict[str, Starts]:
        own = (p for p in projects if any(host in p.hosts[name] for name in habits[p.name]))
        return {
            p.name: p.bundle.remote.call(session, host, survey_starts, habits[p.name], ports[p.name])
            for p in own
        }

    outcome = session.each(session.fleet.names, ask_host)
    answers = [pair for found in outcome.values.values() for pair in found.items()]
    return Servers(
        bool(outcome.errors) or any(starts["is_starting"] for _, starts in answers),
        [(project, PortMove(*row)) for project, starts in answers for row in starts["moves"]],
        _has_failing_neighbour(session, projects),
    )


def _has_failing_neighbour(session: Session, projects: Sequence[ProjectPlan]) -> bool:
    """Return whether a container of another project, on the networks of a change, has stopped since that
    began. That explains the failure of a neighbour's site as well as the change does."""
    own = {project.name for project in projects}
    surveys = ((host, state.addresses) for project in projects for host, state in project.states.items())
    before = group_by_key(
        (host, endpoint["container"])
        for host, survey in surveys
        for network in survey["networks"].values()
        for endpoint in network["endpoints"]
        if endpoint["project"] and endpoint["project"] not in own and endpoint["state"] == "running"
    )
    if not before:
        return False
    projects_now = survey_fleet(session)[0].values()
    running = {
        c.id for states in projects_now for state in states.values() for c in state.containers if c.is_running
    }
    return any(key not in running for host in before.keys() & session.fleet.names for key in before[host])


def _find_habit(project: ProjectPlan, name: str) -> str:
    states = project.states.values()
    if any(name in state.listening for state in states):
        return LISTENED
    return FINISHED if any(c.has_finished for state in states for c in state.list_containers(name)) else NEW
