"""Makes an empty record of a project, and brings a saved one to the present format."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any

from .members import guess_sets
from .placement import STATE_FOLDER, Deployment, Placement, ProjectRecord, make_empty_settings
from .releases import complete_history, make_empty_history

if TYPE_CHECKING:
    from collections.abc import Mapping


FORMAT_VERSION = 3
"""Raise it whenever a build that ignores a new field of the record would do harm: such a build then refuses
the project. Format 1 has grown from 9 to 18 fields, so its readers can't be told apart."""
NEWER_FORMAT = "a newer Overweave has written it"


def make_empty_record() -> ProjectRecord:
    placement = Placement(
        serial=0,
        written=0,
        services={},
        dependencies={},
        jobs=[],
        stateful=[],
        network_owners={},
        exclusive=[],
        fleet_socket=[],
        separate_data=[],
        divided=[],
        members=[],
        listed_members=[],
        non_members=[],
        told_members=[],
        member_numbers={},
        named_members={},
        host_names={},
        detour_clients=[],
        detour_exceptions=[],
        detoured=[],
        declines_holds=False,
        hold_exceptions=[],
        builders=[],
        published={},
        is_down=False,
        data={},
        views={},
        behind={},
        abandoned={},
        held=[],
        visits=make_empty_settings(),
    )
    return ProjectRecord(
        version=FORMAT_VERSION,
        placement=placement,
        host="",
        folder="",
        pins={},
        data={},
        details={},
        writable=[],
        exposed=[],
        started={},
        down_variables={},
        outdated=[],
        built={},
        bases={},
        pulled={},
        kept_images={},
        own_images={},
        pulled_images={},
        journal={},
        rescues={},
        history=make_empty_history(),
        deployed=Deployment(time=0, who="", folder=""),
        answered=[],
    )


def complete_record(saved: Any) -> ProjectRecord:
    """Return a saved record in the present format, with the fields that earlier builds did not write. Raises
    `ValueError` if it is damaged, or of a newer format."""
    version = saved.get("version") if isinstance(saved, dict) else None
    if not isinstance(version, int) or version < 1:
        raise ValueError("it has no version")
    if version > FORMAT_VERSION:
        raise ValueError(NEWER_FORMAT)
    if "placement" not in saved:
        raise ValueError("it has no placement")
    empty = make_empty_record()
    record: ProjectRecord = _complete_fields(saved, empty)
    record["placement"] = _complete_fields(record["placement"], empty["placement"])
    record["placement"]["visits"] = _complete_fields(record["placement"]["visits"], make_empty_settings())
    if "members" not in saved["placement"]:
        try:
            record["placement"]["members"] = guess_sets(record["placement"])
        except (LookupError, TypeError) as e:
            raise ValueError("its field `data` is damaged") from e
    record["history"] = complete_history(_complete_fields(record["history"], empty["history"]))
    record["version"] = FORMAT_VERSION
    return record


def _complete_fields(saved: Mapping[str, object], empty: Mapping[str, object]) -> Any:
    """Return the saved fields, and the ``empty`` value of each missing one. Raises `ValueError`."""
    for name, default in empty.items():
        kind = (int, float) if isinstance(default, (int, float)) else type(default)
        if default is not None and not isinstance(saved.get(name, default), kind):
            raise ValueError(f"its field `{name}` is damaged")
    return {**empty, **saved}


def locate_record(project: str) -> str:
    return f"{STATE_FOLDER}/{project}.json"


def describe_damage(project: str, damage: str) -> str:
    """Return the message for a record that can't be read for this reason."""
    return f"the record of project {project}, {locate_record(project)}, can't be read: {damage}"


def advise_on_damage(project: str, damage: str) -> str:
    """Return the remedy for a record that can't be read for this reason."""
    if damage == NEWER_FORMAT:
        return "use that Overweave, or a later one, for this project"
    path = locate_record(project)
    return (
        f"run `sudo mv {shlex.quote(path)} {shlex.quote(f'{path}.damaged')}` there, and then `overweave up`, "
        "which writes a new record"
    )
