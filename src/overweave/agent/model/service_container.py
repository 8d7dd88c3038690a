"""What a host tells of one container of a service."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence


class ServiceContainer(NamedTuple):
    """A container of a service. ``has_finished`` means that it has done a short job, and ended by itself.
    ``image_content`` is that of a `HostImage`, or "" if it is unknown. One that ``is_confined`` runs under
    a label of SELinux."""

    project: str
    service: str
    name: str
    id: str
    state: str
    status: str = ""
    image: str = ""
    image_id: str = ""
    ports: str = ""
    has_volume: bool = False
    has_finished: bool = False
    image_content: str = ""
    is_confined: bool = False

    @property
    def is_running(self) -> bool:
        return self.state == "running"

    @property
    def is_ready(self) -> bool:
        return self.is_running and not self.status.endswith(("(unhealthy)", "starting)"))


def is_replaced(before: Sequence[str], now: Sequence[str]) -> bool:
    """Return whether some container has taken the place of another. More or fewer of them don't count."""
    return bool({*before} - {*now} and {*now} - {*before})
