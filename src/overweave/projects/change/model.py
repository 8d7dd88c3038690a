"""A change to projects, as a value. `kinds` makes one for each task."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import field
from enum import Enum, auto
from typing import NamedTuple

from overweave.agent.model.drain_mark import Drain
from overweave.core.compose import ComposeSource
from overweave.core.frozen import frozen
from overweave.projects.hosts.placement import Wishes
from overweave.projects.hosts.staying import Staying
from overweave.projects.planning.intent import DRAIN_SECONDS, Cause, OneOffWish, Restore
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.read import Reading
from overweave.projects.releases.history import Target
from overweave.projects.survey.facts import States, find_placement


class Instructions(NamedTuple):
    """The options that every change takes, as the user has typed them. So a refusal's remedy works in each
    task. ``move_data`` is True for all services. Without a ``timeout``, health checks and sites each have
    their own."""

    place: Sequence[str] = ()
    move_data: Sequence[str] | bool = ()
    use_data: Sequence[str] = ()
    start_empty: Sequence[str] = ()
    leave_data: bool = False
    members: Sequence[str] = ()
    no_members: Sequence[str] = ()
    replace_files: Sequence[str] = ()
    delete_files: Sequence[str] = ()
    remove_orphans: bool = False
    timeout: float | None = None
    drain: float = DRAIN_SECONDS
    watch_for: str = ""


@frozen
class Checkout:
    """A project as the user's files have it. The ``forced`` services are recreated in any case. For
    ``drops_settings`` and ``spreads``, see `Intent`."""

    source: ComposeSource
    reading: Reading
    bundle: Bundle = field(repr=False)
    forced: Collection[str] = ()
    drops_settings: bool = False
    spreads: bool = False

    @property
    def name(self) -> str:
        return self.bundle.name

    @property
    def services(self) -> Collection[str]:
        return self.bundle.services.keys()

    @property
    def places(self) -> Wishes:
        return dict(self.source.place)


@frozen
class Kept:
    """A project as the hosts have kept it. None of its jobs runs.

    - ``target``: None for what runs, if no release of that is recorded yet.
    - ``places``: the services that change their hosts.
    - ``left``: the services that stay as they are, although they are not whole.
    - ``stopped``: those that don't run, and are not started on a new host.
    - ``fleet_socket``: the services that get it; None for those that have it.
    - ``source``: the user's files, if there are any. They stand in for what the hosts have lost, if they are
      the same.
    """

    name: str
    states: States = field(repr=False)
    target: Target | None = field(repr=False)
    places: Wishes = field(default_factory=dict)
    left: Collection[str] = ()
    fleet_socket: Collection[str] | None = None
    source: ComposeSource | None = None
    stopped: Collection[str] = ()

    @property
    def services(self) -> Collection[str]:
        return (self.target.versions if self.target else find_placement(self.states)["services"]).keys()


class Networks(Enum):
    """What a change does about the networks, before it touches a service."""

    DEPLOY = auto()
    """Bring the whole fleet in line with the inventory, and prove what is not proven."""
    COMPLETE = auto()
    """Only add what the projects lack. An emergency is no time for the inventory's other news."""
    LEAVE = auto()
    """Neither look at them, nor probe them at the end."""


class HostMark(NamedTuple):
    """What a host is to record in place of its ``former`` mark. None is for one that is not drained."""

    host: str
    drain: Drain | None
    former: Drain | None


class Destination(NamedTuple):
    """The ``goal`` to which a way back takes its ``subject``, both as the user reads them."""

    subject: str
    goal: str

    def describe_arrival(self, *, has_other_files: bool) -> str:
        """Return the line that ends the way back."""
        verb = "still has other files than" if has_other_files else "is back at"
        return f"{self.subject} {verb} {self.goal}"


@frozen
class Change:
    """What is to become of some projects.

    - ``question``: what the user confirms. Without one, they confirm the restarts.
    - ``notes``: what they should know before that, and ``result`` what they are told afterwards.
    - ``destination``: where it leads, if it is a way back that leaves no service behind.
    - ``bystanders``: the services of other projects, which an option may name without any effect.
    - ``reopened``: the drained hosts that may get services.
    - ``staying``: the services that a drain is to leave where they are. Once the projects are read, ``stays``
      has the reason for each of them, and for those that are tied to them.
    - ``undoes_failure``: whether a failure is followed by the way back.
    - ``guards_secrets``: whether it is refused if it would bring back former secrets.
    - ``may_adopt``: whether it may take over what plain Compose has started.
    - ``one_off``, ``pull``, ``builders``, ``kept_releases``, ``moves_tags_back``: see `Intent`.
    """

    cause: Cause
    projects: Sequence[Checkout | Kept]
    instructions: Instructions
    networks: Networks = Networks.COMPLETE
    replaces_network: bool = False
    mark: HostMark | None = None
    restore: Restore | None = None
    question: str = ""
    result: str = ""
    destination: Destination | None = None
    notes: Sequence[str] = ()
    bystanders: Mapping[str, Collection[str]] = field(default_factory=dict)
    reopened: Collection[str] = ()
    staying: Staying = field(default_factory=Staying)
    stays: Mapping[str, str] = field(default_factory=dict)
    undoes_failure: bool = True
    guards_secrets: bool = False
    may_adopt: bool = True
    one_off: OneOffWish | None = None
    pull: bool = False
    builders: Sequence[str] | None = None
    kept_releases: int = 0
    moves_tags_back: bool = False

    @property
    def is_checked(self) -> bool:
        """Whether the sites are visited before it, and a check follows it."""
        return self.networks is not Networks.LEAVE and not self.one_off

    @property
    def release(self) -> int:
        """The number of the kept release to which the first project returns; 0 for none."""
        targets = (project.target for project in self.projects if isinstance(project, Kept))
        return next((target.number for target in targets if target), 0)
