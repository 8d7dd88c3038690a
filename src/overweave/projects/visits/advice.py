"""Turns what the rule has found in visits into findings, each with its next step. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.host_health import CERTIFICATE, UNEXPECTED, Ailment
from overweave.agent.model.releases import list_lineage
from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.model.visits import ListedVisit, Visit
from overweave.agent.project.visits.request import USER_AGENT
from overweave.core.findings import Finding, error, warning
from overweave.core.printable import to_safe_line
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import States, find_placement

from .memory import list_remembered

MAX_SUSPECTS = 3
READ_LINES, LOG_LINES, SHARED_LOG_LINES = 30, 5, 3
"""How many lines of a log are read, and how many are shown of one service, or of each of several."""


class Trouble(NamedTuple):
    """What is wrong with a visit on a host."""

    host: str
    visit: Visit
    ailment: Ailment


class Suspect(NamedTuple):
    """A container whose log may explain a failed visit."""

    host: str
    container: ServiceContainer

    @property
    def service(self) -> tuple[str, str]:
        return self.container.project, self.container.service

    def name_beside(self, project: str) -> str:
        """Return the name of its service in a finding on some project."""
        return self.container.service if project == self.container.project else "/".join(self.service)


def list_suspects(trouble: Trouble, projects: Mapping[str, States]) -> list[Suspect]:
    """Return a container of the service behind a visit, and of each that it may call: those that start before
    it, the other ones, and those of a project whose change has broken the site."""
    visit = trouble.visit
    order = _list_servers(projects.get(visit.project, {}))
    index = order.index(visit.service) if visit.service in order else len(order)
    services = [(visit.project, name) for name in (visit.service, *order[:index][::-1], *order[index + 1 :])]
    for project, states in projects.items():
        if project != visit.project and _has_changed_since(states, visit):
            services += ((project, name) for name in _list_servers(states))
    if (visit.proxy and visit.service) or visit.answer.problem.startswith(("refuses", "fails in TLS")):
        del services[1:]
    found = (next(_iter_containers(projects.get(p, {}), name, trouble), None) for p, name in services)
    return [suspect for suspect in found if suspect]


def _has_changed_since(states: States, visit: Visit) -> bool:
    """Return whether a project's change has begun while a site answered, and was not undone."""
    sites = [*filter(visit.site.is_same, list_remembered(states))]
    return any(
        find_history(states)["unfinished"] or s.release != find_history(states)["current"] for s in sites
    )


def _list_servers(states: States) -> list[str]:
    """Return a project's services without its jobs, in the order of their start if that is known."""
    if states and (placement := find_placement(states))["services"]:
        return [name for name in placement["services"] if name not in placement["jobs"]]
    return sorted({container.service for state in states.values() for container in state.containers})


def pick_suspects(
    visit: Visit, suspects: Sequence[Suspect], logging: Collection[str], started: Collection[tuple[str, str]]
) -> list[Suspect]:
    """Return the suspects whose logs are shown: the service behind a visit, those whose containers are
    ``logging`` just now, and those that the run has ``started``, which come first."""

    def weigh(suspect: Suspect) -> tuple[bool, bool, bool]:
        service = suspect.service
        return service == (visit.project, visit.service), suspect.container.id in logging, service in started

    picked = sorted((s for s in suspects if any(weigh(s))), key=weigh, reverse=True)[:MAX_SUSPECTS]
    return sorted(picked, key=lambda suspect: suspect.service not in started)


def _iter_containers(states: States, service: str, trouble: Trouble) -> Iterator[Suspect]:
    """Yield a service's containers: the visited one, the others on its host, and then the rest."""
    found = (Suspect(host, c) for host, state in states.items() for c in state.list_containers(service))
    visited = trouble.visit.container_id
    yield from sorted(found, key=lambda s: (s.container.id != visited, s.host != trouble.host))


def explain_trouble(
    trouble: Trouble, projects: Mapping[str, States], logs: Mapping[str, str] | None = None
) -> Finding:
    """Return the finding for a trouble. ``logs`` has the last words of its suspects, by their services."""
    ailment = trouble.ailment
    finding = (error if ailment.is_error else warning)(
        ailment.check,
        to_safe_line(ailment.line, 600),
        fix=to_safe_line("; ".join(_iter_next_steps(trouble, projects)), 1000),
        host=trouble.host,
    )
    return replace(finding, containers=(ailment.alias, ailment.container), log=format_logs(logs or {}))


def format_logs(logs: Mapping[str, str]) -> tuple[str, ...]:
    lines = {name: _drop_repeated_visits(log) for name, log in logs.items()}
    count = SHARED_LOG_LINES if sum(map(bool, lines.values())) > 1 else LOG_LINES
    return tuple(
        to_safe_line(f"{name} | {line}", 300) for name, own in lines.items() for line in own[-count:]
    )


def _drop_repeated_visits(log: str) -> list[str]:
    """Return a log's lines with only the last one that records a visit. More would displace the cause."""
    lines = [line for line in log.splitlines() if line.strip()]
    last = max((number for number, line in enumerate(lines) if USER_AGENT in line), default=0)
    return [line for number, line in enumerate(lines) if USER_AGENT not in line or number == last]


def _iter_next_steps(trouble: Trouble, projects: Mapping[str, States]) -> Iterator[str]:
    visit, ailment = trouble.visit, trouble.ailment
    if ailment.check == CERTIFICATE:
        remedy = f"get one for {visit.name}" if visit.answer.lacks_name else "renew it"
        yield f"{remedy}, and have {visit.container} load it"
        return
    if ailment.is_error:
        # Another project has the site in its record if its change has broken it.
        names = sorted(projects, key=lambda name: name == visit.project)
        yield from [*filter(None, (advise_on_rollback(name, projects[name], visit) for name in names))][:1]
        # If docker-proxy has died, the port is gone for the host itself and for IPv6, and no log says so.
        if visit.answer.problem.startswith("refuses"):
            yield f"`docker restart {shlex.quote(visit.container)}` there opens the port anew"
    elif visit.answer.wants_name:
        yield "list its name under `visits:` in the inventory"
    elif not (visit.has_answered or visit.name):
        yield (
            "if it wants a host name, list that under `visits:` in the inventory; if it speaks no HTTP, give "
            "the port `app_protocol: tcp`"
        )
    if visit.project in projects:
        yield f"`{shlex.join(('overweave', 'logs', '-p', visit.project))}` has the services' logs"
    else:
        yield f"`docker logs {shlex.quote(visit.container)}` there has the log of the port's container"


def advise_on_rollback(project: str, states: States, visit: Visit) -> str:
    """Return the rollback to the release of a project in which a site last answered; "" if that one still
    runs, or is not kept."""
    history, site = find_history(states), next(filter(visit.site.is_same, list_remembered(states)), None)
    lineage = [release["number"] for release in list_lineage(history)]
    if not (site and lineage) or history["unfinished"]:
        return ""
    # What ran before a project had any release has become its first.
    number = site.release or lineage[-1]
    if number == history["current"] or all(number != release["number"] for release in history["releases"]):
        return ""
    words = (
        "overweave",
        "rollback",
        "-p",
        project,
        *(() if [number] == lineage[1:2] else ("--to", str(number))),
    )
    return f"`{shlex.join(words)}` returns to release {number}, in which it answered"


def find_unmade_visits(
    project: str, listed: Sequence[ListedVisit], made: Sequence[Visit]
) -> Iterator[Finding]:
    """Yield an error for each listed visit of a project that no host has made."""
    done = {(v.scheme, v.name, v.port, v.path) for v in made if v.is_listed and v.project == project}
    for visit in (visit for visit in listed if visit[:4] not in done):
        problem = f"project {project} fails a listed visit: no container has the port of {visit.url}"
        fix = "start the service that publishes it, or correct the URL in the inventory"
        yield replace(error(UNEXPECTED, to_safe_line(problem, 600), fix=fix), containers=(project,))
