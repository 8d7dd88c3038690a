"""Applies the rule for projects to all hosts, and adds what only their records together show."""

from __future__ import annotations

import time
from collections.abc import Collection, Container, Iterator, Mapping
from dataclasses import replace
from shlex import quote

from overweave.agent.model.compose_insides import name_first_replica
from overweave.agent.model.health import judge_disks, judge_project, list_unfinished
from overweave.agent.model.homeless import CUT_OFF, GONE, MISROUTED, SILENT
from overweave.agent.model.host_health import HELD, NOT_RUNNING, UNFINISHED, UNPINNED, Ailment
from overweave.agent.model.placement import Placement
from overweave.agent.model.record_format import advise_on_damage, describe_damage
from overweave.agent.model.releases import DRAIN, FAIL_OVER, ROLLBACK, UNDRAIN
from overweave.checks.check.verdict import apply_accept_rules
from overweave.checks.gather import gather_facts
from overweave.core.errors import Unreachable
from overweave.core.findings import Finding, Severity, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Wait
from overweave.fleet.interface.lookup import describe_control_plane
from overweave.fleet.session import Session
from overweave.projects.hosts.held import advise_on_ending_hold
from overweave.projects.releases.advice import advise_on_unfinished
from overweave.projects.releases.history import find_history, get_attempt
from overweave.projects.survey.facts import States, find_differing_replicas, find_placement, survey_fleet
from overweave.projects.visits.rounds import SiteCheck

from .advice import explain_ailment
from .behind import judge_skipped_hosts
from .differences import warn_of_unpinned
from .redundancy import (
    find_homeless_services,
    list_unheard_hosts,
    warn_of_crowded_hosts,
    warn_of_lost_redundancy,
)

CHANGE_NAMES = {ROLLBACK: "a rollback", DRAIN: "a drain", UNDRAIN: "the return", FAIL_OVER: "a fail-over"}
PATIENCE_SECONDS = 40
"""How long an error that may pass is watched. That is one of Docker's default health intervals, and a bit."""
Ignored = Container[tuple[str, str]]


def judge_services(
    session: Session,
    names: Collection[str],
    ignored: Ignored,
    *,
    is_patient: bool,
    sites: SiteCheck | None = None,
) -> list[Finding]:
    """Return the findings of the projects' services, sites, data and disks. See `check_placements`."""
    sites = sites or SiteCheck.create(session, names, PATIENCE_SECONDS if is_patient else 0)
    deadline = session.clock.monotonic() + PATIENCE_SECONDS
    while True:
        surveyed, errors = survey_fleet(session, with_health=True, visits=sites.order)
        projects = {name: states for name, states in surveyed.items() if name in names or not names}
        ailments = [*_iter_ailments(projects, ignored)]
        failing = [(host, ailment) for host, ailment, _ in ailments if ailment.is_error]
        may_pass = all(found.is_doubtful or (is_patient and found.may_heal) for _, found in failing)
        if not (failing and may_pass) or session.clock.monotonic() > deadline:
            break
        host, first = failing[0]
        session.progress(host, Wait(to_safe_line(f"watching whether {first.container} recovers")))
        session.clock.pause(2)
    findings = [
        error("placement.unmeasured", f"its services are unknown: {e.message}", host=host)
        for host, e in errors.items()
    ]
    findings += (found for name, states in projects.items() for found in _find_damage(name, states))
    findings += (
        explain_ailment(a, host, states, time.time()) for host, a, states in ailments if a.check != UNPINNED
    )
    findings += warn_of_unpinned((host, ailment) for host, ailment, _ in ailments)
    for name, states in projects.items():
        findings += _judge_records(session, name, states, ignored)
    counted = apply_accept_rules(session.fleet.check.accept, findings, ())[0]
    has_hope = not any(finding.severity is Severity.ERROR for finding in counted)
    return [*findings, *sites.judge_sites(surveyed, has_hope=has_hope)]


def _iter_ailments(projects: Mapping[str, States], ignored: Ignored) -> Iterator[tuple[str, Ailment, States]]:
    """Yield each ailment with its host and its project's states. Causes come first: the disks, and then
    the services in the order of their start."""
    hosts = next(iter(projects.values()), {})
    for host, state in hosts.items():
        yield from ((host, ailment, hosts) for ailment in judge_disks(state.health.disks))
    serving = {host: state.health.serving for host, state in hosts.items()}
    for name, states in projects.items():
        placement = find_placement(states)
        by_service = group_by_key(
            (ailment.service, (host, ailment))
            for host, state in states.items()
            for ailment in judge_project(
                name, state.record | {"placement": placement, "host": host}, state.health, serving
            )
        )
        for service in dict.fromkeys((*placement["services"], *by_service)):
            for host, ailment in by_service.get(service, ()):
                is_meant = ailment.check == NOT_RUNNING and (name, service) in ignored
                yield host, ailment._replace(is_error=ailment.is_error and not is_meant), states


def _judge_records(session: Session, name: str, states: States, ignored: Ignored) -> Iterator[Finding]:
    placement = find_placement(states)
    if not placement["serial"]:
        return
    yield from _find_unfinished(name, states, ignored)
    yield from judge_skipped_hosts(name, states)
    for service, hosts in find_differing_replicas(states).items():
        # A host that is behind has its own finding, with the right command.
        if service not in placement["behind"]:
            yield _warn_of_images(name, service, hosts)
    absences = _find_absences(session, states)
    yield from warn_of_lost_redundancy(name, states, absences)
    yield from _warn_of_held(name, placement, states)
    yield from warn_of_crowded_hosts(name, states)
    yield from find_homeless_services(name, states, _drop_living(session, absences))


def judge_losses_without(
    session: Session, cut_off: Collection[str], mendable: Collection[str] = ()
) -> Iterator[Finding]:
    """Yield the warnings of lost redundancy, and the errors for what runs nowhere, given the hosts that are
    ``cut_off`` from the others. Another error has the cause and the fix for the ``mendable`` ones."""
    for name, states in survey_fleet(session, with_health=True)[0].items():
        absences = _find_absences(session, states)
        yield from warn_of_lost_redundancy(name, states, absences, cut_off)
        # A project that is all on a cut-off host may well serve its visitors.
        placed = find_placement(states)["services"].values()
        is_split = any(host not in cut_off for hosts in placed for host in hosts)
        cuts = {host: MISROUTED if host in mendable else CUT_OFF for host in cut_off if is_split}
        lost = _drop_living(session, absences) | cuts
        yield from find_homeless_services(name, states, lost)


def _find_absences(session: Session, states: States) -> dict[str, str]:
    """Return the hosts that don't answer, or have left the fleet, but none that the user has left out."""
    if silent := [host for host in session.wanted.names if host not in states]:
        return dict.fromkeys(silent, SILENT)
    unheard = list_unheard_hosts(states)
    return dict.fromkeys(unheard if unheard and _names_all_members(session) else (), GONE)


def _drop_living(session: Session, absences: Mapping[str, str]) -> dict[str, str]:
    """Leave out the hosts that are up, and may well serve: we can't log in, or can't read what they run. Each
    has an error of its own."""
    errors = session.not_asked.errors if session.not_asked else {}
    living = {*session.hosts, *(host for host, e in errors.items() if not isinstance(e, Unreachable))}
    return {host: how for host, how in absences.items() if host not in living}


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


def _find_unfinished(project: str, states: States, ignored: Ignored) -> Iterator[Finding]:
    history = find_history(states)
    begun = {
        name for state in states.values() for name in list_unfinished(state.record | {"history": history})
    }
    if any(state.record["placement"]["is_down"] for state in states.values()):
        return
    names = sorted(name for name in begun if (project, name) not in ignored)
    for kind, own in group_by_key((get_attempt(history, name)["kind"], name) for name in names).items():
        change = CHANGE_NAMES.get(kind, "an update")
        yield error(
            UNFINISHED,
            to_safe_line(f"{change} of {', '.join(own)} in project {project} is half done", 500),
            matters="the hosts may run different versions",
            fix=to_safe_line(advise_on_unfinished(project, history, own, states), 1000),
        )


def _warn_of_held(project: str, placement: Placement, states: States) -> Iterator[Finding]:
    for name in placement["held"]:
        lost = placement["abandoned"].get(name, ())
        ways = [
            f"when {host} answers, `overweave add-host {quote(host)}` takes it back without {name}"
            for host in lost
            if host not in states or states[host].list_containers(name)
        ]
        finding = warning(
            HELD,
            to_safe_line(f"service {name} of project {project} is held: it was stopped on a lost host", 500),
            fix=to_safe_line("; ".join((*ways, advise_on_ending_hold(project, [name]))), 1000),
        )
        yield replace(finding, containers=(name_first_replica(project, name),))


def _warn_of_images(project: str, service: str, hosts: dict[str, list[str]]) -> Finding:
    images = "; ".join(f"{content[-12:]} on {', '.join(found)}" for content, found in hosts.items())
    return warning(
        "placement.images",
        to_safe_line(f"service {service} of project {project} runs different images: {images}", 500),
        matters="clients get either version",
        fix="`overweave up` gives all hosts the same; a service with data needs `--pull`",
    )


def _names_all_members(session: Session) -> bool:
    control_plane = describe_control_plane(gather_facts(session))
    return not (control_plane.unnamed_engines or control_plane.down)
