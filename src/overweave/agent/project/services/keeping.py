"""Keeps what a service's containers have written, when a start would replace them and plain Compose would
not."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any, Sequence, TypedDict

from overweave.agent.model.placement import ADOPTED_SETTINGS, Started
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import get_label
from overweave.agent.project.containers.written_files import Copied, survey_written_files
from overweave.agent.project.data.rescues import rescue_files
from overweave.agent.project.images.identity import inspect_container_image, inspect_image
from overweave.agent.runtime.serving import hide_containers

from .hooks import read_stop_hooks, run_hooks
from .replacement import Rollout, RolloutOrder, drain_containers, restart_in_turns
from .stopping import stop_containers, stop_with_compose

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from overweave.agent.project.comparison.recording import Definitions

    from .starts import Starter


class KeepingOrder(TypedDict):
    """What the tool says of the services that start.

    - ``replicas``: how many containers each is to have here.
    - ``overlapping``: those whose `update_config` has them start first, so that none can restart in place.
    - ``returning``: those that come back after a drain or a failure, and get the files that they have left.
    - ``compared``: those that an undo gives their former code only if their files are unchanged.
    - ``is_undo``: they go back after a failure.
    """

    copied: Copied
    replicas: dict[str, int]
    overlapping: Sequence[str]
    returning: Sequence[str]
    compared: Sequence[str]
    is_undo: bool


def is_edited(last: Started | None, wanted: Started) -> bool:
    """Return whether the user has changed a service's settings. An adoption only words them anew."""
    if not last or any(start["settings"].startswith(ADOPTED_SETTINGS) for start in (last, wanted)):
        return False
    return (last["settings"], last.get("inputs", wanted["inputs"])) != (wanted["settings"], wanted["inputs"])


class Keeper:
    """Looks after the ``writers`` of one request: the services that have written files, and that Compose
    would not replace by its own rule. ``seconds`` is the time-out for a container."""

    def __init__(self, project: HostProject, starter: Starter, order: KeepingOrder, seconds: float) -> None:
        self._project, self._starter, self._order, self._seconds = project, starter, order, seconds
        self.writers: set[str] = set()
        self._recreated: set[str] = set()
        self._overlapping: set[str] = set()

    def find_writers(
        self, definitions: Definitions, services: Collection[str], edited: Collection[str]
    ) -> None:
        """Find them among some services. Compose's rule is about another image, and the ``edited`` settings.
        What else it would recreate has been changed by us, as in an adoption."""
        steady = [name for name in services if self.keeps_image(definitions, name)]
        if steady and (found := {*survey_written_files(self._project, steady, self._order["copied"])}):
            recreated = self._starter.foresee_recreations(found)
            self.writers = found if recreated is None else found - recreated.intersection(edited)
            self._recreated = found if recreated is None else recreated

    def keeps_image(self, definitions: Definitions, service: str) -> bool:
        if not ((definition := definitions.read(service)) and definition.get("image")):
            return True
        wanted, entries = (
            inspect_image(self._project, definition["image"]),
            self._project.list_entries([service]),
        )
        return any(
            inspect_container_image(self._project, entry).content == wanted.content for entry in entries
        )

    def keeps_files(self, service: str) -> bool:
        """Return whether a service goes on with its files, so that no rollout may replace its containers."""
        return service in self.writers - self._overlapping

    def update_writers(
        self, outdated: Collection[str], broken: Collection[str], rollouts: Mapping[str, RolloutOrder]
    ) -> set[str]:
        """Restart the ``outdated`` writers in place, or recreate them with their files if that would not do.
        Return those that are up to date now. Raises `Failure`."""
        started = self._project.record["started"]
        for name in self.writers:
            self._retire_surplus(name, rollouts[name]["drain"] if name in rollouts else 0)
        renewed = {
            n for n in self.writers if n in (*self._recreated, *broken) or "has_old_content" in started[n]
        }
        due = renewed | self.writers.intersection(outdated)
        starting_first = (name for name in self._order["overlapping"] if name in rollouts)
        self._overlapping = {
            name for name in starting_first if name in due and rollouts[name]["starts_first"]
        }
        due -= self._overlapping
        for name in sorted(due & renewed):
            self._recreate_with_files(name)
        self._restart_in_place(due - renewed, rollouts)
        return due

    def _retire_surplus(self, service: str, drain: float) -> None:
        """Remove the containers that a service has too many, as Compose would, and rescue their files."""

        def rank(entry: Any) -> tuple[bool, int]:
            return entry["State"] != "running", int(get_label(entry, "container-number"))

        project, replicas = self._project, self._order["replicas"][service]
        if not (surplus := sorted(project.list_entries([service]), key=rank)[replicas:]):
            return
        ids, running = [e["Id"] for e in surplus], [e["Id"] for e in surplus if e["State"] == "running"]
        drain_containers(running, drain)
        run_hooks(read_stop_hooks(project, service), running)
        stop_containers(project, ids)
        hide_containers(())
        rescue_files(project, surplus, self._order["copied"])
        run_program("the containers can't be removed", "docker", "rm", *ids)

    def _recreate_with_files(self, service: str) -> None:
        project = self._project
        stop_with_compose(project, [service])
        try:
            rescue_files(project, project.list_entries([service]), self._order["copied"], is_due=True)
        except Failure:
            with contextlib.suppress(Failure):
                self._starter.start_created([service])
            raise
        self._starter.renew_services([service], "--force-recreate")

    def _restart_in_place(self, services: Collection[str], rollouts: Mapping[str, RolloutOrder]) -> None:
        """Restart services, so that they read their changed files. The replicas of those with ``rollouts``
        take turns."""
        project = self._project
        for name in services:
            project.record["started"][name]["restarted_at"] = time.time()
        in_turns = [name for name in services if name in rollouts and project.list_entries([name])[1:]]
        self._starter.restart_services({*services} - {*in_turns})
        for name in in_turns:
            restart_in_turns(project, Rollout.begin(rollouts[name]), self._starter, self._seconds)
