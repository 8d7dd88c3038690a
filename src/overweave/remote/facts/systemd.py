"""The systemd units that start an engine: whether they failed, and whether systemd has read their latest
files."""

from __future__ import annotations

from overweave.core.command import Result, query
from overweave.core.frozen import frozen

from .parsing import number, properties
from .question import asks

UNITS = ("docker.service", "docker.socket", "containerd.service")


@frozen
class Service:
    """``restarts`` counts how often systemd restarted the unit by itself. ``outdated``: the unit's files have
    changed since systemd read them."""

    name: str
    state: str
    result: str
    restarts: int
    outdated: bool


@asks(
    query(
        *("systemctl", "show", *UNITS),
        *("-p", "Id", "-p", "LoadState", "-p", "ActiveState", "-p", "Result"),
        *("-p", "NRestarts", "-p", "NeedDaemonReload"),
    ),
)
def question(result: Result) -> tuple[Service, ...]:
    """The units of `UNITS` that the host has."""
    return tuple(
        Service(
            state["Id"],
            state.get("ActiveState", ""),
            state.get("Result", ""),
            number(state.get("NRestarts", "")) or 0,
            state.get("NeedDaemonReload") == "yes",
        )
        for state in map(properties, result.stdout.split("\n\n"))
        if state.get("Id") in UNITS and state.get("LoadState") == "loaded"
    )
