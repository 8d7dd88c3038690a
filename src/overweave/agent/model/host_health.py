"""What a host observes of its projects, and what can be wrong there."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from .comparison import Difference
from .compose_insides import name_first_replica
from .visits import Visit
from .vitals import Vitals

if TYPE_CHECKING:
    from collections.abc import Container, Sequence


NOT_RUNNING, MISPLACED, UNHEALTHY = "placement.missing", "placement.stray", "placement.unhealthy"
CRASHING, RESTARTED, UNFINISHED = "placement.crashing", "placement.restarted", "placement.unfinished"
WRITERS, LOST_DATA, DISK = "placement.writers", "placement.data", "resources.disk"
DIFFERS, UNPINNED, OLD_COPY = "placement.differs", "placement.unpinned", "placement.old-copy"
REDUNDANCY, TOGETHER, HELD = "placement.redundancy", "placement.together", "placement.held"
READ_ONLY, HANGING = "resources.read-only", "resources.hanging"
UNANSWERED, UNEXPECTED, CERTIFICATE = "visits.answer", "visits.listed", "visits.certificate"
PROJECT_CHECKS = ("placement.", "visits.", DISK, READ_ONLY, HANGING)
"""How the names of the rule's checks begin."""
MEGABYTE = 1_000_000
FULL_SHARE, FULL_BYTES, FULL_INODES = 0.05, 32 * MEGABYTE, 100
"""A disk is full if less than both the share and the amount are free. PostgreSQL gives up at 16 MB."""
COVERED_DATA = "is hidden by a disk that has since been mounted at"
HIDDEN_DATA = "is not the folder that its container has mounted"
MISLED_VOLUME = "does not lead to"
NO_STAND_IN = ":own"
"""Follows a name in `HostHealth.serving` if the service is well, and can't stand in for other hosts."""


class Ailment(NamedTuple):
    """Something that is wrong on one host.

    - ``problem``: a predicate for the service, or a whole sentence if there is none.
    - ``container``: the name of the one at fault, if any.
    - ``path``: that of the data or the disk, or the URL of the visit, if it is about one.
    - ``is_doubtful``: a few seconds will show whether it is a fault.
    - ``may_heal``: it may end by itself, if its cause has just gone.
    - ``difference``: that of the container, if it is about one.
    """

    check: str
    is_error: bool
    project: str
    service: str
    problem: str
    container: str = ""
    path: str = ""
    is_doubtful: bool = False
    may_heal: bool = False
    difference: Difference | None = None

    @property
    def line(self) -> str:
        subject = f"service {self.service} of project {self.project} " if self.service else ""
        return subject + self.problem

    @property
    def alias(self) -> str:
        """The name by which `check: accept:` knows the service, whatever its containers' numbers are."""
        return name_first_replica(self.project, self.service) if self.service else self.project


class Disk(NamedTuple):
    """The file system under ``path``, which has the ``content``. Sizes leave out what is reserved.
    ``filler`` says which volume has the most of a full one, if that was asked."""

    path: str
    content: str
    size: int
    free: int
    inodes: int = 0
    free_inodes: int = 0
    is_read_only: bool = False
    hangs: bool = False
    filler: str = ""

    @property
    def lacks_space(self) -> bool:
        return self.free < min(FULL_BYTES, FULL_SHARE * self.size)

    @property
    def lacks_inodes(self) -> bool:
        return self.free_inodes < min(FULL_INODES, FULL_SHARE * self.inodes)

    @property
    def used_share(self) -> float:
        """Of its space or of its inodes, whichever is higher."""
        pairs = ((self.free, self.size), (self.free_inodes, self.inodes))
        return max((1 - free / total for free, total in pairs if total), default=0)


class HostHealth(NamedTuple):
    """What a host has observed of its projects. ``data`` is what is wrong with theirs."""

    containers: Sequence[Vitals] = ()
    data: Sequence[Ailment] = ()
    disks: Sequence[Disk] = ()
    visits: Sequence[Visit] = ()

    @classmethod
    def decode(cls, value: Any) -> HostHealth:
        containers, data, disks, visits = value
        return cls(
            [*map(Vitals.decode, containers)],
            [Ailment(*row) for row in data],
            [Disk(*row) for row in disks],
            [*map(Visit.decode, visits)],
        )

    @property
    def serving(self) -> tuple[str, ...]:
        """The services that serve here or have finished, as by `name_service`, some with `NO_STAND_IN`."""
        names = {
            name_service(c.project, c.service) + NO_STAND_IN * (c.is_entrance or c.has_finished)
            for c in self.containers
            if c.is_ready or c.has_finished
        }
        return tuple(sorted(names))


def name_service(project: str, service: str) -> str:
    return f"{project}/{service}"


def is_served_on(serving: Container[str], project: str, service: str) -> bool:
    """Return whether a host with this `HostHealth.serving` does its part for a service."""
    key = name_service(project, service)
    return key in serving or key + NO_STAND_IN in serving
