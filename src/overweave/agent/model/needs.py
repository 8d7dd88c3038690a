"""The terms in which the tool and a host speak of what a service needs there, and when it is ready."""

from __future__ import annotations

from typing import NamedTuple

ANY_ADDRESS = ("", "0.0.0.0", "::")  # noqa: S104
JOB, AWAITED, SERVER = "job", "awaited", "server"
"""The roles of a service: others wait for its end; others wait for its health; it is known to run for long.
Any other service may also end well at once."""


class Ports(NamedTuple):
    """A range of a host's ports. An empty ``address`` stands for all."""

    address: str
    first: int
    last: int
    protocol: str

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


class HostImage(NamedTuple):
    """An image on a host; all fields are empty if the host lacks it.

    - ``content``: its architecture, a colon, and a digest of its layers and settings. Unlike the ID, this is
      the same in both kinds of image store.
    - ``fetched``: when it was last pulled or tagged, in seconds since the epoch.
    """

    id: str = ""
    content: str = ""
    created: str = ""
    fetched: float = 0

    @property
    def architecture(self) -> str:
        return self.content.partition(":")[0]
