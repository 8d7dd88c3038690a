"""Checks that services run where they were placed."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator
from dataclasses import replace
from shlex import quote
from typing import TYPE_CHECKING

from overweave.agent.model.placement import (
    MISPLACED,
    NOT_RUNNING,
    STATE_FOLDER,
    Placement,
    advise_on_damage,
    describe_damage,
    find_misplacements,
)
from overweave.agent.model.releases import DRAIN, FAIL_OVER, ROLLBACK, UNDRAIN
from overweave.core.command import query
from overweave.core.findings import Finding, Severity, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import describe_control_plane
from overweave.overlay.session import Session

if TYPE_CHECKING:
    from overweave.projects.planning.outcomes import Outcomes
    from overweave.projects.planning.plan import ProjectPlan
    from overweave.projects.survey.facts import States

CHANGE_NAMES = {ROLLBACK: "a rollback", DRAIN: "a drain", UNDRAIN: "the return", FAIL_OVER: "a fail-over"}
HAS_RECORDS = query("test", "-d", STATE_FOLDER)


def check_placements(
    session: Session, names: Collection[str] = (), ignored: Container[tuple[str, str]] = ()
) -> list[Finding]:
    """Return the findings of these projects, or of all that `up` has started. The services of the
    ``ignored`` pairs of a project and a service need not run."""
    if not names and not _has_projects(session):
        return []
    # Imported late: a fleet without projects does not wait for it.
    from overweave.projects.addresses.findings import find_address_faults
    from overweave.projects.survey.facts import find_differing_replicas, find_placement, survey_fleet

    projects, errors = survey_fleet(session)
    findings = [
        error("placement.unmeasured", f"its services are unknown: {e.message}", host=host)
        for host, e in errors.items()
    ]
    for name, states in ((name, states) for name, states in projects.items() if name in names or not names):
        placement = find_placement(states)
        findings += _find_damage(name, states)
        for host, state in states.items():
            for check, service, problem in find_misplacements(placement, host, state.containers):
                if check == NOT_RUNNING and (name, service) in ignored:
                    continue
                strays = " ".join(quote(container.name) for container in state.list_containers(service))
                fix = (
                    f"`docker rm -f {strays}` there, which keeps its volumes"
                    if check == MISPLACED
                    else _advise_start(name, service, states)
                )
                findings.append(_make_error(check, name, service, problem, fix, host))
        if placement["serial"]:
            findings += _find_unfinished(name, states, ignored)
            findings += _warn_of_failures(name, states)
            findings += _warn_of_skipped_hosts(name, placement, states)
            differing = find_differing_replicas(states)
            # A host that is behind has its own finding, with the right command.
            findings += (
                _warn_of_images(name, s, differing[s]) for s in differing if s not in placement["behind"]
            )
        expected = {} if placement["is_down"] else placement["services"]
        lost = [
            service
            for service, hosts in expected.items()
            if service not in placement["jobs"]
            and (name, service) not in ignored
            and session.hosts.keys().isdisjoint(hosts)
        ]
        if lost and not session.not_asked and _names_all_members(session):
            for service in lost:
                problem = f"runs nowhere: {', '.join(expected[service])} has left the fleet"
                findings.append(
                    _make_error(
                        NOT_RUNNING,
                        name,
                        service,
                        problem,
                        f"`overweave up --place {quote(service)}=HOST --start-empty {quote(service)}` "
                        f"starts it afresh",
                        "",
                    )
                )
    return [*findings, *(fault.finding for fault in find_address_faults(session, names))]


def add_address_faults(session: Session, checkup: Checkup) -> Checkup:
    """Return a checkup with the faults in the translations of all projects' addresses."""
    if not _has_projects(session):
        return checkup
    from overweave.projects.addresses.findings import find_address_faults

    faults = (*checkup.faults, *find_address_faults(session))
    ranked = sorted(faults, key=lambda fault: fault.finding.severity is not Severity.ERROR)
    return replace(checkup, faults=tuple(ranked))


def _has_projects(session: Session) -> bool:
    answers = session.each(session.hosts, lambda host: session.hosts[host].ask(HAS_RECORDS)[0].ok)
    return any(answers.values.values())


def confirm_outcomes(session: Session, project: ProjectPlan) -> Outcomes:
    """Return what an applied plan has done to the services. One that kept its containers is unchanged, as
    after a pull or a build that gave the same image."""
    from overweave.projects.planning.outcomes import OUTCOMES, UNCHANGED
    from overweave.projects.survey.facts import list_service_ids, survey_fleet

    outcomes = {outcome: [*project.outcomes.get(outcome, ())] for outcome in OUTCOMES}
    states = survey_fleet(session)[0].get(project.name, {}) if outcomes["updated"] else {}
    for name in [*outcomes["updated"]] if states else ():
        if list_service_ids(states, name) == list_service_ids(project.states, name):
            outcomes["updated"].remove(name)
            outcomes[UNCHANGED].append(name)
    return {outcome: names for outcome, names in outcomes.items() if names}


def _find_damage(project: str, states: States) -> Iterator[Finding]:
    name = to_safe_line(project)
    for host, state in states.items():
        if state.damage:
            yield error(
                "placement.unmeasured",
                describe_damage(name, state.damage),
                matters="no task can work on that project",
                fix=advise_on_damage(name, state.damage),
                host=host,
            )


def _find_unfinished(project: str, states: States, ignored: Container[tuple[str, str]]) -> Iterator[Finding]:
    from overweave.projects.releases.advice import advise_on_unfinished
    from overweave.projects.releases.history import find_history, get_attempt

    history = find_history(states)
    begun = {*history["unfinished"], *(name for state in states.values() for name in state.record["journal"])}
    if any(state.record["placement"]["is_down"] for state in states.values()):
        return
    names = sorted(name for name in begun if (project, name) not in ignored)
    for kind, own in group_by_key((get_attempt(history, name)["kind"], name) for name in names).items():
        change = CHANGE_NAMES.get(kind, "an update")
        yield error(
            "placement.unfinished",
            to_safe_line(f"{change} of {', '.join(own)} in project {project} is half done", 500),
            matters="the hosts may run different versions",
            fix=to_safe_line(advise_on_unfinished(project, history, own), 1000),
        )


def _warn_of_failures(project: str, states: States) -> Iterator[Finding]:
    """Warn of unhealthy containers and failed jobs, which an optional dependency leaves behind."""
    for host, state in states.items():
        for container in state.containers:
            has_failed = container.state == "exited" and not container.status.startswith("Exited (0)")
            is_failed_job = has_failed and container.service in state.record["placement"]["jobs"]
            if is_failed_job or container.status.endswith("(unhealthy)"):
                problem = "has failed" if is_failed_job else "is unhealthy"
                yield warning(
                    "placement.unhealthy",
                    to_safe_line(f"service {container.service} of project {project} {problem}"),
                    fix=f"`overweave logs -p {quote(project)} {quote(container.service)}` has its log",
                    host=host,
                )


def _warn_of_skipped_hosts(project: str, placement: Placement, states: States) -> Iterator[Finding]:
    from overweave.projects.releases.advice import advise_on_catching_up
    from overweave.projects.releases.history import find_history

    behind = {} if placement["is_down"] else placement["behind"]
    for host, names in group_by_key((host, name) for name, hosts in behind.items() for host in hosts).items():
        yield warning(
            "placement.behind",
            to_safe_line(
                f"{host} is behind with {', '.join(names)} of project {project}: an update has skipped it",
                500,
            ),
            fix=f"`{advise_on_catching_up(project, find_history(states))}`, when it answers",
        )


def _warn_of_images(project: str, service: str, hosts: dict[str, list[str]]) -> Finding:
    images = "; ".join(f"{content[-12:]} on {', '.join(found)}" for content, found in hosts.items())
    return warning(
        "placement.images",
        to_safe_line(f"service {service} of project {project} runs different images: {images}", 500),
        matters="clients get either version",
        fix="`overweave up` gives all hosts the same; a service with data needs `--pull`",
    )


def _advise_start(project: str, service: str, states: States) -> str:
    from overweave.projects.releases.advice import advise_on_unfinished
    from overweave.projects.releases.history import find_history
    from overweave.projects.survey.facts import find_placement

    history, word = find_history(states), quote(service)
    advice = ""
    if service in history["attempts"]:
        advice = to_safe_line(advise_on_unfinished(project, history, [service]), 1000)
    for place in find_placement(states)["data"].values():
        is_moving = place["next"] and place["hosts"] and not {*place["next"]} & {*place["hosts"]}
        if is_moving and any(name == service for name, _ in place["mounts"]):
            # Format 1 has not recorded which task began it.
            by_up = (
                f"`overweave up --move-data {word}` finishes it, and goes back with "
                f"`--place {word}={','.join(place['hosts'])}`"
            )
            return f"its move is unfinished: {advice or by_up}"
    return advice or f"`overweave up` starts it; `overweave logs -p {quote(project)} {word}` has its log"


def _names_all_members(session: Session) -> bool:
    control_plane = describe_control_plane(gather_facts(session))
    return not (control_plane.unnamed_engines or control_plane.down)


def _make_error(check: str, project: str, service: str, problem: str, fix: str, host: str) -> Finding:
    matters = "each copy has its own data, and clients reach any of them" if check == MISPLACED else ""
    finding = error(
        check,
        to_safe_line(f"service {service} of project {project} {problem}"),
        matters=matters,
        fix=fix,
        host=host,
    )
    return replace(finding, containers=(f"{project}-{service}-1",))
