"""What the hosts have of projects."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field
from typing import Any, NamedTuple

from overweave.agent.model.needs import Holder, HostImage, Ports
from overweave.agent.model.placement import (
    Placement,
    ProjectRecord,
    ServiceContainer,
    make_empty_record,
)
from overweave.agent.project.inspection import ProjectReport, survey_projects
from overweave.agent.project.places import DataReport
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.overlay.session import Session
from overweave.remote.facts.base.parsing import translate_parse_errors
from overweave.remote.facts.installed.projects import merge_placements
from overweave.remote.steps.context import StepContext

from .remote import RemoteProject


class User(NamedTuple):
    """A container of the project that mounts some data."""

    service: str
    target: str
    can_write: bool
    is_running: bool


class DataState(NamedTuple):
    """A volume or folder on one host.

    - ``obstacle``: why it can't be copied.
    - ``is_named``: an anonymous volume that the override mounts by its name.
    - ``is_shared``: it is on a network file system.
    - ``loss``: what has happened to it since a service ran on it, if it is not there any more.
    - ``seal``, ``checksum``: see `check_seal` of the hosts' program.
    """

    exists: bool = False
    has_data: bool = False
    obstacle: str = ""
    path: str = ""
    volume: str = ""
    is_named: bool = False
    is_shared: bool = False
    is_mount_point: bool = False
    loss: str = ""
    seal: str = ""
    checksum: str = ""
    users: Sequence[User] = ()

    @classmethod
    def decode(cls, report: DataReport) -> DataState:
        fields: dict[str, Any] = {**report, "users": [User(*row) for row in report["users"]]}
        return cls(**fields)

    @property
    def is_being_written(self) -> bool:
        return any(user.can_write and user.is_running for user in self.users)


@frozen
class HostState:
    """One project on one host. Only `up` gathers the fields after ``data``.

    - ``images``: by name, and those of the containers also by ID.
    - ``inputs``: each service's present `Started.inputs`.
    - ``listening``: the services that take TCP connections.
    - ``definitions``: the host's files as Compose resolves them, if the run has unselected services.
    - ``named_images``: the name by which each service's containers got their image.
    - ``conflicts``: the service, source and target of each writable mount that an adoption would lose.
    - ``has_new_facts``: ``record`` has more than the host has saved.

    The last five fields have what is in the way of any of the project's services.
    """

    record: ProjectRecord = field(default_factory=make_empty_record)
    containers: tuple[ServiceContainer, ...] = ()
    data: Mapping[str, DataState] = field(default_factory=dict)
    images: Mapping[str, HostImage] = field(default_factory=dict)
    inputs: Mapping[str, str] = field(default_factory=dict)
    listening: Sequence[str] = ()
    definitions: Mapping[str, Any] = field(default_factory=dict, repr=False)
    named_images: Mapping[str, str] = field(default_factory=dict)
    conflicts: Iterable[tuple[str, str, str]] = ()
    machine: str = ""
    is_drained: bool = False
    has_files: bool = False
    has_new_facts: bool = False
    port_holders: Sequence[tuple[Ports, Holder]] = ()
    name_holders: Mapping[str, Holder] = field(default_factory=dict)
    missing_addresses: Sequence[str] = ()
    missing_paths: Sequence[str] = ()
    missing_volumes: Sequence[str] = ()

    @classmethod
    def decode(cls, fields: ProjectReport) -> HostState:
        decoded: dict[str, Any] = {
            **fields,
            "containers": tuple(ServiceContainer(*row) for row in fields["containers"]),
            "data": {key: DataState.decode(row) for key, row in fields["data"].items()},
            "images": {name: HostImage(*row) for name, row in fields["images"].items()},
            "port_holders": [(Ports(*ports), Holder(*holder)) for ports, holder in fields["port_holders"]],
            "name_holders": {name: Holder(*row) for name, row in fields["name_holders"].items()},
        }
        return cls(**decoded)

    @property
    def has_record(self) -> bool:
        return bool(self.record["host"])

    def get_data(self, key: str) -> DataState:
        return self.data.get(key, DataState())

    def get_image(self, name: str) -> HostImage:
        return self.images.get(name, HostImage())

    def list_containers(self, *services: str) -> list[ServiceContainer]:
        return [container for container in self.containers if container.service in services]

    def list_running(self, services: Iterable[str]) -> tuple[str, ...]:
        """Return the names of the services' running containers."""
        return tuple(container.name for container in self.list_containers(*services) if container.is_running)

    def runs(self, *services: str) -> bool:
        return bool(self.list_running(services))


States = Mapping[str, HostState]
"""One project on all hosts of a run."""


def survey_host(run: Session | StepContext, host: str) -> dict[str, HostState]:
    """Return a host's projects by name, also those that were started by hand."""
    answer = RemoteProject("").call(run, host, survey_projects)
    with translate_parse_errors("its list of projects can't be read", host=host):
        records, rows = answer
        containers = group_by_key((row[0], ServiceContainer(*row)) for row in rows)
        return {
            name: HostState(records.get(name) or make_empty_record(), tuple(containers.get(name, ())))
            for name in (*records, *containers)
        }


def survey_fleet(session: Session) -> tuple[dict[str, States], Mapping[str, OverweaveError]]:
    """Return each project on the hosts that answer, and the errors of the others."""
    outcome = session.each(session.fleet.names, lambda host: survey_host(session, host))
    return group_by_project(outcome.values), outcome.errors


def group_by_project(surveys: Mapping[str, Mapping[str, HostState]]) -> dict[str, States]:
    names = sorted({name for projects in surveys.values() for name in projects})
    return {name: {host: found.get(name) or HostState() for host, found in surveys.items()} for name in names}


def find_differing_replicas(states: States) -> dict[str, dict[str, list[str]]]:
    """Return the services that run several images on one architecture, with the hosts of each image."""
    running = group_by_key(
        ((c.service, c.image_content.partition(":")[0]), (c.image_content, host))
        for host, state in states.items()
        for c in state.containers
        if c.is_running and c.image_content
    )
    by_image = ((service, group_by_key(dict.fromkeys(found))) for (service, _), found in running.items())
    return {service: hosts for service, hosts in by_image if len(hosts) > 1}


def find_placement(states: States) -> Placement:
    """Return the newest placement, with the names that its hosts have in this run."""
    return merge_placements({host: state.record for host, state in states.items()})
