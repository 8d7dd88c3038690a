"""Reads the state of one of Overweave's systemd units."""

from __future__ import annotations

from posixpath import basename

from overweave.core.command import Query, query_file
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import parse_properties

STATE_PROPERTIES = "UnitFileState,ActiveState,SubState"
"""The properties that `parse_unit_state` needs from ``systemctl show -p``."""


@frozen
class UnitState:
    """What systemd says about a unit. ``sub_state`` is a word such as ``running`` or ``auto-restart``."""

    enabled: bool
    active: bool
    failed: bool
    sub_state: str


def build_unit_state_query(unit_file: str) -> Query:
    """Build the ``systemctl show`` query for the unit at the path ``unit_file``. If that file is missing,
    the query skips systemctl to save time, and prints nothing."""
    return query_file(f'systemctl show "$2" -p {STATE_PROPERTIES}', unit_file, basename(unit_file))


def parse_unit_state(text: str) -> UnitState:
    """Parse the `STATE_PROPERTIES` of one unit, and ignore all other lines."""
    properties = parse_properties(text)
    return UnitState(
        enabled=properties.get("UnitFileState") == "enabled",
        active=properties.get("ActiveState") == "active",
        failed=properties.get("ActiveState") == "failed",
        sub_state=properties.get("SubState", ""),
    )
