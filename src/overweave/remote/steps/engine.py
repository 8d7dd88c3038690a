"""Steps on a host's engine and its images."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from overweave.core.model import Archive

from .base import HostStep


@dataclass(frozen=True)
class RestartEngine(HostStep):
    """Reload systemd and restart the engine. The running containers in ``stops`` stop with it and start again
    after that, except for those that this ``deletes``. ``same``: the engine's configuration does not change,
    so an undo only has to start the containers.

    ``former`` is its address in the gossip if it gets another one. It then stays down until the engines in
    ``peers``, which has their addresses by host, have forgotten it.
    """

    stops: tuple[str, ...] = ()
    same: bool = False
    deletes: tuple[str, ...] = ()
    former: str = ""
    peers: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)

    def __str__(self) -> str:
        return "restart the engine" + _list_containers(self.stops, self.deletes)

    @property
    def restarts(self) -> tuple[str, ...]:
        return ("engine", *self.stops)


@dataclass(frozen=True)
class UpgradeEngine(HostStep):
    """Run the operator's command that installs another engine, and restart the engine if the command did not.
    Its version must then be ``version``, or begin with it: see `is_version`."""

    command: str
    version: str
    stops: tuple[str, ...] = ()
    deletes: tuple[str, ...] = ()

    def __str__(self) -> str:
        containers = _list_containers(self.stops, self.deletes)
        return f"upgrade the engine to {self.version} with `{self.command}`{containers}"

    @property
    def restarts(self) -> tuple[str, ...]:
        return ("engine", *self.stops)


def _list_containers(stops: tuple[str, ...], deletes: tuple[str, ...]) -> str:
    restarted = [name for name in stops if name not in deletes]
    text = f", which also restarts {', '.join(restarted)}" if restarted else ""
    return text + (f"; this deletes {', '.join(deletes)}" if deletes else "")


def is_version(version: str, wanted: str) -> bool:
    """Whether an engine has the wanted version, whose end may be left out: 20.10.24 stands for
    20.10.24+dfsg1, but 20.10.2 does not."""
    return re.match(rf"{re.escape(wanted)}(?!\d)", version) is not None


@dataclass(frozen=True)
class ProvideImage(HostStep):
    """Upload an image from an archive, or pull it if ``archive`` is None."""

    image: str
    archive: Archive | None = None

    def __str__(self) -> str:
        return f"upload image {self.image}" if self.archive else f"pull image {self.image}"


@dataclass(frozen=True)
class RemoveImage(HostStep):
    name: str

    def __str__(self) -> str:
        return f"remove image {self.name}"


EngineStep = RestartEngine | UpgradeEngine | ProvideImage | RemoveImage
