"""What the hosts have of projects."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import NamedTuple

from overweave.agent.model.placement import Placement, ProjectRecord, ServiceContainer, make_empty_record
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.overlay.session import Session
from overweave.remote.facts.base.parsing import translate_parse_errors
from overweave.remote.steps.context import StepContext

from .remote import RemoteProject


class DataState(NamedTuple):
    """A volume or folder on one host. ``obstacle`` says why it can't be copied."""

    exists: bool = False
    has_data: bool = False
    obstacle: str = ""


@frozen
class HostState:
    """One project on one host. Only `up` gathers the fields after ``containers``.

    - ``images``: the ID of each image, or "".
    - ``conflicts``: the service, source and target of each writable mount that an adoption would lose.
    """

    record: ProjectRecord = field(default_factory=make_empty_record)
    containers: tuple[ServiceContainer, ...] = ()
    data: Mapping[str, DataState] = field(default_factory=dict)
    images: Mapping[str, str] = field(default_factory=dict)
    conflicts: Iterable[tuple[str, str, str]] = ()
    machine: str = ""
    has_files: bool = False
    has_new_pins: bool = False

    def list_containers(self, *services: str) -> list[ServiceContainer]:
        return [container for container in self.containers if container.service in services]

    def runs(self, *services: str) -> bool:
        return any(container.is_running for container in self.list_containers(*services))


States = Mapping[str, HostState]
"""One project on all hosts of a run."""


def survey_host(run: Session | StepContext, host: str) -> dict[str, HostState]:
    """Return a host's projects by name, also those that were started by hand."""
    answer = RemoteProject("").call(run, host, "survey_projects")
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
    names = sorted({name for projects in outcome.values.values() for name in projects})
    return {
        name: {host: projects.get(name) or HostState() for host, projects in outcome.values.items()}
        for name in names
    }, outcome.errors


def find_placement(states: States) -> Placement:
    """Return the newest placement, with the names that its hosts have in this run."""
    records = {host: state.record for host, state in states.items()}
    newest = max(
        (record["placement"] for record in records.values()), key=lambda placement: placement["serial"]
    )
    names = {
        record["host"]: host
        for host, record in records.items()
        if record["host"] not in states or record["placement"] == newest
    }
    names |= {host: host for host, record in records.items() if record["host"] == host}
    return newest | {
        "services": {
            service: [names.get(host, host) for host in hosts]
            for service, hosts in newest["services"].items()
        }
    }
