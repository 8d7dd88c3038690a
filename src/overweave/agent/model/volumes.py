"""What Docker is told when it creates a volume. It applies none of that to a volume that exists."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

LOCAL = "local"
DEFAULT_FLAGS = ("", "rw", "defaults")
REPLACEABLE, OTHER_DATA, NOT_OURS = "replaceable", "other data", "not ours"
"""What it means to make a volume anew: no data is left behind that the rules for data don't see; only the
user knows whether the new one has the data; removing it would delete data, or it is somebody else's."""


class VolumeDefinition(NamedTuple):
    """A volume's `driver` and `driver_opts`. The ``options`` may have a password."""

    driver: str
    options: Mapping[str, str]

    @property
    def is_plain(self) -> bool:
        return self.driver == LOCAL and not self.options

    @property
    def has_own_folder(self) -> bool:
        """Whether its data lies among Docker's files, and goes when it is removed."""
        return self.driver == LOCAL and not self.options.get("device")

    @property
    def folder(self) -> str:
        """The folder to which it is bound; "" if it isn't."""
        return self.options.get("device", "") if "bind" in self.options.get("o", "") else ""

    @property
    def flags(self) -> set[str]:
        return set(self.options.get("o", "").split(",")).difference(DEFAULT_FLAGS)

    @property
    def source(self) -> tuple[str, ...]:
        """What decides which data it shows."""
        servers = sorted(flag for flag in self.flags if flag.startswith(("addr=", "ip=")))
        return self.driver, self.options.get("device", "").rstrip("/"), *servers

    def describe(self) -> str:
        """Say what kind of volume it is, without any secret."""
        if self.driver != LOCAL:
            return f"a volume of the driver {self.driver}"
        if self.folder:
            return f"bound to {self.folder}"
        if self.has_own_folder:
            return "a volume with options" if self.options else "a plain volume"
        return f"a mount of {' '.join(self.source[1:])}"


def read_volume_definition(volume: Any) -> VolumeDefinition:
    """Return a volume's definition, given the engine's inspection of it."""
    return VolumeDefinition(volume["Driver"], volume["Options"] or {})


class WantedVolume(TypedDict):
    """A named volume of the user's files, unless it is external.

    - ``key``: that of the place to which it is to lead.
    - ``options``: None stands for a value that only the host's Compose knows.
    - ``mounts``: the service and the target of each writable mount.
    """

    key: str
    driver: str
    options: Mapping[str, str | None]
    mounts: Sequence[Sequence[str]]


class Misdirection(TypedDict):
    """The ``mounts`` have led to the data with the ``real`` key, and not to the ``assumed`` one."""

    assumed: str
    real: str
    mounts: list[list[str]]


class VolumeReport(TypedDict):
    """How a host's volume compares with a `WantedVolume`.

    - ``verdict``: "" if it is as wanted, or missing. Otherwise, ``difference`` is a predicate for it.
    - ``users``: the name of each container that has it, with its service if that is the project's.
    """

    verdict: str
    difference: str
    users: Sequence[tuple[str, str]]
    misdirection: Misdirection | None
