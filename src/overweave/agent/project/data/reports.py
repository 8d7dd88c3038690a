"""Reports on all data of a project on this host, for a plan."""

from __future__ import annotations

import functools
import json
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.mount_paths import is_anonymous, locate_mount
from overweave.agent.model.placement import LEFT, ProjectRecord
from overweave.agent.model.shipping import WRITABLE
from overweave.agent.model.volumes import WantedVolume
from overweave.agent.project.base.frames import NEED, read_chunks, send_frame
from overweave.agent.project.base.host_project import HostProject

from .contents import DataReport, inspect_data, observe_data
from .places import list_data_keys
from .users import index_mounts

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class WantedData(TypedDict):
    """The data in the user's files.

    - ``kinds``: the kind of scope for each key.
    - ``expected``: the keys whose services the user places here.
    - ``companions``: see `inspect_data`.
    - ``volumes``: by name.
    """

    kinds: Mapping[str, str]
    expected: Sequence[str]
    companions: Sequence[str]
    volumes: Mapping[str, WantedVolume]


class _UserFiles:
    """The signatures of the user's mounted files, by their paths here. There may be many, and most hosts need
    none, so the tool sends them on demand."""

    def __init__(self, record: ProjectRecord) -> None:
        self._record = record

    @functools.cached_property
    def _signatures(self) -> dict[str, str]:
        send_frame(NEED)
        local = json.loads(b"".join(read_chunks()))
        return {locate_mount(self._record, path): signature for path, signature in local.items()}

    def __call__(self, path: str) -> str | None:
        return self._signatures.get(path)


def inspect_all_data(project: HostProject, wanted: WantedData) -> dict[str, DataReport]:
    """Return what lies at each place that the user's files or the host's record name."""
    signatures = _UserFiles(project.record)
    index = index_mounts(project)
    return {
        key: inspect_data(
            project,
            index,
            key,
            wanted["kinds"].get(key, WRITABLE),
            signatures if key in wanted["kinds"] else None,
            checks_seal=_may_be_used(project.record, key, wanted),
            companions=wanted["companions"],
        )
        for key in sorted({*wanted["kinds"], *list_data_keys(project)})
    }


def _may_be_used(record: ProjectRecord, key: str, wanted: WantedData) -> bool:
    """Return whether a service may come to use this host's copy. Only then is its seal worth checking, which
    reads the folders of the whole copy."""
    place = record["placement"]["data"].get(key)
    # As after the rollback of a renamed volume, or if a volume has led elsewhere.
    is_mounted_again = key in wanted["kinds"] and not (place and {*place["hosts"]} - {record["host"]})
    return (
        record["data"].get(key) != LEFT or key in wanted["expected"] or is_anonymous(key) or is_mounted_again
    )


def observe_own_data(project: HostProject, reports: Mapping[str, DataReport]) -> None:
    """Note in the record, without saving it, where this host's data lies, unless it is lost."""
    record = project.record
    placed = [name for name, hosts in record["placement"]["services"].items() if record["host"] in hosts]
    own = (
        key
        for key in reports
        if key in record["data"] or (is_anonymous(key) and parse_key(key).service in placed)
    )
    observe_data(project, [key for key in own if not reports[key]["loss"]])
