"""The steps of `up` and `down`."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field

from overweave.agent.model.placement import Deployment, Started
from overweave.agent.project.frames import ANSWER
from overweave.core.errors import CommandFailed, OverweaveError
from overweave.core.frozen import frozen
from overweave.remote.steps.base import HostStep, abbreviate_names, no_undo
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.engine import ProvideImage

from .data.copies import describe_data
from .facts import HostState, survey_host
from .remote import RemoteProject
from .shipment import Shipment


@frozen
class ProjectStep(HostStep):
    project: RemoteProject

    undo = no_undo("the same command goes on from what it finds")

    def _call(self, context: StepContext, request: str, **arguments: object) -> None:
        self.project.call(context, self.host, request, **arguments)

    def _ship(self, context: StepContext, request: str, shipment: Shipment, **arguments: object) -> None:
        with self.project.open(context, self.host, request, **shipment.arguments, **arguments) as opened:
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
    """The ``arriving`` services are about to stop on another host."""

    services: Sequence[str]
    arriving: Sequence[str]
    shipment: Shipment = field(repr=False)

    def __str__(self) -> str:
        ports = f", and check the ports of {', '.join(self.arriving)}" if self.arriving else ""
        return f"let Compose check the files of {self.project.name}{ports}"

    def run(self, context: StepContext) -> None:
        scratch = self.shipment.move_to_scratch()
        self._ship(
            context,
            "verify_files",
            scratch,
            folder=scratch.folder,
            services=self.services,
            arriving=self.arriving,
        )


@frozen
class UploadServiceImage(ProvideImage):
    undo = no_undo("services that have started from the image stay, too")


@frozen
class PullServiceImage(ProjectStep):
    image: str
    platform: str

    def __str__(self) -> str:
        return f"pull {self.image}"

    def run(self, context: StepContext) -> None:
        with explain_failure(
            "no service was replaced. Check the name; for a private image, run `docker login` on the host"
        ):
            self._call(context, "pull_image", image=self.image, platform=self.platform)


@frozen
class BuildImages(ProjectStep):
    """Build images. Each of ``builds`` is a service, its image and the digest of its sources."""

    builds: Sequence[tuple[str, str, str]]
    pull: bool
    shipment: Shipment = field(repr=False)

    def __str__(self) -> str:
        return f"build {', '.join(image for _, image, _ in self.builds)}"

    def run(self, context: StepContext) -> None:
        self._ship(
            context,
            "build_images",
            self.shipment,
            folder=self.shipment.folder,
            builds=self.builds,
            pull=self.pull,
        )


@frozen
class CopyImage(ProjectStep):
    image: str
    digest: str
    source: str

    def __str__(self) -> str:
        return f"copy the image {self.image} from {self.source}"

    def run(self, context: StepContext) -> None:
        with (
            self.project.open(context, self.source, "send_image", image=self.image) as sender,
            self.project.open(
                context, self.host, "receive_image", image=self.image, digest=self.digest
            ) as receiver,
        ):
            receiver.send_streams([sender.read_chunks()], self.image)
            receiver.expect(ANSWER)


@frozen
class CopyRunningImage(ProjectStep):
    image_id: str
    tag: str
    source: str

    def __str__(self) -> str:
        return f"copy the image {self.tag} from {self.source}"

    def run(self, context: StepContext) -> None:
        with (
            self.project.open(context, self.source, "send_image", image=self.image_id) as sender,
            self.project.open(context, self.host, "receive_running_image", tag=self.tag) as receiver,
        ):
            receiver.send_streams([sender.read_chunks()], self.tag)
            receiver.expect(ANSWER)


@frozen
class RecordPlacement(ProjectStep):
    fields: Mapping[str, object] = field(repr=False)

    def __str__(self) -> str:
        return f"record the {'placement' if 'placement' in self.fields else 'data'} of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, "update_record", fields=self.fields)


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
        self._ship(context, "copy_files", shipment, only=self.scopes, users=shipment.users, **shipment.named)


@frozen
class DeleteUnusedFiles(ProjectStep):
    needed: Sequence[str]

    def __str__(self) -> str:
        return f"delete the unused files of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, "delete_unused_files", needed=self.needed)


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
    - ``follows``: for each service, the hosts and services after which it is recreated.
    - ``data``: the keys of the data that is this host's from now on; ``named`` as in `DataPlan`.
    """

    digests: Mapping[str, tuple[str, str, dict[str, str]]] = field(repr=False)
    follows: Mapping[str, Sequence[tuple[str, str]]]
    data: Sequence[str]
    named: Sequence[str]
    deployed: Deployment = field(repr=False)
    no_deps: bool

    def __str__(self) -> str:
        return f"{'update' if self.running else 'start'} {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        hosts = {host for followed in self.follows.values() for host, _ in followed}
        states = context.each(
            hosts, lambda host: survey_host(context, host).get(self.project.name) or HostState()
        )
        services = {
            name: Started(
                settings=settings,
                content=content,
                follows=list_container_ids(states, self.follows[name]),
                is_ready=False,
                variables=variables,
            )
            for name, (settings, content, variables) in self.digests.items()
        }
        self._call(
            context,
            "start_services",
            services=services,
            data=self.data,
            named=self.named,
            deployed=self.deployed,
            no_deps=self.no_deps,
        )


def list_container_ids(states: Mapping[str, HostState], places: Sequence[tuple[str, str]]) -> list[str]:
    return sorted(
        container.id for host, service in places for container in states[host].list_containers(service)
    )


@frozen
class AwaitServices(ProjectStep):
    services: Sequence[str]
    jobs: Sequence[str]
    seconds: float

    def __str__(self) -> str:
        return f"wait for {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        with explain_failure(
            "nothing after it was touched. Correct or revert the change, and run the same command again"
        ):
            self._call(
                context, "await_services", services=self.services, jobs=self.jobs, seconds=self.seconds
            )


@frozen
class StopServices(ServiceStep):
    def __str__(self) -> str:
        return f"stop {', '.join(self.services)}"

    def run(self, context: StepContext) -> None:
        self._call(context, "stop_services", services=self.services)


@frozen
class RemoveServices(ServiceStep):
    """Remove containers. The data in ``left`` stays on the host."""

    left: Sequence[str] = ()
    stop: bool = True
    volumes: bool = False

    def __str__(self) -> str:
        kept = f", and keep {abbreviate_names(map(describe_data, self.left))}" if self.left else ""
        return f"remove {', '.join(self.services)}{kept}"

    def run(self, context: StepContext) -> None:
        self._call(
            context,
            "remove_services",
            services=self.services,
            stop=self.stop,
            volumes=self.volumes,
        )


@frozen
class RemoveProjectVolumes(ProjectStep):
    destructive = True

    def __str__(self) -> str:
        return f"remove the volumes and the copied files of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, "remove_volumes")
