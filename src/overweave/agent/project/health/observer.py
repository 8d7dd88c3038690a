"""Observes all projects of a host: once for a task, or again and again for a monitor."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

from overweave.agent.model.host_health import Disk, HostHealth
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.runtime.engine import EngineClient

from .containers import ContainerObserver
from .storage import StorageExamination

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from overweave.agent.model.placement import ProjectRecord
    from overweave.agent.project.data.places import Place


class ObservedProject(HostProject):
    """A project whose record is read already, and that shares a connection to the engine."""

    def __init__(self, name: str, record: ProjectRecord, engine: EngineClient) -> None:
        self.name, self.record, self.engine = name, record, engine


class HealthObserver:
    """Keeps what has not changed from one observation to the next."""

    def __init__(self, engine: EngineClient, seconds: float, *, may_wait: bool = False) -> None:
        """Prepare to observe, and to wait so long for a disk. `ContainerComparer` explains ``may_wait``."""
        self.containers, self._seconds = ContainerObserver(engine, may_wait=may_wait), seconds
        # A thread that is left behind must not share a connection.
        self._storage_engine = EngineClient(seconds)
        self._places: dict[str, dict[str, Place]] = {}
        self._located_for: object = None
        self._examining: tuple[threading.Thread, StorageExamination] | None = None

    def observe(self, records: Mapping[str, ProjectRecord], entries: Sequence[Any]) -> HostHealth:
        """Return how the projects are doing, given the engine's list of all containers. Raises
        `EngineError`."""
        vitals = self.containers.take_vitals(records, entries)
        # A volume can't go or change while a container has it.
        if (situation := (records, [entry["Id"] for entry in entries])) != self._located_for:
            self._places, self._located_for = {}, situation
        if not (self._examining and self._examining[0].is_alive()):
            self._examining = self._examine_storage(records, entries)
        thread, storage = self._examining
        hanging = [Disk(storage.path, "data", 0, 0, hangs=True)] if thread.is_alive() else []
        if any(ailment.is_error for ailment in storage.ailments):
            self._located_for = None
        return HostHealth(vitals, [*storage.ailments], [*storage.disks.values(), *hanging])

    def _examine_storage(
        self, records: Mapping[str, ProjectRecord], entries: Sequence[Any]
    ) -> tuple[threading.Thread, StorageExamination]:
        """Examine the storage in a thread, which is left behind if a disk hangs, as NFS does."""
        storage = StorageExamination(entries, self.containers.inspections)
        failures: list[Exception] = []

        def examine() -> None:
            try:
                for folder in self.containers.engine_folders:
                    storage.measure_disk(folder, "Docker's files")
                for name, record in records.items():
                    project = ObservedProject(name, record, self._storage_engine)
                    storage.examine_project(project, self._places.setdefault(name, {}))
                    storage.examine_old_copies(project, self._places[name], records)
            except Exception as e:
                failures.append(e)

        thread, path = threading.Thread(target=examine, daemon=True), None
        thread.start()
        while thread.is_alive() and path != storage.path:
            path = storage.path
            thread.join(self._seconds + 1)
        if failures:
            raise failures[0]
        return thread, storage
