"""Finds the containers that still see a copy of data which its service has left."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.host_health import OLD_COPY, Ailment
from overweave.agent.model.placement import LEFT, ProjectRecord
from overweave.agent.project.base.state import get_label, get_name, is_of_service
from overweave.agent.project.data.onlookers import list_onlookers
from overweave.agent.project.data.places import Place, is_shared

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence


def list_left_data(record: ProjectRecord) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield the key of each copy on this host whose service writes on other hosts now, with those."""
    for key, place in record["placement"]["data"].items():
        mark, hosts = record["data"].get(key), place["next"] or place["hosts"]
        is_left = mark == LEFT or (mark and record["host"] not in place["hosts"])
        if is_left and hosts and record["host"] not in hosts and place["mounts"]:
            yield key, hosts


def find_misled_readers(
    project: str,
    key: str,
    hosts: Sequence[str],
    place: Place,
    records: Mapping[str, ProjectRecord],
    entries: Sequence[Any],
) -> Iterator[Ailment]:
    """Yield a warning for each container that sees an old copy, unless its service is also on the ``hosts``
    of the valid one."""
    if not os.path.exists(place.path) or is_shared(key, place):
        return
    service = records[project]["placement"]["data"][key]["mounts"][0][0]
    for entry in list_onlookers(entries, place.path):
        record = records.get(get_label(entry, "project")) if is_of_service(entry) else None
        placed = record["placement"]["services"].get(get_label(entry, "service"), ()) if record else ()
        if not {*hosts} <= {*placed}:
            name = get_name(entry)
            problem = f"has moved to {', '.join(hosts)}, and {name} sees the old copy of {describe_data(key)}"
            yield Ailment(OLD_COPY, False, project, service, problem, name, place.path)
