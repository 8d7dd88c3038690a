"""The systemd units that start an engine: whether they failed, and whether systemd has read their latest
files."""

from __future__ import annotations

from overweave.core.command import CommandResult, query
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import parse_properties, parse_uint
from overweave.remote.facts.base.question import define_question

ENGINE_UNITS = ("docker.service", "docker.socket", "containerd.service")


@frozen
class EngineUnitState:
    """The state of a systemd unit that the Docker engine depends on.

    - ``state``, ``result``: the unit's ActiveState and Result.
    - ``restarts``: how often systemd has restarted the unit by itself.
    - ``outdated``: whether the unit's files have changed since systemd read them.
    """

    name: str
    state: str
    result: str
    restarts: int
    outdated: bool


@define_question(
    query(
        *("systemctl", "show", *ENGINE_UNITS),
        *("-p", "Id", "-p", "LoadState", "-p", "ActiveState", "-p", "Result"),
        *("-p", "NRestarts", "-p", "NeedDaemonReload"),
    ),
)
def question(result: CommandResult) -> tuple[EngineUnitState, ...]:
    """Read the state of those `ENGINE_UNITS` that the host has."""
    return tuple(
        EngineUnitState(
            state["Id"],
            state.get("ActiveState", ""),
            state.get("Result", ""),
            parse_uint(state.get("NRestarts", "")) or 0,
            state.get("NeedDaemonReload") == "yes",
        )
        for state in map(parse_properties, result.stdout.split("\n\n"))
        if state.get("Id") in ENGINE_UNITS and state.get("LoadState") == "loaded"
    )
