"""Gathers the evidence by which an undo gives a service with data its former code, and checks it last."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.comparison import COMMAND, DATA, MOUNT, VARIABLE, compare_container
from overweave.agent.model.members import has_members
from overweave.agent.model.shapes import Shape, read_container
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.containers.processes import runs_only_stock_server
from overweave.agent.project.data.census import (
    Census,
    compare_censuses,
    has_census,
    read_former_starts,
    remove_censuses,
)
from overweave.agent.project.images.identity import inspect_container_image, inspect_image, read_image
from overweave.agent.runtime.serving import hide_containers

from .hooks import read_stop_hooks, run_hooks
from .replacement import drain_containers
from .stopping import stop_containers

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from overweave.agent.project.comparison.recording import Definitions


def _get_released_images(project: HostProject, service: str) -> list[str]:
    """Return the contents of the image with which a service was last whole."""
    version = project.record["history"]["running"].get(service)
    return version["images"].get("", []) if version else []


def _list_unreleased(project: HostProject, service: str) -> list[Any]:
    """Return a service's containers that have another image than that, or have started with other code."""
    released, last = _get_released_images(project, service), project.record["started"].get(service)
    former = read_former_starts(project, service) if last and last.get("has_other_code") else {}

    def is_unreleased(entry: Any) -> bool:
        if inspect_container_image(project, entry).content not in released:
            return True
        container: Any = project.engine.get(f"/containers/{entry['Id']}/json") if former else None
        return bool(container) and container["State"]["StartedAt"] != former.get(entry["Id"])

    return [*filter(is_unreleased, project.list_entries([service]))]


def _may_get_other_code(
    project: HostProject, service: str, wanted: Shape | None, containers: Sequence[Any]
) -> bool:
    """Return whether a service may run other code after its start. That can also come from a mount, or be
    chosen by a command or a variable."""
    if not (wanted and wanted.get("image")):
        return True
    if inspect_image(project, wanted["image"]).content not in _get_released_images(project, service):
        return True
    if all(map(runs_only_stock_server, containers)):
        return False
    reals = (read_container(container, read_image(project, container["Image"])) for container in containers)
    aspects = {found.aspect for real in reals for found in compare_container(real, wanted)}
    return service in project.record["outdated"] or not aspects.isdisjoint((COMMAND, VARIABLE, MOUNT, DATA))


class CensusTaker:
    """Takes the censuses of one request."""

    def __init__(self, project: HostProject) -> None:
        self._project = project
        self._waiting: dict[str, Census] = {}
        self._threads: list[threading.Thread] = []

    def list_files(
        self, definitions: Definitions, starting: Collection[str], compared: Collection[str]
    ) -> None:
        """List the files of those ``compared`` services that may leave the code of their release. The other
        ``starting`` ones need no census any more."""
        project = self._project
        remove_censuses(project, project.record["started"].keys() - ({*starting} - {*compared}))
        for name in compared:
            entries = project.list_entries([name])
            if not entries or has_census(project, name) or _list_unreleased(project, name):
                continue
            containers = [*filter(None, (project.engine.get(f"/containers/{e['Id']}/json") for e in entries))]
            if _may_get_other_code(project, name, definitions.read(name), containers):
                self._waiting[name] = Census(project, name, containers)
                self._waiting[name].list_files()

    def note_start(self, services: Collection[str]) -> None:
        """Have the censuses of some services saved. It returns at once, so that they are down no longer."""
        for name in self._waiting.keys() & services:
            self._project.record["started"][name]["has_other_code"] = True
            self._threads.append(
                threading.Thread(target=self._waiting.pop(name).save, args=(time.time_ns(),))
            )
            self._threads[-1].start()

    def finish(self) -> None:
        for thread in self._threads:
            thread.join()


def stop_unless_changed(project: HostProject, services: Iterable[str]) -> None:
    """Stop the containers of a failed release, and compare their files once more: a server such as Redis
    writes only when it stops. If one has changed, start them all again, and raise `Failure`."""
    entries = _list_compared(project, services)
    running = {
        name: [entry["Id"] for entry in own if entry["State"] in ("running", "restarting")]
        for name, own in entries.items()
    }
    if not (ids := [key for own in running.values() for key in own]):
        return
    placed = project.record["placement"]["services"]
    try:
        # The other hosts' replicas get the requests meanwhile.
        if shared := [key for name, own in running.items() if placed.get(name, [])[1:] for key in own]:
            drain_containers(shared, 0)
        for name, own in running.items():
            run_hooks(read_stop_hooks(project, name), own)
        stop_containers(project, ids)
    finally:
        hide_containers(())
    for name, change in compare_censuses(project, entries).items():
        if change:
            _restore_tag(project, (entry for own in entries.values() for entry in own))
            run_program("the containers can't be started", "docker", "start", *ids)
            raise Failure(f"service {name} can't go back, because {change}")


def _list_compared(project: HostProject, services: Iterable[str]) -> dict[str, list[Any]]:
    """Return the unreleased containers of the services that have a census, and of those that write to the
    same data. These go back later, and must not write once old code has started on it."""
    placement = project.record["placement"]
    entries = {name: _list_unreleased(project, name) for name in services if has_census(project, name)}
    returning = {name for name, own in entries.items() if own}
    for place in placement["data"].values():
        writers = {name for name, _ in place["mounts"]}
        for name in writers - entries.keys() if writers & returning else ():
            # A member stops only in its turn.
            if has_census(project, name) and not has_members(placement, name):
                entries[name] = _list_unreleased(project, name)
    return entries


def _restore_tag(project: HostProject, entries: Iterable[Any]) -> None:
    """Let the name of some containers' image mean that again. The undo may have moved it to the former."""
    for entry in entries:
        if container := project.engine.get(f"/containers/{entry['Id']}/json"):
            run_program("", "docker", "tag", container["Image"], container["Config"]["Image"])
