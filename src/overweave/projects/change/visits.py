"""The record of the sites that answer before a change, and after it."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from overweave.agent.model.placement import Placement, RecordFields, VisitSettings
from overweave.agent.project.base.records import update_record
from overweave.fleet.session import Session
from overweave.projects.check.visits_around import VisitsAround
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.projects.visits.memory import Visits, list_passing, remember_after, remember_before
from overweave.projects.visits.rounds import (
    SiteCheck,
)
from overweave.projects.visits.settings import merge_for_start
from overweave.remote.steps import Plan, Step

Rows = list[list[Any]]


def visit_and_record(
    session: Session, visits: VisitsAround, projects: Sequence[ProjectPlan]
) -> dict[str, Rows]:
    """Visit all sites before a change, and record those that answer. Return each project's record."""
    settings = {
        project.name: merge_for_start(find_placement(project.states)["visits"], _find_settings(project))
        for project in projects
    }
    if all(found["is_off"] for found in settings.values()):
        return {}
    hosts = [host for host, state in projects[0].states.items() if state.machine]
    networks = {name for project in projects for name in project.bundle.summary.network_names.values()}
    visits.visit_before(session, hosts, networks, settings, count_replicas(projects))
    passing = list_passing(visits.before, time.time())
    answered = {project.name: remember_before(project.states, passing) for project in projects}
    for project in projects:
        _write_answered(session, project.name, project.states, answered[project.name])
    return answered


def record_answers(check: SiteCheck, projects: Sequence[ProjectPlan]) -> None:
    """Record which sites have answered at the end of a change, and which ones it has broken."""
    if check.visits.keys() != {*check.session.fleet.names}:
        return
    for project in projects:
        if states := check.projects.get(project.name):
            rows = remember_after(project.name, states, check.visits, project.started, time.time())
            _write_answered(check.session, project.name, states, rows)


def _write_answered(session: Session, project: str, states: States, rows: Rows) -> None:
    hosts = [host for host, s in states.items() if s.has_record and s.record["answered"] != rows]
    fields = RecordFields(answered=rows)
    session.each(hosts, lambda h: RemoteProject(project).call(session, h, update_record, fields)).all()


def add_answered(plan: Plan, answered: Mapping[str, Rows]) -> Plan:
    """Return a plan in which new records get the sites that have answered."""

    def complete(step: Step) -> Step:
        if isinstance(step, RecordPlacement) and (rows := answered.get(step.project.name)):
            return replace(step, fields=step.fields | {"answered": rows})
        return step

    return Plan(tuple(replace(stage, steps=tuple(map(complete, stage.steps))) for stage in plan.stages))


def prepare_site_check(session: Session, visits: VisitsAround, projects: Sequence[ProjectPlan]) -> SiteCheck:
    """Return the visits for the verdict on a change."""
    started = {(project.name, name) for project in projects for name in project.started}
    return visits.prepare_check(session, [project.name for project in projects], started)


def list_neighbours(project: ProjectPlan) -> set[str]:
    """Return a project, and those with a container on one of its networks. Their sites may depend on it."""
    networks = (found for state in project.states.values() for found in state.addresses["networks"].values())
    return {project.name, *(e["project"] for found in networks for e in found["endpoints"] if e["project"])}


def list_dependants(project: ProjectPlan, before: Visits) -> set[str]:
    """Return a project, and those neighbours whose sites its release may break: the ones with a proxy, and
    the ones that reach a released proxy or backend. A server with a site of its own shows its faults
    there."""
    sites = {visit.service for own in before.values() for visit in own if visit.project == project.name}
    networks = (pair for state in project.states.values() for pair in state.addresses["networks"].items())
    attached = [(name, e) for name, found in networks for e in found["endpoints"] if e["project"]]
    servers = list_servers(project)
    needed = {
        network
        for network, e in attached
        if e["project"] == project.name and e["service"] in servers
        if e["proxy"] or e["reads_routes"] or e["service"] not in sites
    }
    return {project.name, *(e["project"] for name, e in attached if name in needed or e["proxy"])}


def count_replicas(projects: Sequence[ProjectPlan]) -> dict[str, int]:
    """Return, for the projects and their neighbours, the most new containers of a server that a visit may
    reach, if there are several."""
    counts: dict[str, int] = {}
    for project in projects:
        services = project.bundle.services
        most = max((len(project.hosts[n]) * services[n].replicas for n in list_servers(project)), default=1)
        counts |= {name: most for name in list_neighbours(project) if most > counts.get(name, 1)}
    return counts


def list_servers(project: ProjectPlan) -> set[str]:
    """Return the services that a plan starts, without those that run and listen on no port."""
    states = project.states.values()
    return {
        name
        for name in project.started
        if any(name in state.listening for state in states) or not any(state.runs(name) for state in states)
    }


def _find_settings(project: ProjectPlan) -> VisitSettings:
    """Return the settings that a project has after its plan."""
    records = (step.fields for step in project.records.steps if isinstance(step, RecordPlacement))
    planned: list[Placement] = [fields["placement"] for fields in records if "placement" in fields]
    return (planned[0] if planned else find_placement(project.states))["visits"]
