"""Plans the stages in which data moves or is set aside. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from overweave.agent.model.compose_insides import PROJECT_LABEL, name_label
from overweave.agent.model.data_keys import (
    make_volume_key,
)
from overweave.core.grouping import group_by_key
from overweave.projects.reading.model import Bundle
from overweave.projects.steps.services import RemoveServices, StopForMove, list_copied
from overweave.projects.survey.facts import States
from overweave.remote.steps import Stage, Step

from .copying import CatchUp, CopyAhead, CopyData, MoveStep
from .plan import DataPlan, Move
from .room import Landing
from .steps import CheckRoom, ClearWay, RenewPlace, ReplaceVolume
from .transfers import Convoy

WHY = "its data moves"


class DataStages(NamedTuple):
    """The stages between the records and the starts. Until the ``handover`` has removed a source's
    containers, its host starts them again if the run fails or is lost."""

    catching_up: Stage
    stop: Stage
    data: Stage
    shared_data: Stage
    handover: Stage
    volumes: Stage


def join_data_stages(projects: Sequence[DataStages]) -> Iterator[Stage]:
    """Yield stages in which several projects move at once."""
    for stages in zip(*projects, strict=True):
        yield replace(stages[0], steps=tuple(step for stage in stages for step in stage.steps))


def list_stopping(data: DataPlan, local: Mapping[str, Collection[str]]) -> dict[str, list[str]]:
    """Return the services that stop for a move, by source. ``local`` has those that are placed on each
    host."""
    stopping: dict[str, set[str]] = {}
    for move in data.moves:
        names = {name for name, hosts in data.moving.items() if hosts == (move.source, move.target)}
        staying = local[move.source] if move.key == move.source_key else ()
        stopping.setdefault(move.source, set()).update(names.difference(staying))
    return {host: sorted(names) for host, names in stopping.items()}


@dataclass
class MovePlanner:
    bundle: Bundle
    states: States
    data: DataPlan
    convoy: Convoy
    landings: Mapping[Move, Landing]

    def plan_room_checks(self) -> Iterator[Step]:
        for target, moves in group_by_key((move.target, move) for move in self._list_copied()).items():
            sizes = {move.key: self._get_landing(move).growth for move in moves}
            why = "a full disk would leave the service stopped"
            yield CheckRoom(target, why, self.bundle.remote, sizes, self.states[target].paths)

    def plan_first_copies(self) -> Iterator[Stage]:
        yield Stage("room", tuple(self._clear_ways()))
        yield Stage(
            "copy", self._make_steps(CopyAhead, "its service stops only for the rest", self._list_early())
        )

    def _get_landing(self, move: Move) -> Landing:
        return self.landings.get(move) or Landing(self.convoy.get_transfer(move).size)

    def _clear_ways(self) -> Iterator[Step]:
        for move in self._list_copied():
            if (landing := self._get_landing(move)).needs_preparation:
                why = (
                    "the data in use was copied from it"
                    if landing.base
                    else "no copy may replace a better one"
                )
                yield from self._make_steps(partial(ClearWay, landing=landing), why, [move])

    def plan_stages(
        self, stopping: Mapping[str, Sequence[str]], exclude_services: Callable[[str, Collection[str]], Step]
    ) -> DataStages:
        """``exclude_services`` takes services out of a host's Compose files, so that nobody starts them there
        meanwhile."""
        remote, moves, why = self.bundle.remote, self.data.moves, "its service needs it here"
        renewals = (
            RenewPlace(host, "you have said so", remote, key, aside)
            for host, key, aside in self.data.renewals
        )
        carried = [move for move in moves if not move.is_there and self.convoy.get_transfer(move).carrier]
        handovers = (
            RemoveServices(
                host,
                WHY,
                remote,
                names,
                (),
                [m.source_key for m in moves if m.source == host],
                False,
                copied=list_copied(self.bundle),
            )
            for host, names in stopping.items()
        )
        # Docker removes no volume that a container has, even a stopped one.
        volumes = (ReplaceVolume(c.host, f"it {c.difference}", remote, c) for c in self.data.volumes)
        return DataStages(
            Stage("catch up", self._make_steps(CatchUp, "that shortens the stop", self._list_early())),
            Stage("stop", tuple(self._plan_stops(stopping, exclude_services)), guarded=True),
            Stage("data", (*self._make_steps(CopyData, why, self._list_copied()), *renewals)),
            Stage("shared data", self._make_steps(CopyData, why, carried)),
            Stage("handover", tuple(handovers), commits=True),
            Stage("volumes", tuple(volumes)),
        )

    def _list_copied(self) -> list[Move]:
        moves = self.data.moves
        return [move for move in moves if not (move.is_there or self.convoy.get_transfer(move).carrier)]

    def _list_early(self) -> list[Move]:
        return [move for move in self._list_copied() if not self.convoy.get_transfer(move).without_rsync]

    def _make_steps(self, kind: Callable[..., MoveStep], why: str, moves: Sequence[Move]) -> tuple[Step, ...]:
        return tuple(
            kind(
                move.target,
                why,
                self.bundle.remote,
                move,
                self.convoy.get_transfer(move),
                _make_labels(self.bundle, move),
                {host: self.states[host].paths for host in (move.source, move.target)},
            )
            for move in moves
        )

    def _plan_stops(
        self, stopping: Mapping[str, Sequence[str]], exclude_services: Callable[[str, Collection[str]], Step]
    ) -> Iterator[Step]:
        remote = self.bundle.remote
        for host, names in stopping.items():
            state = self.states[host]
            ids = [container.id for container in state.list_containers(*names) if container.is_running]
            yield StopForMove(host, WHY, remote, names, state.list_running(names), ids)
            if state.has_files:
                yield exclude_services(host, names)
        for host, names in group_by_key(sorted(self.data.replaced)).items():
            state = self.states[host]
            if found := [n for n in names if state.list_containers(n) and n not in stopping.get(host, ())]:
                yield RemoveServices(
                    host,
                    "the data changes",
                    remote,
                    found,
                    state.list_running(found),
                    copied=list_copied(self.bundle),
                )


def _make_labels(bundle: Bundle, move: Move) -> dict[str, str] | None:
    """Return the labels by which Compose takes a renamed volume for its own; None if the source has them."""
    if move.key == move.source_key:
        return None
    mounts = (mount for service in bundle.services.values() for mount in service.mounts.values())
    names = [mount.written["source"] for mount in mounts if mount.key == move.key]
    is_default_name = names and move.key == make_volume_key(f"{bundle.name}_{names[0]}")
    return {PROJECT_LABEL: bundle.name, name_label("volume"): names[0]} if is_default_name else {}
