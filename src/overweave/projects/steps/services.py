"""The steps of `up` and `down`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field
from typing import Concatenate, ParamSpec, TypeVar

from overweave.agent.model.needs import Inputs
from overweave.agent.model.placement import Deployment, RecordFields, Started
from overweave.agent.model.shipping import (
    FileRow,
)
from overweave.agent.project.files import copy_files, delete_unused_files
from overweave.agent.project.project import HostProject
from overweave.agent.project.records import update_record
from overweave.agent.project.replacement import RolloutOrder, settle_updates
from overweave.agent.project.scratch import verify_files
from overweave.agent.project.services import remove_services, remove_volumes, start_services, stop_services
from overweave.agent.project.waiting import Expectation, await_services
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.frozen import frozen
from overweave.projects.data.copies import describe_data
from overweave.projects.planning.shipment import Shipment
from overweave.projects.survey.facts import HostState, survey_host
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps.base import HostStep, abbreviate_names, no_undo
from overweave.remote.steps.context import StepContext

P = ParamSpec("P")
Answer = TypeVar("Answer")

RETRY_HINT = "nothing after it was touched. Correct the cause, and run the same command again"


@frozen
class ProjectStep(HostStep):
    project: RemoteProject

    undo = no_undo("the same command goes on from what it finds")

    def _call(
        self,
        context: StepContext,
        request: Callable[Concatenate[HostProject, P], Answer],
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> Answer:
        return self.project.call(context, self.host, request, *values, **keywords)

    def _ship(
        self,
        context: StepContext,
        request: Callable[Concatenate[HostProject, Mapping[str, FileRow], dict[str, str], P], None],
        shipment: Shipment,
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> None:
        """Run a request that takes a shipment's files and scopes, and send the contents that it asks for."""
        files, scopes = shipment.wanted_files, shipment.scopes
        with self.project.open(context, self.host, request, files, scopes, *values, **keywords) as opened:
            opened.send_files(shipment.files)


@contextlib.contextmanager
def explain_failure(hint: str) -> Iterator[None]:
    try:
        yield
    except OverweaveError as e:
        e.hint = hint if e.hint == CommandFailed.usual_hint else e.hint
        raise


@frozen
class VerifyProject(ProjectStep):
    services: Sequence[str]
    shipment: Shipment = field(repr=False)

    def __str__(self) -> str:
        return f"let Compose check the files of {self.project.name}"

    def run(self, context: StepContext) -> None:
        scratch = self.shipment.move_to_scratch()
        self._ship(context, verify_files, scratch, folder=scratch.folder, services=self.services)


@frozen
class RecordPlacement(ProjectStep):
    fields: RecordFields = field(repr=False)

    def __str__(self) -> str:
        return f"record the {'placement' if 'placement' in self.fields else 'data'} of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, update_record, fields=self.fields)


@frozen
class CopyFiles(ProjectStep):
    """Update the files in these ``scopes`` of a shipment."""

    what: str
    scopes: Sequence[str]
    shipment: Shipment = field(repr=False)

    def __str__(self) -> str:
        return f"copy {self.what}"

    def run(self, context: StepContext) -> None:
        shipment = self.shipment
        self._ship(
            context, copy_files, shipment, only=self.scopes, users=shipment.users, named=shipment.named
        )


@frozen
class DeleteUnusedFiles(ProjectStep):
    needed: Sequence[str]

    def __str__(self) -> str:
        return f"delete the unused files of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, delete_unused_files, needed=self.needed)


@frozen
class ServiceStep(ProjectStep):
    """A step on services, which interrupts the ``running`` containers."""

    services: Sequence[str]
    running: tuple[str, ...]

    @property
    def restarts(self) -> tuple[str, ...]:
        return self.running


@frozen
class StartServices(ServiceStep):
    """Run `docker compose up`.

    - ``digests``: each service's settings, content and variables, as in `Started`.
    - ``follows``: for each service, the hosts and services after whose replacement it restarts.
    - ``forced``: the services that are recreated in any case.
    - ``rollouts``: for those whose containers are replaced in steps.
    - ``data``: the keys of the data that is this host's from now on; ``named`` as in `DataPlan`.
    """

    digests: Mapping[str, tuple[str, str, dict[str, str]]] = field(repr=False)
    follows: Mapping[str, Sequence[tuple[str, str]]]
    inputs: Mapping[str, Inputs]
    forced: Sequence[str]
    rollouts: Sequence[RolloutOrder]
    data: Sequence[str]
    named: Sequence[str]
    deployed: Deployment = field(repr=False)
    no_deps: bool
    seconds: float

    def __str__(self) -> str:
        return f"{'update' if self.running else 'start'} {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        hosts = {host for followed in self.follows.values() for host, _ in followed}
        states = context.each(hosts, lambda host: survey_host(context, host).get_state(self.project.name))
        services = {
            name: Started(
                settings=settings,
                content=content,
                follows=list_container_ids(states, self.follows[name]),
                is_ready=False,
                variables=variables,
                inputs="",
            )
            for name, (settings, content, variables) in self.digests.items()
        }
        with explain_failure(RETRY_HINT):
            self._call(
                context,
                start_services,
                services=services,
                inputs=self.inputs,
                forced=self.forced,
                rollouts=self.rollouts,
                data=self.data,
                named=self.named,
                deployed=self.deployed,
                no_deps=self.no_deps,
                seconds=self.seconds,
            )


def list_container_ids(states: Mapping[str, HostState], places: Sequence[tuple[str, str]]) -> list[str]:
    return sorted(
        container.id for host, service in places for container in states[host].list_containers(service)
    )


@frozen
class AwaitServices(ProjectStep):
    expectations: Mapping[str, Expectation]
    seconds: float

    @property
    def services(self) -> list[str]:
        return list(self.expectations)

    def __str__(self) -> str:
        return f"wait for {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        with explain_failure(RETRY_HINT):
            self._call(context, await_services, expectations=self.expectations, seconds=self.seconds)


@frozen
class Pause(ProjectStep):
    seconds: float

    def __str__(self) -> str:
        return f"wait {self.seconds:g} s"

    def run(self, context: StepContext) -> None:
        context.clock.pause(self.seconds)


@frozen
class SettleUpdates(ProjectStep):
    services: Sequence[str]
    drain: float

    def __str__(self) -> str:
        return f"remove the surplus containers of {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        self._call(context, settle_updates, drain=self.drain)


@frozen
class StopServices(ServiceStep):
    def __str__(self) -> str:
        return f"stop {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        self._call(context, stop_services, services=self.services)


@frozen
class RemoveServices(ServiceStep):
    """Remove containers. The data in ``left`` stays on the host. Requests get ``drain`` seconds."""

    left: Sequence[str] = ()
    stop: bool = True
    volumes: bool = False
    drain: float = 0

    def __str__(self) -> str:
        kept = f", and keep {abbreviate_names(map(describe_data, self.left))}" if self.left else ""
        return f"remove {', '.join(self.services)}{kept}"

    def run(self, context: StepContext) -> None:
        self._call(
            context,
            remove_services,
            services=self.services,
            stop=self.stop,
            volumes=self.volumes,
            drain=self.drain,
        )


@frozen
class RemoveProjectVolumes(ProjectStep):
    destructive = True

    def __str__(self) -> str:
        return f"remove the volumes and the copied files of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_volumes)
