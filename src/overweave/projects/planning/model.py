"""The plan for one project, with all that reports and later stages need to know of it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import field
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.placement import Deployment
from overweave.checks.doctor.proxies import Located
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.projects.addresses.promises import Demand
from overweave.projects.data.plan import Move
from overweave.projects.data.stages import DataStages
from overweave.projects.hosts.members import Sets
from overweave.projects.hosts.placement import Place
from overweave.projects.images.plan import ImagePlan
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States
from overweave.remote.steps import Plan, make_plan

from .detours import NO_DETOURS, Detours
from .holds import HoldOutlook
from .members import SetChange
from .outcomes import (
    HostFiles,
    Outcomes,
)
from .placement_notes import EmptyHosts
from .starts import Starts
from .strategy import Strategy

if TYPE_CHECKING:
    from overweave.projects.adoption.model import Adoption


class Guess(NamedTuple):
    """The ``volumes`` that a plan takes an ``image`` to declare, which a ``host`` has yet to get."""

    host: str
    image: str
    volumes: Sequence[str] | None


@frozen
class ProjectPlan:
    """``preparation`` touches nothing that runs, so that of all projects comes first. The ``records``, the
    ``data_stages`` and the ``rollout`` follow it.

    - ``is_joint``: see `Convoy`.
    - ``guesses``: by service with data, or with further hosts.
    - ``changes_data``: it does more to data than to move it.
    - ``moving``: the source and the target of each service that stops for a move.
    - ``moves``: those of its data.
    - ``variables``, ``attachments``: the variables, and the files of secrets and configs, that change.
    - ``warnings``: why the application may not answer.
    - ``strategies``: that of each running service that is updated.
    - ``unfollowed``: the services that some client may lose when their addresses change.
    - ``demands``: the addresses that the services which start need.
    - ``reasons``: why each service starts on each host.
    - ``lost_hosts``: those that a service with data has left while they were away.
    - ``members``: the project's sets, and ``sets`` what the run does to each.
    - ``in_turns``: the updated services whose containers, or whose fellow members, don't all stop at once.
    - ``endangered``: each service and host with containers that the run may remove, and Compose would not.
    - ``rereading``: the services that see a changed file.
    - ``new_images``: the name of the former image and of the next, for each service that gets another.
    - ``is_spread``: `--spread` has chosen the places.
    - ``adoption``: of the services that plain Compose has started.
    """

    bundle: Bundle = field(repr=False)
    places: Mapping[str, Place]
    preparation: Plan
    records: Plan
    data_stages: DataStages
    rollout: Plan
    is_joint: bool
    guesses: Mapping[str, Guess]
    notes: Sequence[str]
    containers: Sequence[Located] = field(repr=False)
    moving: Mapping[str, tuple[str, str]]
    moves: Sequence[Move]
    files: Sequence[HostFiles]
    variables: Sequence[str]
    attachments: Sequence[str]
    last_deployed: Deployment | None
    images: ImagePlan = field(repr=False)
    warnings: Sequence[Finding]
    states: States = field(repr=False)
    strategies: Mapping[str, Strategy]
    unfollowed: Collection[str]
    demands: Sequence[Demand] = field(repr=False)
    started: Collection[str]
    reasons: Starts
    changes_data: bool
    lost_hosts: Collection[str]
    outcomes: Outcomes
    adoption: Adoption | None = field(default=None, repr=False)
    detours: Detours = NO_DETOURS
    holds: HoldOutlook = field(default_factory=HoldOutlook)
    is_spread: bool = False
    empty_hosts: EmptyHosts = field(default_factory=EmptyHosts)
    members: Sets = ()
    sets: Sequence[SetChange] = field(default=(), repr=False)
    in_turns: Collection[str] = ()
    endangered: Collection[tuple[str, str]] = ()
    rereading: Set[str] = frozenset()
    new_images: Mapping[str, tuple[str, str]] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.bundle.name

    @property
    def changes(self) -> Plan:
        return make_plan(*self.records.stages, *self.data_stages, *self.rollout.stages)

    @property
    def hosts(self) -> dict[str, tuple[str, ...]]:
        return {name: place.hosts for name, place in self.places.items()}
