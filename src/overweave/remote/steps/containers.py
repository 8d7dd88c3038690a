"""Steps on containers and volumes."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Mapping
from dataclasses import field
from typing import Any

from overweave.core.command import Change, change
from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.protocols import Engine, call_ignoring_404
from overweave.remote.facts.installed import boot_unit
from overweave.remote.facts.swarm.unassigned_addresses import find_networks_with_unassigned_address
from overweave.remote.undo import (
    UndoRecord,
    plan_container_backup,
    render_if_exists,
    render_restore_container,
    render_undo_call,
)

from .base import HostStep, MoveStep, Removal, Repair
from .context import StepContext
from .endpoints import NOT_FOUND_ERRORS
from .network_ids import add_network_ids
from .remedy import Phase, Remedy

ENDPOINT_EXISTS_ERROR = "endpoint with name"
"""The engine's error goes on: "… already exists in network …"."""
MISSING_PROGRAM_ERROR = "executable file not found"
"""A part of the engine's error if an image lacks the program that the container should run."""


def start_container(engine: Engine, name: str, *, is_new: bool = False) -> None:
    """Start a container, and restart it if Docker gave it an address on a swarm's overlay without asking the
    swarm. That happens if an earlier start has timed out, so not to a new container."""
    engine.start_container(name)
    if not is_new and find_networks_with_unassigned_address(engine, name):
        engine.restart_container(name)


@frozen
class RunContainer(HostStep):
    """Create a container and start it.

    - ``spec``: the container's configuration for Docker's API.
    - ``replace``: whether to first remove the existing container of that name. Its volumes are kept.
    - ``new_volumes``: the volumes that this step creates.
    """

    name: str
    spec: Mapping[str, Any] = field(repr=False)
    replace: bool = False
    new_volumes: tuple[str, ...] = ()
    affects = ()

    def __str__(self) -> str:
        return f"{'replace' if self.replace else 'run'} container {self.name} from {self.spec['Image']}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.ANCHORS, (self.host, self.name))

    @property
    def restarts(self) -> tuple[str, ...]:
        """The container's name if this step replaces it, and so interrupts it; otherwise empty."""
        return (self.name,) if self.replace else ()

    def run(self, context: StepContext) -> None:
        """Create and start the container, retrying after temporary errors.

        After a failed start, remove the container and its network endpoint in the cluster store, which
        would keep the name taken. This also lets the retry succeed if a killed engine has left a stale
        endpoint of that name (error 403).
        """
        engine = context.engine(self.host)

        def create_and_start() -> None:
            created = False
            try:
                engine.create_container(self.name, add_network_ids(context, self.host, self.spec))
                created = True
                start_container(engine, self.name, is_new=True)
            except EngineError as e:
                if created or e.status == 500:
                    engine.remove_container(self.name)
                    with contextlib.suppress(EngineError):
                        engine.disconnect(self.spec["HostConfig"]["NetworkMode"], self.name)
                if MISSING_PROGRAM_ERROR in e.message:
                    e.hint = (
                        f"the image lacks that program. `docker rmi {self.spec['Image']}` on the host "
                        "removes it, and the next run brings it again"
                    )
                raise

        if self.replace:
            engine.remove_container(self.name)
        context.retry(create_and_start, also=(ENDPOINT_EXISTS_ERROR,))

    def undo(self) -> UndoRecord:
        """Return the rollback script that restores the replaced container, or else removes the new container
        and its new volumes."""
        if self.replace:
            return UndoRecord("engine", render_restore_container(self.name))
        volumes = "".join(
            render_if_exists("volume", name, f"docker volume rm {shlex.quote(name)}")
            for name in self.new_volumes
        )
        return UndoRecord("engine", render_undo_call(f"remove container {shlex.quote(self.name)}") + volumes)

    def set_aside(self) -> tuple[Change, UndoRecord] | None:
        """Return the command that stops and renames the old container, and the script that deletes it on
        commit; None if nothing is replaced."""
        return plan_container_backup(self.name) if self.replace else None


@frozen
class StartContainer(HostStep):
    """A plan step that starts an existing container."""

    name: str

    def __str__(self) -> str:
        return f"start container {self.name}"

    def run(self, context: StepContext) -> None:
        context.outlast_election(lambda: start_container(context.engine(self.host), self.name))

    def undo(self) -> UndoRecord:
        """Return the rollback script that stops the container again."""
        return UndoRecord("engine", f"docker stop {shlex.quote(self.name)} > /dev/null\n")


@frozen
class StopContainers(MoveStep):
    """Stop containers in parallel."""

    names: tuple[str, ...]
    stops_user_containers = True

    def __str__(self) -> str:
        return f"stop {', '.join(self.names)}"

    @property
    def restarts(self) -> tuple[str, ...]:
        """The containers that this step takes down."""
        return self.names

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)
        context.each(self.names, lambda name: call_ignoring_404(engine.stop_container, name))


@frozen
class RewireContainer(MoveStep):
    """Disconnect a stopped container from networks that its engine may no longer know, and connect it to
    other networks.

    - ``container``: the container's name.
    - ``leave``: the names of the networks to disconnect it from.
    - ``join``: the networks to connect it to, by name, each with its settings as in Docker's
      ``EndpointConfig``.
    """

    container: str
    leave: tuple[str, ...]
    join: Mapping[str, Mapping[str, Any]] = field(repr=False)

    def __str__(self) -> str:
        return f"connect container {self.container} to the new {', '.join(self.join)}"

    def run(self, context: StepContext) -> None:
        """Stop the container if it runs, and move it from the old networks to the new.

        An engine takes a stopped container off a network by name, even if it no longer knows that network.
        It also connects one to a network that it will know only when the container starts (measured with a
        worker, 20.10).
        """
        engine = context.engine(self.host)
        container = call_ignoring_404(engine.container, self.container)
        if container is None:
            return
        if (container.get("State") or {}).get("Running"):
            engine.stop_container(self.container)
        connected = set((container.get("NetworkSettings") or {}).get("Networks") or {})
        for network in self.leave:
            if network in connected:
                engine.disconnect(network, self.container)
        for network, settings in self.join.items():
            if network not in connected or network in self.leave:
                engine.connect(network, self.container, settings)


@frozen
class StartContainers(MoveStep):
    """Start containers in parallel. Those that already run are left alone."""

    names: tuple[str, ...]
    is_announced = True

    def __str__(self) -> str:
        return f"start {', '.join(self.names)}"

    def run(self, context: StepContext) -> None:
        """Start the containers, skipping any that were removed in the meantime."""
        engine = context.engine(self.host)

        def start_with_retry(name: str) -> None:
            try:
                context.retry(lambda: start_container(engine, name), also=NOT_FOUND_ERRORS)
            except EngineError as e:
                # A missing network has the same status as a missing container.
                if e.status != 404 or call_ignoring_404(engine.container, name) is not None:
                    raise

        context.each(self.names, start_with_retry)


@frozen
class RemoveContainer(Removal):
    """A plan step that removes a container by force, with its anonymous volumes."""

    name: str
    destructive = True
    affects = ()

    def __str__(self) -> str:
        return f"remove container {self.name}"

    @property
    def restarts(self) -> tuple[str, ...]:
        """The container that this step takes down."""
        return (self.name,)

    def run(self, context: StepContext) -> None:
        context.engine(self.host).remove_container(self.name)


@frozen
class RemoveVolume(Removal):
    """A plan step that deletes a Docker volume and its data, if the volume exists."""

    name: str
    destructive = True

    def __str__(self) -> str:
        return f"remove volume {self.name}"

    def run(self, context: StepContext) -> None:
        call_ignoring_404(context.engine(self.host).remove_volume, self.name)


@frozen
class FinishBoot(MoveStep):
    """Rerun overweave-boot.service in the background, to start the containers that Docker gave up on."""

    def __str__(self) -> str:
        return "start the containers that Docker has given up, as after a boot"

    def run(self, context: StepContext) -> None:
        """Restart overweave-boot.service without waiting for it."""
        context.do(self.host, change("systemctl", "--no-block", "restart", boot_unit.UNIT))


@frozen
class RestartSidecar(Repair):
    """Restart a container that has `--network container:X`, so that it joins X's current namespace, or one
    whose mounted socket was made anew."""

    container: str
    stops_user_containers = True

    def __str__(self) -> str:
        return f"restart container {self.container}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.SIDECARS, (self.host, self.container), interrupts=True)

    @property
    def restarts(self) -> tuple[str, ...]:
        return (self.container,)

    def run(self, context: StepContext) -> None:
        context.engine(self.host).restart_container(self.container)
