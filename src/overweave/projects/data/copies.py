"""Says in which state each host's copy of some data is. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple

from overweave.agent.model.host_health import COVERED_DATA
from overweave.agent.model.placement import LEFT, PARTIAL, TOUCHED, DataPlace
from overweave.core.wording import format_time
from overweave.projects.survey.facts import DataState, States

WIPED = "is gone, and so are the project's records"


class State(Enum):
    VALID = auto()
    EMPTY = auto()
    """It is the valid one, and has no data yet."""
    LOST = auto()
    """It was the valid one, and has vanished."""
    AWAY = auto()
    """It is the valid one, on a host that is not among those of this run."""
    OUTDATED = auto()
    """It was left behind, or has arrived and was not used."""
    CHANGED = auto()
    """It was outdated, and somebody has written to it since."""
    FOREIGN = auto()
    """`up` has never used it."""
    NOTHING = auto()


VALID_STATES = (State.VALID, State.EMPTY, State.LOST, State.AWAY)


class Copy(NamedTuple):
    host: str
    state: State
    data: DataState = DataState()
    mark: str = ""


def find_copies(states: States, key: str, place: DataPlace, *, is_writable: bool) -> dict[str, Copy]:
    """Return the copy of each host. What no service can write is not missed when it is gone."""
    copies = {host: Copy(host, State.AWAY) for host in place["hosts"] if is_writable and host not in states}
    for host, state in states.items():
        data, mark = state.get_data(key), state.record["data"].get(key, "")
        if host in place["hosts"] and not (state.has_record or data.has_data or data.users):
            data = data._replace(loss=WIPED)
        data = data if is_writable else data._replace(loss="")
        copies[host] = Copy(host, _find_state(host, data, mark, place), data, mark)
    return copies


def _find_state(host: str, data: DataState, mark: str, place: DataPlace) -> State:
    is_started_by_hand = mark == LEFT and data.is_being_written
    if host in place["hosts"] and (mark not in (LEFT, PARTIAL) or is_started_by_hand):
        if data.loss:
            return State.LOST
        return State.VALID if data.has_data else State.EMPTY
    if not data.has_data:
        return State.NOTHING
    if not mark and host not in place["outdated"]:
        return State.FOREIGN
    if data.seal == TOUCHED or mark == PARTIAL:
        return State.CHANGED
    return State.OUTDATED


def join_hosts(copies: Iterable[Copy], separator: str = ", ") -> str:
    return separator.join(dict.fromkeys(copy.host for copy in copies))


def describe_gap(copy: Copy) -> str:
    """Say what a service would miss on a copy that is not the valid one."""
    if copy.data.loss.startswith(COVERED_DATA):
        return "as the new disk has it, without the data under that"
    if copy.state is State.LOST:
        return "without the data that it had there"
    if not (until := copy.data.current_until):
        return "without what was written elsewhere"
    if copy.state is State.FOREIGN:
        return f"last written {format_time(until)}, and without what was written elsewhere"
    return f"without what was written since {format_time(until)}"
