"""Decides how the data of each move travels, and holds moves to the other projects that mount it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.host_health import name_service
from overweave.agent.model.mount_paths import is_within
from overweave.agent.project.data.requests import MoveSurvey
from overweave.agent.project.data.sharing import Sharer
from overweave.agent.project.data.sync import FIRST_TO_NEGOTIATE, MIN_VERSION
from overweave.core.errors import Refused, raise_refusals
from overweave.core.wording import format_size
from overweave.projects.survey.facts import States

from .plan import DataPlan, Move


class Transfer(NamedTuple):
    """How the data of a move travels.

    - ``name``: its name in its folder; "." for a whole folder.
    - ``is_small``: it has few files.
    - ``without_rsync``: the hosts for whose sake all of it is copied after the stop.
    - ``negotiates`` and ``keeps_labels``: see `PassSettings`.
    - ``carrier``: the project that copies it, if that is another.
    """

    size: int = 0
    name: str = "."
    is_small: bool = False
    without_rsync: Sequence[str] = ()
    negotiates: bool = True
    keeps_labels: bool = False
    carrier: str = ""


class Mover(NamedTuple):
    """A project of a change, with the new ``hosts`` of its services, and the ``surveys`` of those hosts on
    which its data moves or is set aside."""

    name: str
    states: States
    hosts: Mapping[str, Sequence[str]]
    data: DataPlan
    surveys: Mapping[str, MoveSurvey]

    def locate_source(self, move: Move) -> str:
        return self.states[move.source].get_data(move.source_key).path

    def list_sharers(self, host: str, key: str) -> list[Sharer]:
        return [Sharer(*row) for row in self.surveys[host]["places"][key]["sharers"]]

    def list_onlookers(self, host: str, key: str) -> set[str]:
        """Return all that see some data, also the services of a project that is down."""
        return {
            *self.surveys[host]["places"][key]["onlookers"],
            *(s.name for s in self.list_sharers(host, key)),
        }


class Convoy(NamedTuple):
    """What a project's moves mean within a change.

    - ``is_joint``: it shares moving data with another project, so both stop and start together.
    - ``arriving``: each host and path that some project fills.
    """

    transfers: Mapping[Move, Transfer] = {}
    is_joint: bool = False
    arriving: Collection[tuple[str, str]] = ()
    notes: Sequence[str] = ()

    def get_transfer(self, move: Move) -> Transfer:
        return self.transfers.get(move, Transfer())


def plan_convoys(movers: Sequence[Mover]) -> dict[str, Convoy]:
    """Return each project's part. Raises `Refused` if data would leave a service of another project, or be
    replaced under it."""
    hosts = {name_service(m.name, service): own for m in movers for service, own in m.hosts.items()}
    raise_refusals([refusal for mover in movers for refusal in _list_refusals(mover, hosts)])
    joint = {
        project
        for mover in movers
        for move in mover.data.moves
        for sharer in mover.list_sharers(move.source, move.source_key)
        if _moves_along(sharer, move, hosts)
        for project in (mover.name, sharer.name.partition("/")[0])
    }
    arriving = {
        (move.target, mover.states[move.target].get_data(move.key).path)
        for mover in movers
        for move in mover.data.moves
    }
    convoys = {}
    for mover in movers:
        transfers = {move: _plan_transfer(mover, move, movers) for move in mover.data.moves}
        notes = dict.fromkeys(_list_notes(mover, transfers, hosts))
        convoys[mover.name] = Convoy(transfers, mover.name in joint, arriving, list(notes))
    return convoys


def _moves_along(sharer: Sharer, move: Move, hosts: Mapping[str, Sequence[str]]) -> bool:
    own = hosts.get(sharer.name, ())
    return move.target in own and move.source not in own


def _list_refusals(mover: Mover, hosts: Mapping[str, Sequence[str]]) -> Iterator[Refused]:
    for move in mover.data.moves:
        sharers = mover.list_sharers(move.source, move.source_key)
        staying = [s for s in sharers if not (_moves_along(s, move, hosts) or s.only_watches)]
        if move.source == move.target:
            staying = [sharer for sharer in staying if sharer.can_write]
        if staying:
            yield _refuse_parting(mover, move, [sharer.name for sharer in staying])
    replaced = [(move.target, move.key) for move in mover.data.moves if not move.is_there]
    replaced += ((host, key) for host, key, sets_aside in mover.data.renewals if sets_aside)
    for host, key in replaced:
        arriving = {
            sharer.name
            for move in mover.data.moves
            for sharer in mover.list_sharers(move.source, move.source_key)
            if move.target == host and _moves_along(sharer, move, hosts)
        }
        if names := [
            s.name for s in mover.list_sharers(host, key) if not (s.is_around or s.name in arriving)
        ]:
            yield Refused(
                f"{describe_data(key)} of {mover.name} would be replaced under {', '.join(names)}",
                host=host,
                hint="take another host, or first place that service elsewhere",
            )


def _refuse_parting(mover: Mover, move: Move, names: Sequence[str]) -> Refused:
    services = mover.data.storage[move.key].users
    subject = f"{describe_data(move.source_key)} of {', '.join(services)}"
    ways = [f"take that mount out of {names[0]} first"]
    if move.source != move.target:
        places = " ".join(f"--place {name_service(mover.name, name)}={move.source}" for name in services)
        ways = [
            f"`{places}` keeps them together where they are",
            f"projects that are up move together in a drain of {quote(move.source)}",
        ]
    return Refused(
        f"{subject} can't move, because {', '.join(names)} mounts it, too, and would keep the old copy",
        host=move.source,
        hint="\n  -> ".join(ways),
    )


def _plan_transfer(mover: Mover, move: Move, movers: Sequence[Mover]) -> Transfer:
    found, path = mover.surveys[move.source]["places"][move.source_key], mover.locate_source(move)
    around = [
        (len(other.locate_source(way)), not way.is_there, other.name)
        for other in movers
        for way in other.data.moves
        if (way.source, way.target) == (move.source, move.target)
        and (way is move or way.key == way.source_key)
        and is_within(path, other.locate_source(way))
    ]
    carrier = min(around)[-1] if move.key == move.source_key else mover.name
    versions = {host: tuple(mover.surveys[host]["rsync"]) for host in (move.source, move.target)}
    return Transfer(
        size=found["size"],
        name=found["name"],
        is_small=found["is_small"],
        without_rsync=[host for host, version in versions.items() if not version],
        negotiates=min(versions.values()) >= FIRST_TO_NEGOTIATE,
        keeps_labels=all(mover.surveys[host]["has_selinux"] for host in versions),
        carrier="" if carrier == mover.name else carrier,
    )


def _list_notes(
    mover: Mover, transfers: Mapping[Move, Transfer], hosts: Mapping[str, Sequence[str]]
) -> Iterator[str]:
    for move, transfer in transfers.items():
        data = describe_data(move.source_key)
        if transfer.without_rsync and not (move.is_there or transfer.carrier):
            yield (
                f"{', '.join(mover.data.storage[move.key].users)} is down for the whole copy of {data} "
                f"({format_size(transfer.size)}). With rsync {'.'.join(map(str, MIN_VERSION))} or later on "
                f"{' and '.join(transfer.without_rsync)}, it would stop only for the last changes"
            )
        if readers := _list_misled_readers(mover, move, hosts):
            yield (
                f"{', '.join(readers)} can read {data} on {move.source}, and won't see what is written to it "
                f"after the move; a backup has to run on {move.target}, too"
                if move.source != move.target
                else f"{', '.join(readers)} can read {data}, and goes on to see the old copy"
            )


def _list_misled_readers(mover: Mover, move: Move, hosts: Mapping[str, Sequence[str]]) -> list[str]:
    """Return those that see the source of a move, and won't see its target."""
    own = {name_service(mover.name, name) for name in mover.data.storage[move.key].services}
    present = {
        n for n in mover.list_onlookers(move.target, move.key) if n not in hosts or move.target in hosts[n]
    }
    arriving = {
        name for name, placed in hosts.items() if move.target in placed and move.source != move.target
    }
    return sorted(mover.list_onlookers(move.source, move.source_key) - own - present - arriving)
