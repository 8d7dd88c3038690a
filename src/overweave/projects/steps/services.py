"""The steps that start, await, watch, stop and remove services."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from overweave.agent.model.addresses import Question
from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.holds import WAS_HELD
from overweave.agent.model.needs import Inputs
from overweave.agent.model.placement import Deployment, Started
from overweave.agent.project.containers.written_files import Copied
from overweave.agent.project.readiness.crash_loops import IS_ANY_STARTING
from overweave.agent.project.readiness.members import describe_readiness
from overweave.agent.project.readiness.problems import Expectation
from overweave.agent.project.readiness.waiting import Sighting, await_services
from overweave.agent.project.readiness.watching import watch_services
from overweave.agent.project.services.downgrades import stop_unless_changed
from overweave.agent.project.services.hooks import Hook, read_stop_hooks
from overweave.agent.project.services.keeping import KeepingOrder
from overweave.agent.project.services.replacement import RolloutOrder, settle_updates
from overweave.agent.project.services.requests import (
    create_services,
    remove_services,
    remove_volumes,
    start_services,
    stop_services,
)
from overweave.core.frozen import frozen
from overweave.core.parallel import run_parallel
from overweave.projects.addresses.decisions import AddressScope
from overweave.projects.addresses.holding import BOOTING, Holding, HoldOrder
from overweave.projects.addresses.publish import publish_addresses
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import HostState, survey_host
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps.base import abbreviate_names
from overweave.remote.steps.context import StepContext
from overweave.remote.undo import UndoRecord, render_start_containers

from .addresses import call_with_addresses
from .base import ProjectStep, explain_failure
from .data_hosts import watch_data_hosts

if TYPE_CHECKING:
    from overweave.projects.visits.breakage import StandbyJudge

RETRY_HINT = "nothing after it was touched. Correct the cause, and run the same command again"
WAIT_SECONDS = 600.0


def choose_wait(timeout: float | None) -> float:
    """Return how long a health check or a job may take, given the user's --timeout, if any."""
    return WAIT_SECONDS if timeout is None else timeout


def list_copied(bundle: Bundle) -> Copied:
    """Return where Compose copies inline configs and secrets to, which no container has written."""
    targets = {name: service.attachment_targets.items() for name, service in bundle.services.items()}
    return {name: own for name in targets if (own := [path for path, _ in targets[name]])}


@frozen
class ServiceStep(ProjectStep):
    """A step on services, which interrupts the ``running`` containers. It ``holds`` the callers of those that
    are to start again."""

    services: Sequence[str]
    running: tuple[str, ...]
    holds: HoldOrder = field(default=HoldOrder(), repr=False, kw_only=True)
    stops_user_containers = True

    @property
    def restarts(self) -> tuple[str, ...]:
        return self.running

    @contextlib.contextmanager
    def _hold_callers(self, context: StepContext) -> Iterator[Callable[[Collection[str]], None]]:
        """Yield the function that holds the callers of some services, for a block that stops them. Those that
        earlier steps have started may be needed for their open requests, and get their time first."""
        holding = Holding(context, self.project)
        holding.await_holds(BOOTING, replaced={(name, self.host) for name in self.services})
        with holding.hold_during(self.host, self.holds) as begin_holds:
            yield begin_holds


@frozen
class StartServices(ServiceStep):
    """Run `docker compose up`.

    - ``digests``: each service's settings, content and variables, as in `Started`.
    - ``follows``: for each service, the hosts and services after whose replacement it restarts.
    - ``forced``: the services that are recreated in any case.
    - ``rollouts``: for those whose containers are replaced in steps.
    - ``data``: the keys of the data that is this host's from now on; ``named`` as in `DataPlan`.
    - ``spared``: those of the running containers that are adopted as they are.
    - ``standby``: makes the visits of the rollouts that have them.
    """

    starts_containers = True
    digests: Mapping[str, tuple[str, str, dict[str, str]]] = field(repr=False)
    follows: Mapping[str, Sequence[tuple[str, str]]]
    inputs: Mapping[str, Inputs]
    forced: Sequence[str]
    rollouts: Sequence[RolloutOrder]
    keeping: KeepingOrder = field(repr=False)
    data: Sequence[str]
    named: Sequence[str]
    deployed: Deployment = field(repr=False)
    no_deps: bool
    seconds: float
    addresses: AddressScope = field(repr=False)
    lookout: Lookout = field(repr=False, compare=False)
    spared: Collection[str] = ()
    standby: StandbyJudge | None = field(default=None, repr=False, compare=False)

    @property
    def restarts(self) -> tuple[str, ...]:
        return tuple(name for name in self.running if name not in self.spared)

    @property
    def is_announced(self) -> bool:
        return not self.running or bool(self.restarts)

    def __str__(self) -> str:
        if self.running and not self.restarts:
            return f"adopt {', '.join(self.services)}"
        seconds = max((order["monitor"] or 0 for order in self.rollouts), default=0)
        return f"{'update' if self.running else 'start'} {', '.join(self.services)}{_describe_watch(seconds)}"

    def run(self, context: StepContext) -> None:
        hosts = {host for followed in self.follows.values() for host, _ in followed}
        states = context.each(hosts, lambda host: survey_host(context, host).get_state(self.project.name))
        services = {
            name: Started(
                settings=settings,
                content=content,
                follows=list_incarnations(states, self.follows[name]),
                is_ready=False,
                variables=variables,
                inputs="",
            )
            for name, (settings, content, variables) in self.digests.items()
        }

        def answer(question: Any) -> object:
            if isinstance(question, list):
                return begin_holds(question)
            if question == IS_ANY_STARTING or WAS_HELD in question:
                return self.lookout.answer(context, self.host, question)
            if isinstance(question, str):
                return self.standby and self.standby.answer(question)
            return publish_addresses(context, self.project, self.addresses, question)

        with (
            explain_failure(RETRY_HINT),
            self._hold_callers(context) as begin_holds,
            self.standby or contextlib.nullcontext(),
            self.project.open(
                context,
                self.host,
                start_services,
                services=services,
                inputs=self.inputs,
                forced=self.forced,
                rollouts=self.rollouts,
                keeping=self.keeping,
                data=self.data,
                named=self.named,
                deployed=self.deployed,
                no_deps=self.no_deps,
                seconds=self.seconds,
                held=[held.name for held in self.holds.services],
            ) as request,
        ):
            request.await_answer(answer)


@frozen
class CreateServices(ProjectStep):
    """Give stopped services containers on their new host. The fields are those of `StartServices`."""

    digests: Mapping[str, tuple[str, str, dict[str, str]]] = field(repr=False)
    inputs: Mapping[str, Inputs]
    data: Sequence[str]
    named: Sequence[str]
    returning: Sequence[str]
    starts_containers = True

    def __str__(self) -> str:
        return f"create {', '.join(self.digests)}, and start nothing"

    def run(self, context: StepContext) -> None:
        services = {
            name: Started(
                settings=settings, content=content, follows=[], is_ready=True, variables=variables, inputs=""
            )
            for name, (settings, content, variables) in self.digests.items()
        }
        with explain_failure(RETRY_HINT):
            self._call(context, create_services, services, self.inputs, self.data, self.named, self.returning)


def _describe_watch(seconds: float) -> str:
    return f", and watch for {seconds:g} s" if seconds else ""


def list_container_ids(states: Mapping[str, HostState], places: Sequence[tuple[str, str]]) -> list[str]:
    return sorted(
        container.id for host, service in places for container in states[host].list_containers(service)
    )


def list_incarnations(states: Mapping[str, HostState], places: Sequence[tuple[str, str]]) -> list[str]:
    """Return the `Started.follows` for some hosts and services. A restart in place changes it, too."""
    found: list[str] = []
    for host, service in places:
        last = states[host].record["started"].get(service)
        suffix = f"@{last['restarted_at']}" if last and "restarted_at" in last else ""
        found += (container.id + suffix for container in states[host].list_containers(service))
    return sorted(found)


@dataclass
class Lookout:
    """The containers that a run has found ready so far, by host. The steps of one plan share it.
    ``expectations`` hold from then on, and ``seconds`` is the time-out. The run ``starts`` these services
    on each host, and those with data on the ``data_hosts``."""

    project: RemoteProject
    expectations: Mapping[str, Expectation]
    seconds: float
    starts: Mapping[str, Sequence[str]]
    data_hosts: Collection[str]
    sightings: dict[str, list[Sighting]] = field(default_factory=dict)

    def watch_host(self, context: StepContext, host: str) -> None:
        """Look at a host's containers, for as long as they are still to be watched. Raises their failure."""
        arguments = self.sightings[host], self.expectations, self.seconds
        with self.project.open(context, host, watch_services, *arguments) as request:
            self.sightings[host] = request.await_answer(partial(self.answer, context, host))

    def answer(self, context: StepContext, host: str, question: str | dict[str, str]) -> float | bool:
        """Answer a host that is about to give a container up: `WAS_HELD`, or `IS_ANY_STARTING`."""
        if isinstance(question, dict):
            return Holding(context, self.project).measure_freedom(question[WAS_HELD])
        return self._is_starting_elsewhere(context, host)

    def _is_starting_elsewhere(self, context: StepContext, host: str) -> bool:
        """Return whether another host has a long start. One that does not answer excuses no crash."""
        reports = run_parallel(
            self.starts.keys() - {host},
            lambda other: self.project.call(context, other, describe_readiness, self.starts[other]),
            cancel=context.cancel,
        )
        return any(report["is_in_long_start"] for report in reports.values.values())


@frozen
class AwaitServices(ProjectStep):
    """Wait until services are ready, and watch them; `await_services` explains the fields. With
    ``addresses``, clients were kept from the new containers, and may call them once they are ready."""

    expectations: Mapping[str, Expectation]
    seconds: float
    monitors: Mapping[str, float]
    former: Sequence[str] = field(repr=False)
    rolled: Sequence[str]
    lookout: Lookout = field(repr=False, compare=False)
    addresses: AddressScope | None = field(default=None, repr=False)
    is_announced = True

    @property
    def services(self) -> list[str]:
        return list(self.expectations)

    def __str__(self) -> str:
        seconds = max((own for name, own in self.monitors.items() if name not in self.rolled), default=0)
        return f"wait for {', '.join(self.services)}{_describe_watch(seconds)}"

    def run(self, context: StepContext) -> None:
        arguments = self.expectations, self.seconds, self.monitors, self.former, self.rolled
        with (
            explain_failure(RETRY_HINT),
            self.project.open(context, self.host, await_services, *arguments) as request,
            watch_data_hosts(context, {*self.lookout.data_hosts} - {self.host}, request.abort),
        ):
            sightings = request.await_answer(partial(self.lookout.answer, context, self.host))
        if self.addresses:
            publish_addresses(context, self.project, self.addresses, Question(claims=[], leaving=[]))
        self.lookout.sightings.setdefault(self.host, []).extend(sightings)
        if any(sighting["seconds"] for sighting in sightings):
            self.lookout.watch_host(context, self.host)


@frozen
class RevisitServices(ProjectStep):
    """It works on all hosts that have new containers, and is listed under one."""

    lookout: Lookout = field(repr=False, compare=False)

    def __str__(self) -> str:
        return "look at all new containers again"

    def run(self, context: StepContext) -> None:
        hosts = [host for host, sightings in self.lookout.sightings.items() if sightings]
        context.each(hosts, lambda host: self.lookout.watch_host(context, host))


@frozen
class Pause(ProjectStep):
    seconds: float
    is_announced = True

    def __str__(self) -> str:
        return f"wait {self.seconds:g} s"

    def run(self, context: StepContext) -> None:
        context.clock.pause(self.seconds)


@frozen
class SettleUpdates(ProjectStep):
    services: Sequence[str]
    drain: float
    copied: Copied = field(repr=False)
    seconds: float

    def __str__(self) -> str:
        return f"remove the surplus containers of {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        scope = AddressScope(seconds=self.drain)
        call_with_addresses(
            self, context, scope, settle_updates, drain=self.drain, copied=self.copied, seconds=self.seconds
        )


@frozen
class StopServices(ServiceStep):
    is_announced = True

    def __str__(self) -> str:
        return f"stop {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        with self._hold_callers(context) as begin_holds:
            begin_holds(self.services)
            self._call(context, stop_services, services=self.services)


@frozen
class StopUnlessChanged(StopServices):
    """Stop the containers of a failed release. If that shows a change of their data, start them, and fail."""

    def run(self, context: StepContext) -> None:
        with self._hold_callers(context) as begin_holds:
            begin_holds(self.services)
            call_with_addresses(self, context, AddressScope(), stop_unless_changed, services=self.services)


@frozen
class StopForMove(StopServices):
    """``ids`` are those of the containers that run."""

    ids: Sequence[str] = field(repr=False)

    def undo(self) -> UndoRecord | None:  # type: ignore[override]
        return UndoRecord("engine", render_start_containers(self.ids)) if self.ids else None


@frozen
class ReadStopHooks(ProjectStep):
    """Fill the ``hooks`` of a later `RemoveServices`."""

    service: str
    hooks: list[Hook] = field(repr=False, compare=False)

    def __str__(self) -> str:
        return f"read the `pre_stop` of {self.service}"

    def run(self, context: StepContext) -> None:
        self.hooks[:] = self.project.call(context, self.host, read_stop_hooks, self.service)


@frozen
class RemoveServices(ServiceStep):
    """Remove containers. The data in ``left`` stays on the host. Requests get ``drain`` seconds, and then the
    ``hooks`` run. What the containers have written is rescued, unless ``copied`` is None."""

    left: Sequence[str] = ()
    stop: bool = True
    volumes: bool = False
    drain: float = 0
    copied: Copied | None = field(default_factory=dict, repr=False)
    hooks: list[Hook] = field(default_factory=list, repr=False, compare=False)
    is_announced = True

    def __str__(self) -> str:
        kept = f", and keep {abbreviate_names(map(describe_data, self.left))}" if self.left else ""
        return f"remove {', '.join(self.services)}{kept}"

    def run(self, context: StepContext) -> None:
        with self._hold_callers(context) as begin_holds:
            begin_holds(self.services)
            call_with_addresses(
                self,
                context,
                AddressScope(seconds=self.drain),
                remove_services,
                services=self.services,
                stop=self.stop,
                volumes=self.volumes,
                drain=self.drain,
                hooks=self.hooks,
                copied=self.copied,
            )


@frozen
class RemoveProjectVolumes(ProjectStep):
    destructive = True

    def __str__(self) -> str:
        return f"remove the volumes and the copied files of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_volumes)
