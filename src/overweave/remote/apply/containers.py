"""Runs, stops and removes containers and volumes."""

from __future__ import annotations

import contextlib

from overweave.core.command import change
from overweave.core.errors import EngineError
from overweave.core.parallel import each
from overweave.core.protocols import unless_gone
from overweave.remote.facts import boot_unit
from overweave.remote.steps import (
    FinishBoot,
    RemoveContainer,
    RemoveVolume,
    RewireContainer,
    RunContainer,
    StartContainer,
    StartContainers,
    StopContainers,
)

from .engine_retry import retry
from .world import World

NAME_TAKEN = "endpoint with name"
"""The engine's error goes on: "… already exists in network …"."""
NO_PROGRAM = "executable file not found"
"""A part of the engine's error if an image lacks the program that the container should run."""


def run_container(step: RunContainer, world: World) -> None:
    """Create a container and start it.

    If the start fails, nothing stays: not even its endpoint in the store, which would keep the name taken. An
    endpoint that an earlier container of this name left there, as happens when its engine is killed, is
    removed first (the engine answers 403).
    """
    engine = world.engine(step.host)

    def create_and_start() -> None:
        created = False
        try:
            engine.create_container(step.name, step.spec)
            created = True
            engine.start_container(step.name)
        except EngineError as e:
            if created or e.status == 500:
                engine.remove_container(step.name)
                with contextlib.suppress(EngineError):
                    engine.disconnect(step.spec["HostConfig"]["NetworkMode"], step.name)
            if NO_PROGRAM in e.message:
                e.hint = (
                    f"the image lacks that program. `docker rmi {step.spec['Image']}` on the host removes "
                    "it, and the next run brings it anew"
                )
            raise

    if step.replace:
        engine.remove_container(step.name)
    retry(create_and_start, world, also=(NAME_TAKEN,))


def start_container(step: StartContainer, world: World) -> None:
    world.engine(step.host).start_container(step.name)


def start_containers(step: StartContainers, world: World) -> None:
    """Containers that were removed in the meantime are no error."""
    engine = world.engine(step.host)

    def start(name: str) -> None:
        retry(lambda: unless_gone(engine.start_container, name), world)

    each(step.names, start, cancel=world.cancel).all()


def finish_boot(step: FinishBoot, world: World) -> None:
    world.writers[step.host].do(change("systemctl", "--no-block", "restart", boot_unit.UNIT))


def stop_containers(step: StopContainers, world: World) -> None:
    engine = world.engine(step.host)
    each(step.names, lambda name: unless_gone(engine.stop_container, name), cancel=world.cancel).all()


def rewire_container(step: RewireContainer, world: World) -> None:
    """An engine takes a stopped container off a network by name, even if it no longer knows that network. It
    also connects one to a network that it will know only when the container starts (measured with a worker,
    20.10)."""
    engine = world.engine(step.host)
    container = unless_gone(engine.container, step.container)
    if container is None:
        return
    if (container.get("State") or {}).get("Running"):
        engine.stop_container(step.container)
    connected = set((container.get("NetworkSettings") or {}).get("Networks") or {})
    for network in step.leave:
        if network in connected:
            engine.disconnect(network, step.container)
    for network, settings in step.join.items():
        if network not in connected or network in step.leave:
            engine.connect(network, step.container, settings)


def remove_container(step: RemoveContainer, world: World) -> None:
    world.engine(step.host).remove_container(step.name)


def remove_volume(step: RemoveVolume, world: World) -> None:
    unless_gone(world.engine(step.host).remove_volume, step.name)
