"""Plans `stop`, `start` and `restart`, which leave the containers as they are."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from shlex import quote

from overweave.agent.model.members import find_set
from overweave.agent.project.services.control import await_containers, start_containers
from overweave.core.command import change, query_file
from overweave.core.errors import CommandFailed, Refused, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.addresses.decisions import AddressScope
from overweave.projects.addresses.holding import COMING, Holding, HoldOrder, split_into_batches
from overweave.projects.addresses.publish import publish_addresses
from overweave.projects.planning.holds import choose_hold
from overweave.projects.planning.intent import DRAIN_SECONDS
from overweave.projects.releases.history import find_history
from overweave.projects.releases.moves import list_present_hosts
from overweave.projects.releases.running import describe_mismatch, is_job
from overweave.projects.steps.base import ProjectStep
from overweave.projects.steps.members import AwaitMembers, Member
from overweave.projects.steps.services import ServiceStep, StopServices, choose_wait
from overweave.projects.survey.facts import HostState, States, find_placement
from overweave.projects.survey.member_health import revise_health
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.installed.boot_unit import RESTART_FILE, SCRIPT
from overweave.remote.steps import Stage
from overweave.remote.steps.context import StepContext

from .data_guard import require_valid_data
from .members import SetHealth, examine_set, plan_stop_wait, survey_readiness
from .order import list_stop_waves, list_waves

WHY = "you have said so"


@frozen
class StartContainers(ServiceStep):
    """Start or restart services. Without ``seconds``, a later step waits for them. One that
    ``is_awaited_later`` ends as soon as others can use them."""

    is_restart: bool
    seconds: float | None
    is_awaited_later: bool = False
    starts_containers = True
    is_announced = True

    def __str__(self) -> str:
        return f"{'restart' if self.is_restart else 'start'} {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        # Docker gives another address to a container that is not pinned.
        publish_addresses(context, self.project, AddressScope())
        with self._hold_callers(context) as begin_holds:
            begin_holds(self.services)
            self._call(
                context,
                start_containers,
                [*self.services],
                self.is_restart,
                self.seconds,
                self.is_awaited_later,
            )
        if self.holds.services:
            holding = Holding(context, self.project)
            holding.await_holds(COMING, choose_wait(self.seconds))
            holding.end_all()
        publish_addresses(context, self.project, AddressScope())


@frozen
class AwaitContainers(ProjectStep):
    """Wait until the containers that an earlier stage has started have run long enough to count."""

    services: Sequence[str]
    seconds: float
    is_announced = True

    def __str__(self) -> str:
        return f"wait for {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        self._call(context, await_containers, [*self.services], self.seconds)


@frozen
class KeepDown(ServiceStep):
    """Tell overweave-restart.service of a stop, which Docker ignores if the container does not run."""

    ids: Sequence[str]

    def __str__(self) -> str:
        return f"keep {', '.join(self.services)} down"

    def run(self, context: StepContext) -> None:
        context.do(self.host, change("sh", SCRIPT, "keep-down", *self.ids))


def _list_in_order(states: States, named: Collection[str]) -> list[str]:
    """Return the named services of a project, or all, in the order of their start."""
    return [name for wave in list_waves(states) for name in wave if name in named or not named]


def _list_retried(session: Session, host: str, state: HostState) -> list[str]:
    """Return the IDs of the containers that overweave-restart.service may start on a host."""
    if all(container.state == "running" for container in state.containers):
        return []
    (answer,) = session.hosts[host].ask(query_file('sh "$2" list', RESTART_FILE, SCRIPT))
    if not answer.ok:
        raise CommandFailed(f"sh {SCRIPT} list", answer.status, answer.output, host=host)
    return answer.stdout.split()


def plan_waits_before_stop(
    session: Session, project: str, states: States, stopped: Collection[str]
) -> Iterator[Stage]:
    """Yield the waits for the sets that lose some members. Whoever names all services of a set, and all its
    hosts, wants no quorum."""
    for services in find_placement(states)["members"]:
        members = examine_set(states, services).members
        named = [(name, host) for name, host in members if name in stopped and host in session.wanted.names]
        if 0 < len(named) < len(members):
            found = examine_set(revise_health(session, project, states, [services]), services)
            for wait in plan_stop_wait(session, project, found, named):
                yield Stage(wait.stopping[0][0], (wait,))


def plan_stop(session: Session, project: str, states: States, named: Collection[str]) -> Iterator[Stage]:
    """Yield the stages that stop services, each before those that it needs."""
    yield from plan_waits_before_stop(session, project, states, _list_in_order(states, named))
    retried = session.each(states, lambda host: _list_retried(session, host, states[host])).all()
    remote = RemoteProject(project)
    for wave in list_stop_waves(states, named):
        steps: list[ServiceStep] = []
        for host, state in states.items():
            stopped = []
            for name in wave:
                containers = state.list_containers(name)
                if ids := [c.id for c in containers if c.id in retried[host]]:
                    steps.append(KeepDown(host, "it would be started again", remote, [name], (), ids))
                # A try may be under way.
                if ids or any(c.state not in ("exited", "created") for c in containers):
                    stopped.append(name)
            if stopped:
                steps.append(StopServices(host, WHY, remote, stopped, state.list_running(stopped)))
        yield _make_stage(steps)


def _make_stage(steps: Sequence[ServiceStep]) -> Stage:
    """Return a stage whose title names the services of its steps."""
    return Stage(", ".join(sorted({name for step in steps for name in step.services})), tuple(steps))


def plan_start(
    session: Session, project: str, states: States, named: Collection[str], seconds: float, *, restarts: bool
) -> list[Stage]:
    """Return the stages that start services where they are placed. A restart goes host by host, and includes
    the services that restart with the named ones. The members of a set take turns.

    Raises `Refused` for a named service without a container of the running release, and for any whose data
    is not in order.
    """
    _require_asked_hosts(session, states, named)
    starts: dict[str, list[str]] = {}
    refusals = []
    for name, hosts in _choose_hosts(project, states, named, restarts=restarts).items():
        for host in hosts:
            if not (mismatch := describe_mismatch(states, host, name)):
                starts.setdefault(name, []).append(host)
            elif name in named:
                hint = _advise_on_mismatch(project, states, name)
                refusals.append(Refused(f"the container of {name} {mismatch}", host=host, hint=hint))
            else:
                session.progress(host, f"warning: {name} is not started: its container {mismatch}")
    raise_refusals(refusals)
    require_valid_data(session, project, states, starts)
    stages = list(_plan_stages(session, project, states, starts, seconds, restarts=restarts))
    takes_turns = restarts or find_placement(states)["members"]
    return stages if takes_turns or not stages else _defer_waits(stages, RemoteProject(project), seconds)


def _defer_waits(stages: Sequence[Stage], project: RemoteProject, seconds: float) -> list[Stage]:
    """Return stages of starts in which the containers of all settle during the last."""
    *earlier, last = stages
    starts = [[step for step in stage.steps if isinstance(step, StartContainers)] for stage in earlier]
    by_host = group_by_key((step.host, name) for steps in starts for step in steps for name in step.services)
    waits = (
        AwaitContainers(host, "a crash must show", project, own, seconds) for host, own in by_host.items()
    )
    return [
        *(_make_stage([replace(step, is_awaited_later=True) for step in steps]) for steps in starts),
        replace(last, steps=(*last.steps, *waits)),
    ]


def _require_asked_hosts(session: Session, states: States, named: Collection[str]) -> None:
    """Raise the error of a host that was not asked, if a named service has no other."""
    errors = session.not_asked.errors if session.not_asked else {}
    for name in named:
        if (hosts := find_placement(states)["services"].get(name)) and {*hosts} <= errors.keys():
            raise errors[hosts[0]]


def _choose_hosts(
    project: str, states: States, named: Collection[str], *, restarts: bool
) -> dict[str, list[str]]:
    """Return the hosts on which each service has something to start, in the order of the services."""
    placed, chosen = find_placement(states)["services"], {}
    followers = list_followers(states, named) if restarts else ()
    for name in _list_in_order(states, named and {*named, *followers}):
        present = list_present_hosts(states, name) or states
        hosts = [host for host, state in states.items() if state.list_containers(name) and host in present]
        if not hosts and name in named:
            raise Refused(
                f"service {name} has no container where it is placed",
                hint=f"`overweave up -p {project} {quote(name)}` creates it",
            )
        if not placed or name in (*placed, *named):
            chosen[name] = [
                host
                for host in hosts
                if restarts
                or not all(container.is_running for container in states[host].list_containers(name))
            ]
    return chosen


def _advise_on_mismatch(project: str, states: States, service: str) -> str:
    history, words = find_history(states), f"-p {project} {quote(service)}"
    if service not in history["running"]:
        return f"if your files have it, `overweave up {words}` deploys it"
    deploy = f"`overweave up {words}` deploys it from your files"
    if service in history["unfinished"]:
        return f"{deploy}; `overweave rollback -p {project}` takes back the unfinished update"
    if is_job(states, service):
        return f"`overweave run {words}` runs it as the running release has it; {deploy}"
    return deploy


def _plan_stages(
    session: Session,
    project: str,
    states: States,
    starts: Mapping[str, Sequence[str]],
    seconds: float,
    *,
    restarts: bool,
) -> Iterator[Stage]:
    """Yield the stages of each wave. A set has its turn with the first of its services."""
    planner, sets = _StartPlanner(project, states, seconds, restarts), find_placement(states)["members"]
    for wave in list_waves(states):
        due = [name for name in wave if name in starts]
        yield from planner.plan_services({name: starts[name] for name in due if not find_set(sets, name)})
        for name in due:
            fellows = find_set(sets, name)
            services = [other for other in starts if other in fellows]
            if services[:1] == [name]:
                chosen = [(service, host) for service in services for host in starts[service]]
                found = examine_set(revise_health(session, project, states, [fellows] * restarts), fellows)
                listening = survey_readiness(session, project, found.healthy, found.silent).listening
                yield from planner.plan_set(chosen, found, listening)


@frozen
class _StartPlanner:
    """Plans the starts of a project's services, or with ``restarts`` their restarts."""

    project: str
    states: States
    seconds: float
    restarts: bool

    def plan_services(self, starts: Mapping[str, Sequence[str]]) -> Iterator[Stage]:
        """Yield the stages of services that don't depend on each other. In a restart, the hosts of each take
        turns."""
        turns = group_by_key(
            (number if self.restarts else 0, (host, name))
            for name, hosts in starts.items()
            for number, host in enumerate(hosts)
        )
        for turn in turns.values():
            by_host = group_by_key(turn).items()
            batches = (
                (host, batch)
                for host, names in by_host
                for batch in (split_into_batches(names) if self.restarts else [names])
            )
            yield _make_stage([self._make_start([*names], host, self.seconds) for host, names in batches])

    def plan_set(
        self, chosen: Sequence[Member], found: SetHealth, listening: Sequence[str]
    ) -> Iterator[Stage]:
        """Yield the turns of the ``chosen`` members, with a wait for all that should serve between them."""
        turns = self._list_turns(chosen, found)
        awaited = [
            m for m in found.members if m in found.healthy or (m in found.starting and m not in chosen)
        ]
        away = [member for member in found.members if member not in (*awaited, *chosen)]
        wait = AwaitMembers(
            "", "members take turns", RemoteProject(self.project), (), self.seconds, listening
        )
        for number, turn in enumerate(turns):
            name, host = turn[0]
            if turn[0] in found.healthy:
                yield Stage(name, (replace(wait, host=host, members=[*awaited], stopping=turn, away=away),))
            elif number:
                yield Stage(name, (replace(wait, host=host, members=[*awaited]),))
            for service, hosts in group_by_key(turn).items():
                yield Stage(service, tuple(self._make_start([service], own, None) for own in hosts))
            awaited += [member for member in turn if member not in awaited]
        name, host = turns[-1][0]
        yield Stage(name, (replace(wait, host=host, members=awaited),))

    def _list_turns(self, chosen: Sequence[Member], found: SetHealth) -> list[Sequence[Member]]:
        """Return the members that start together: first all that don't run, then each sick one, then each
        healthy one. If none serves, each may need the others to become healthy."""
        if not (found.healthy and self.restarts):
            return [chosen]
        running = [(name, host) for name, host in chosen if self.states[host].runs(name)]
        stopped = [member for member in chosen if member not in running]
        running.sort(key=lambda member: member in found.healthy)
        return [turn for turn in (stopped, *([member] for member in running)) if turn]

    def _make_start(self, names: list[str], host: str, seconds: float | None) -> StartContainers:
        state, placement = self.states[host], find_placement(self.states)
        running = [name for name in names if self.restarts and state.runs(name)]
        held = (choose_hold(placement, name, host, [host]) for name in running)
        remote, holds = RemoteProject(self.project), HoldOrder([*filter(None, held)], DRAIN_SECONDS)
        interrupted = state.list_running(running)
        return StartContainers(host, WHY, remote, names, interrupted, self.restarts, seconds, holds=holds)


def list_followers(states: States, named: Collection[str]) -> set[str]:
    """Return the running services that restart with the named ones."""
    ids = {container.id for state in states.values() for container in state.list_containers(*named)}
    return {
        name
        for state in states.values()
        for name, last in state.record["started"].items()
        if ids.intersection(last["follows"]) and state.runs(name)
    }
