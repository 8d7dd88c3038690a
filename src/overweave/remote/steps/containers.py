"""Steps on containers and volumes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from .base import HostStep


@dataclass(frozen=True)
class RunContainer(HostStep):
    """Create a container and start it. ``replace`` removes the container that has its name, but no volumes.
    ``new_volumes`` are those that this creates."""

    name: str
    spec: Mapping[str, Any] = field(repr=False)
    replace: bool = False
    new_volumes: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{'replace' if self.replace else 'run'} container {self.name} from {self.spec['Image']}"

    @property
    def restarts(self) -> tuple[str, ...]:
        return (self.name,) if self.replace else ()


@dataclass(frozen=True)
class StartContainer(HostStep):
    name: str

    def __str__(self) -> str:
        return f"start container {self.name}"


@dataclass(frozen=True)
class StopContainers(HostStep):
    """Stop containers in parallel."""

    names: tuple[str, ...]

    def __str__(self) -> str:
        return f"stop {', '.join(self.names)}"

    @property
    def restarts(self) -> tuple[str, ...]:
        return self.names


@dataclass(frozen=True)
class RewireContainer(HostStep):
    """Disconnect a stopped container from networks that its engine may no longer know, and connect it to
    others, all by name. ``join`` has the settings on each, as in ``EndpointConfig``."""

    container: str
    leave: tuple[str, ...]
    join: Mapping[str, Mapping[str, Any]] = field(repr=False)

    def __str__(self) -> str:
        return f"connect container {self.container} to the new {', '.join(self.join)}"


@dataclass(frozen=True)
class StartContainers(HostStep):
    """Start containers in parallel. Those that already run are left alone."""

    names: tuple[str, ...]

    def __str__(self) -> str:
        return f"start {', '.join(self.names)}"


@dataclass(frozen=True)
class RemoveContainer(HostStep):
    name: str
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"remove container {self.name}"

    @property
    def restarts(self) -> tuple[str, ...]:
        return (self.name,)


@dataclass(frozen=True)
class RemoveVolume(HostStep):
    name: str
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"remove volume {self.name}"


@dataclass(frozen=True)
class FinishBoot(HostStep):
    """Run the boot unit again, in the background."""

    def __str__(self) -> str:
        return "start the containers that Docker has given up, as after a boot"


ContainerStep = (
    RunContainer
    | StartContainer
    | StopContainers
    | RewireContainer
    | FinishBoot
    | StartContainers
    | RemoveContainer
    | RemoveVolume
)
