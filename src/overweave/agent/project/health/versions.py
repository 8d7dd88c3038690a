"""Says which versions of their services a host runs, for the other monitors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from overweave.agent.model.behind import describe_running, list_skipped
from overweave.agent.model.records import RunningVersion
from overweave.agent.project.base.state import get_label, is_of_service
from overweave.agent.project.images.identity import inspect_container_image
from overweave.agent.runtime.engine import EngineClient

from .observer import ObservedProject

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from overweave.agent.model.placement import ProjectRecord


def list_running_versions(
    engine: EngineClient, records: Mapping[str, ProjectRecord], entries: Sequence[Any]
) -> tuple[RunningVersion, ...]:
    """Return the running services, given the engine's list of all containers. Raises `EngineError`.

    Only a host that knows that it was skipped inspects images. Any other still has the history of what it
    runs.
    """
    images: dict[tuple[str, str], list[str]] = {}
    for entry in entries:
        project, service = get_label(entry, "project"), get_label(entry, "service")
        if is_of_service(entry) and entry["State"] == "running" and (record := records.get(project)):
            contents = images.setdefault((project, service), [])
            if (service, record["host"]) in list_skipped(record["placement"]):
                contents.append(
                    inspect_container_image(ObservedProject(project, record, engine), entry).content
                )
    return tuple(
        describe_running(project, records[project], service, contents)
        for (project, service), contents in sorted(images.items())
    )
