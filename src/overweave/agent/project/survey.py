"""Lists the records and the containers of all projects on a host. Most tasks begin with that."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypedDict

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.compose_insides import is_one_off
from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.host_health import HostHealth
from overweave.agent.model.needs import HostImage
from overweave.agent.model.placement import ProjectRecord
from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.project.addresses.books import read_books
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.records import read_drain
from overweave.agent.project.base.state import describe_container, is_of_service, read_records
from overweave.agent.project.health.containers import ContainerObserver
from overweave.agent.project.images.identity import inspect_container_image

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


class Survey(TypedDict):
    """All projects on a host. ``damage`` says why a project's record can't be read, and ``containers`` and
    ``one_offs`` have the fields of a `ServiceContainer`. The ``addressed`` ones may still have translations
    or holders. ``health`` has the fields of a `HostHealth`."""

    records: dict[str, ProjectRecord]
    damage: dict[str, str]
    containers: Sequence[Sequence[Any]]
    one_offs: Sequence[Sequence[Any]]
    drain: Drain | None
    addressed: list[str]
    health: Sequence[Any]


def survey_projects(project: HostProject, with_vitals: bool = False) -> Survey:
    """Return the records and the containers of all projects. On request, its health has their vitals."""
    entries = project.engine.get("/containers/json?all=1")
    survey = describe_projects(project, entries)
    if with_vitals:
        observer = ContainerObserver(project.engine, may_wait=False)
        survey["health"] = HostHealth(observer.take_vitals(survey["records"], entries))
    return survey


def describe_projects(project: HostProject, entries: Sequence[Any]) -> Survey:
    """Return a survey without health, given the engine's list of all containers."""
    records, damage = read_records()
    return Survey(
        records=records,
        damage=damage,
        containers=describe_containers(project, [entry for entry in entries if is_of_service(entry)]),
        one_offs=[
            describe_container(project.engine, e) for e in entries if is_one_off(e.get("Labels") or {})
        ],
        drain=read_drain(project),
        addressed=_list_addressed_projects(entries),
        health=HostHealth(),
    )


def describe_containers(project: HostProject, entries: list[Any]) -> list[ServiceContainer]:
    images = inspect_used_images(project, entries)
    return [
        describe_container(project.engine, entry)._replace(image_content=images[entry["ImageID"]].content)
        for entry in entries
    ]


def inspect_used_images(project: HostProject, entries: list[Any]) -> dict[str, HostImage]:
    """Return the containers' images, by the IDs that the containers have for them."""
    users = {entry["ImageID"]: entry for entry in entries}
    return {key: inspect_container_image(project, entry) for key, entry in users.items()}


def _list_addressed_projects(entries: Iterable[Any]) -> list[str]:
    """Return the projects that have an address in use by this host's books, or a holder among the entries of
    all its containers."""
    labels = ((entry.get("Labels") or {}) for entry in entries)
    leased = (
        name
        for name, book in read_books().items()
        for leases in book.values()
        if not all(lease["is_idle"] and lease["is_pin"] for lease in leases.values())
    )
    return sorted({*leased, *(own[HOLD_LABEL] for own in labels if HOLD_LABEL in own)})
