"""The terms in which the tool and a host speak of what a service needs there, and when it is ready."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypedDict

if TYPE_CHECKING:
    from collections.abc import Sequence

ANY_ADDRESS = ("", "0.0.0.0", "::")  # noqa: S104
JOB, AWAITED, SERVER = "job", "awaited", "server"
"""The roles of a service: others wait for its end; others wait for its health; it is known to run for long.
Any other service may also end well at once."""
MEMBER = "member"
"""The role of one that has served, and may be unhealthy for as long as its cluster takes to recover."""
MISSING, EMPTY, FOLDER, FILE = "missing", "empty", "folder", "file"
"""What a host has at a mounted path. Docker makes an empty folder for one that is missing. A socket and a
device count as files."""
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "i386": "386", "armhf": "arm", "armel": "arm"}
"""Docker's words for the kernel's and the distributions'."""


class Ports(NamedTuple):
    """A range of a host's ports. An empty ``address`` stands for all."""

    address: str
    first: int
    last: int
    protocol: str

    @property
    def size(self) -> int:
        return self.last - self.first + 1

    def overlaps(self, other: Ports) -> bool:
        addresses = {self.address, other.address}
        families = {":" in address for address in addresses if address}
        return (
            self.protocol == other.protocol
            and max(self.first, other.first) <= min(self.last, other.last)
            and (len(addresses) == 1 or (len(families) == 1 and not addresses.isdisjoint(ANY_ADDRESS)))
        )


class Holder(NamedTuple):
    """What has a port or a container's name. ``project`` and ``service`` are "" unless Compose started it."""

    description: str
    project: str = ""
    service: str = ""


class Needs(TypedDict):
    """What the services need of a host: free `Ports`, free containers' ``names``, and existing ``paths`` and
    ``volumes``. Docker would create the ``mounted`` paths, as empty folders. Others may have their names on
    the ``networks``. Compose reads the ``line_files`` there."""

    ports: Sequence[tuple[str, int, int, str]]
    paths: Sequence[str]
    names: Sequence[str]
    volumes: Sequence[str]
    mounted: Sequence[str]
    networks: Sequence[str]
    line_files: Sequence[str]


class Inputs(TypedDict):
    """What goes into `Started.inputs`: the host's own files that a service reads, and the images that it
    mounts."""

    paths: Sequence[str]
    images: Sequence[str]


class HostImage(NamedTuple):
    """An image on a host; all fields are empty if the host lacks it.

    - ``content``: its architecture, a colon, and a digest of its layers and settings. Unlike the ID, this is
      the same in both kinds of image store.
    - ``fetched``: when it was last pulled or tagged, in seconds since the epoch.
    - ``is_composed``: Compose has built it, somewhere.
    - ``volumes``: the targets that it declares by VOLUME.
    """

    id: str = ""
    content: str = ""
    created: str = ""
    fetched: float = 0
    is_composed: bool = False
    volumes: Sequence[str] = ()

    @property
    def architecture(self) -> str:
        return self.content.partition(":")[0]


class ImageDescription(TypedDict):
    """What another host needs to find an image, or to tell that it has got it. ``content`` is as in
    `HostImage`, and ``references`` are its names with a registry's digest. ``sources`` is the digest of
    those from which `up` has built it, or ""."""

    id: str
    content: str
    layers: list[str]
    platform: str
    references: list[str]
    sources: str


class BuildOrder(TypedDict):
    """The build of one service. ``digest`` is that of its sources, and ``pull`` renews its ``bases``."""

    service: str
    images: Sequence[str]
    digest: str
    bases: Sequence[str]
    pull: bool
