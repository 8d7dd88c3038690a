"""What the hosts have of projects."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.addresses import AddressSurvey, make_empty_survey
from overweave.agent.model.comparison import Difference
from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.host_health import HostHealth
from overweave.agent.model.mount_paths import get_relocated_paths
from overweave.agent.model.needs import Holder, HostImage, Ports
from overweave.agent.model.network_names import NameSurvey
from overweave.agent.model.placement import Placement, ProjectRecord, RecordFields
from overweave.agent.model.record_format import advise_on_damage, describe_damage, make_empty_record
from overweave.agent.model.reliance import Reliance, make_empty_reliance
from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.model.visits import VisitOrder
from overweave.agent.project.base.records import read_drain
from overweave.agent.project.survey import survey_projects
from overweave.core.errors import OverweaveError, Refused
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.base.parsing import translate_parse_errors
from overweave.remote.facts.installed.projects import merge_placements

from .remote import RemoteProject

if TYPE_CHECKING:
    from overweave.agent.model.volumes import VolumeReport
    from overweave.agent.project.data.contents import DataReport
    from overweave.agent.project.inspection import ProjectReport
    from overweave.remote.steps.context import StepContext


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
    - ``has_leftovers``: it is a mount point with one of our folders in it.
    - ``missing_disk``, ``disk_setting``: see `find_missing_disk`.
    - ``current_until``: the time up to which it has what was written, if no service runs on it; else 0.
    - ``unfinished``: the path of a copy that is on its way there; ``unfinished_until`` is its last write.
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
    has_leftovers: bool = False
    missing_disk: str = ""
    disk_setting: str = ""
    current_until: float = 0
    unfinished: str = ""
    unfinished_until: float = 0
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
    """One project on one host. Only `up` gathers the fields after ``drain``.

    - ``damage``: why the host's record can't be read. ``record`` is then empty.
    - ``one_offs``: the containers of `run`, hooks and `jobs:`. Only `survey_host` finds them.
    - ``has_addresses``: it may still have translations or holders here.
    - ``health``: that of all projects on the host, if the survey has asked for it.
    - ``silent``: the members without a health check that should listen and don't, after `revise_health`.
    - ``drain``: the host's mark, if it is drained.
    - ``images``: by name, and those of the containers also by ID.
    - ``inputs``: each service's present `Started.inputs`.
    - ``listening``: the services that take TCP connections, each with its `NamedPorts`.
    - ``proxies``: the program of each service that runs as a proxy which can test its settings.
    - ``definitions``: the host's files as Compose resolves them, if the run has unselected services.
    - ``named_images``: the name by which each service's containers got their image.
    - ``conflicts``: the service, source and target of each writable mount that an adoption would lose.
    - ``volumes``: how Docker's volumes compare with the files, by name.
    - ``proxy_exemptions``: its `noProxy`; None if Compose gives its containers no HTTP proxy.
    - ``differences``: how each container is not what it should be, by its name.
    - ``shipped``: the answer of `list_shipped_files`.
    - ``addresses``: those on the project's networks.
    - ``has_new_facts``: ``record`` has more than the host has saved.

    The last eight fields have what is in the way of any of the project's services.
    """

    record: ProjectRecord = field(default_factory=make_empty_record)
    containers: tuple[ServiceContainer, ...] = ()
    data: Mapping[str, DataState] = field(default_factory=dict)
    damage: str = ""
    one_offs: tuple[ServiceContainer, ...] = ()
    has_addresses: bool = False
    health: HostHealth = field(default_factory=HostHealth, repr=False)
    silent: Sequence[str] = ()
    drain: Drain | None = None
    images: Mapping[str, HostImage] = field(default_factory=dict)
    inputs: Mapping[str, str] = field(default_factory=dict)
    listening: Mapping[str, Mapping[str, Sequence[str]]] = field(default_factory=dict)
    proxies: Mapping[str, str] = field(default_factory=dict)
    definitions: Mapping[str, Any] = field(default_factory=dict, repr=False)
    named_images: Mapping[str, str] = field(default_factory=dict)
    conflicts: Iterable[tuple[str, str, str]] = ()
    volumes: Mapping[str, VolumeReport] = field(default_factory=dict)
    differences: Mapping[str, Sequence[Difference]] = field(default_factory=dict)
    machine: str = ""
    proxy_exemptions: Sequence[str] | None = None
    has_files: bool = False
    shipped: Mapping[str, Sequence[Any]] = field(default_factory=dict, repr=False)
    addresses: AddressSurvey = field(default_factory=make_empty_survey, repr=False)
    reliance: Reliance = field(default_factory=make_empty_reliance, repr=False)
    has_new_facts: bool = False
    port_holders: Sequence[tuple[Ports, Holder]] = ()
    name_holders: Mapping[str, Holder] = field(default_factory=dict)
    missing_addresses: Sequence[str] = ()
    missing_paths: Sequence[str] = ()
    missing_volumes: Sequence[str] = ()
    path_kinds: Mapping[str, str] = field(default_factory=dict)
    utf16_files: Sequence[str] = ()
    network_names: NameSurvey = field(default_factory=lambda: NameSurvey(local=[], bearers=[]), repr=False)

    @classmethod
    def decode(cls, fields: ProjectReport) -> HostState:
        decoded: dict[str, Any] = {
            **fields,
            "containers": tuple(ServiceContainer(*row) for row in fields["containers"]),
            "data": {key: DataState.decode(row) for key, row in fields["data"].items()},
            "images": {name: HostImage(*row[:-1], tuple(row[-1])) for name, row in fields["images"].items()},
            "differences": {
                name: [Difference(*row) for row in rows] for name, rows in fields["differences"].items()
            },
            "port_holders": [(Ports(*ports), Holder(*holder)) for ports, holder in fields["port_holders"]],
            "name_holders": {name: Holder(*row) for name, row in fields["name_holders"].items()},
        }
        return cls(**decoded)

    @property
    def has_record(self) -> bool:
        return bool(self.record["host"])

    @property
    def is_drained(self) -> bool:
        return self.drain is not None

    @property
    def paths(self) -> RecordFields:
        """The fields by which the host finds mounted paths. It may not have recorded them yet."""
        return RecordFields(folder=self.record["folder"], pins=get_relocated_paths(self.record))

    def get_data(self, key: str) -> DataState:
        return self.data.get(key, DataState())

    def get_image(self, name: str) -> HostImage:
        return self.images.get(name, HostImage())

    def runs_image(self, container: ServiceContainer, name: str) -> bool:
        """Return whether a container has the image with a name. The IDs would also differ if only the image
        of another platform does."""
        content = self.get_image(container.image_id).content
        return bool(content) and content == self.get_image(name).content

    def list_containers(self, *services: str) -> list[ServiceContainer]:
        return [container for container in self.containers if container.service in services]

    def list_running(self, services: Iterable[str]) -> tuple[str, ...]:
        """Return the names of the services' running containers."""
        return tuple(container.name for container in self.list_containers(*services) if container.is_running)

    def runs(self, *services: str) -> bool:
        return bool(self.list_running(services))


States = Mapping[str, HostState]
"""One project on all hosts of a run."""


class HostProjects(dict[str, HostState]):
    """A host's projects by name. ``drain`` is the host's mark, which it may have without any project."""

    drain: Drain | None = None
    health = HostHealth()
    one_offs: Sequence[ServiceContainer] = ()

    def get_state(self, project: str) -> HostState:
        one_offs = tuple(container for container in self.one_offs if container.project == project)
        return replace(
            self.get(project) or HostState(health=self.health, drain=self.drain), one_offs=one_offs
        )


def survey_host(
    run: Session | StepContext,
    host: str,
    *,
    with_vitals: bool = False,
    with_health: bool = False,
    visits: VisitOrder | None = None,
) -> HostProjects:
    """Return a host's projects, also those that were started by hand, and those with a damaged record.
    ``with_vitals`` asks only for the containers' part of the health."""
    if with_health or visits is not None:
        # Imported late: most tasks need neither.
        from overweave.agent.project.inspection import survey_health

        survey = RemoteProject("").call(run, host, survey_health, with_health, visits)
    else:
        survey = RemoteProject("").call(run, host, survey_projects, with_vitals)
    projects = HostProjects()
    with translate_parse_errors("its list of projects can't be read", host=host):
        records, damage, projects.drain = survey["records"], survey["damage"], survey["drain"]
        projects.health = HostHealth.decode(survey["health"])
        projects.one_offs = [ServiceContainer(*row) for row in survey["one_offs"]]
        found = (ServiceContainer(*row) for row in survey["containers"])
        containers = group_by_key((container.project, container) for container in found)
        for name in (*records, *damage, *containers):
            projects[name] = HostState(
                records.get(name) or make_empty_record(),
                tuple(containers.get(name, ())),
                damage=to_safe_line(damage.get(name, "")),
                has_addresses=name in survey["addressed"],
                health=projects.health,
                drain=projects.drain,
            )
    return projects


def survey_drains(session: Session) -> dict[str, Drain]:
    """Return the marks of the drained hosts. Raises `FleetError` if a host does not answer."""
    marks = session.each(session.fleet.names, lambda host: RemoteProject("").call(session, host, read_drain))
    return {host: mark for host, mark in marks.all().items() if mark}


def require_readable(project: str, states: States) -> None:
    """Raise `Refused` if a host can't read its record of a project."""
    for host, state in states.items():
        if state.damage:
            name = to_safe_line(project)
            raise Refused(
                describe_damage(name, state.damage), host=host, hint=advise_on_damage(name, state.damage)
            )


def survey_fleet(
    session: Session,
    *,
    with_vitals: bool = False,
    with_health: bool = False,
    visits: VisitOrder | None = None,
) -> tuple[dict[str, States], Mapping[str, OverweaveError]]:
    """Return each project on the hosts that answer, and the errors of the others."""
    survey = partial(survey_host, session, with_vitals=with_vitals, with_health=with_health, visits=visits)
    outcome = session.each(session.fleet.names, survey)
    return group_by_project(outcome.values), outcome.errors


def group_by_project(surveys: Mapping[str, HostProjects]) -> dict[str, States]:
    names = sorted({name for projects in surveys.values() for name in projects})
    return {name: {host: found.get_state(name) for host, found in surveys.items()} for name in names}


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


def is_deployed(states: States) -> bool:
    """Return whether `up` has started a project. Its only record may be one that can't be read."""
    return bool(find_placement(states)["serial"]) or any(state.damage for state in states.values())


def survey_project(session: Session, project: str) -> States:
    """Return one project on all hosts."""
    surveys = session.each(session.fleet.names, lambda host: survey_host(session, host)).all()
    return {host: found.get_state(project) for host, found in surveys.items()}


def survey_started_projects(session: Session) -> dict[str, States]:
    """Return all projects that `up` has started, or whose records can't be read. Every host must answer."""
    projects = group_by_project(
        session.each(session.fleet.names, lambda host: survey_host(session, host)).all()
    )
    return {name: states for name, states in projects.items() if is_deployed(states)}
