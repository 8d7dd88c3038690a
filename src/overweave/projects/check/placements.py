"""Checks the projects, for every task that gives a verdict."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from overweave.agent.model.host_health import NOT_RUNNING, REDUNDANCY
from overweave.agent.model.placement import (
    STATE_FOLDER,
)
from overweave.core.command import query
from overweave.core.findings import Finding, Severity
from overweave.fleet.fault import Checkup, Fault
from overweave.fleet.layers import rank_finding
from overweave.fleet.session import Session

if TYPE_CHECKING:
    from overweave.agent.model.visits import Visit
    from overweave.checks.check.verdict import CheckVerdict
    from overweave.projects.planning.model import ProjectPlan
    from overweave.projects.planning.outcomes import Outcomes
    from overweave.projects.survey.facts import States
    from overweave.projects.visits.rounds import SiteCheck

    from .survival import Survival

HAS_RECORDS = query("test", "-d", STATE_FOLDER)
PATH_CHECKS = ("addresses.", "route.", "firewall.")
"""An error of one of these names what cuts a host off, and how to mend that."""


def check_placements(
    session: Session,
    names: Collection[str] = (),
    ignored: Container[tuple[str, str]] = (),
    *,
    is_patient: bool = False,
    sites: SiteCheck | None = None,
) -> list[Finding]:
    """Return the findings of these projects, or of all that `up` has started.

    The services of the ``ignored`` pairs of a project and a service need not run. A check that ``is_patient``
    follows a change, and gives sick containers some time to recover from it. ``sites`` makes the visits, if
    the caller needs their results.
    """
    if not (names or sites or _has_projects(session)):
        return []
    # Imported late: a fleet without projects does not wait for it.
    from .addresses import find_address_faults
    from .services import judge_services

    findings = judge_services(session, names, ignored, is_patient=is_patient, sites=sites)
    return [*findings, *(fault.finding for fault in find_address_faults(session, names))]


def check_with_visits(
    session: Session,
) -> tuple[list[Finding], Mapping[str, Sequence[Visit]], Mapping[str, States]]:
    """Return the findings of all projects, each host's visits, and the projects."""
    if not _has_projects(session):
        return [], {}, {}
    from overweave.projects.visits.rounds import SiteCheck

    sites = SiteCheck.create(session)
    return check_placements(session, sites=sites), sites.visits, sites.projects


def list_survivals(session: Session, projects: Mapping[str, States], verdict: CheckVerdict) -> list[Survival]:
    """Return which hosts' loss each project would not survive. With a single host, that needs no saying."""
    if not (projects and session.wanted.names[1:]):
        return []
    from .survival import judge_survival

    lost = {*session.wanted.names}.difference(session.hosts).union(_list_cut_off(session, verdict))
    return [found for name, states in projects.items() if (found := judge_survival(name, states, lost))]


def _list_cut_off(session: Session, verdict: CheckVerdict) -> Collection[str]:
    proof = verdict.proof
    return proof.cut_off_hosts if proof and proof.network == session.fleet.network.name else ()


def add_cut_off_losses(session: Session, verdict: CheckVerdict) -> CheckVerdict:
    """Return a verdict in which the services of cut-off hosts count as lost. Only the proof shows
    these hosts, because their containers may pass their own health checks."""
    cut_off = _list_cut_off(session, verdict)
    if not (cut_off and _has_projects(session)):
        return verdict
    from .services import judge_losses_without

    errors = (finding for finding in verdict.findings if finding.severity is Severity.ERROR)
    mendable = {finding.host for finding in errors if finding.check.startswith(PATH_CHECKS)}
    losses = drop_accepted(session, [*judge_losses_without(session, cut_off, mendable)])
    others = (f for f in verdict.findings if f.host or f.check not in (REDUNDANCY, NOT_RUNNING))
    return replace(verdict, findings=tuple(sorted((*others, *losses), key=rank_finding)))


def add_address_faults(session: Session, checkup: Checkup) -> Checkup:
    """Return a checkup with the faults in the translations of all projects' addresses."""
    if not _has_projects(session):
        return checkup
    from .addresses import find_address_faults

    return _add_faults(checkup, find_address_faults(session))


def add_service_faults(session: Session, checkup: Checkup, *, is_patient: bool = False) -> Checkup:
    """Return a checkup with the rest of `check_placements`, for which `repair` has no steps."""
    if not _has_projects(session):
        return checkup
    from .services import judge_services

    findings = judge_services(session, (), (), is_patient=is_patient)
    return _add_faults(checkup, map(Fault, drop_accepted(session, findings)))


def drop_accepted(session: Session, findings: Sequence[Finding]) -> Sequence[Finding]:
    """Return the findings that the inventory's `check: accept:` does not cover."""
    if not findings:
        return findings
    from overweave.checks.check.verdict import apply_accept_rules

    return apply_accept_rules(session.fleet.check.accept, sorted(findings, key=rank_finding), ())[0]


def _add_faults(checkup: Checkup, more: Iterable[Fault]) -> Checkup:
    ranked = sorted((*checkup.faults, *more), key=lambda fault: fault.finding.severity is not Severity.ERROR)
    return replace(checkup, faults=tuple(ranked))


def _has_projects(session: Session) -> bool:
    answers = session.each(session.hosts, lambda host: session.hosts[host].ask(HAS_RECORDS)[0].ok)
    return any(answers.values.values())


def confirm_outcomes(project: ProjectPlan, states: States) -> Outcomes:
    """Return what an applied plan has done to the services, given the hosts' ``states`` after it. An update
    that touched no container has changed nothing, as after a pull or a build that gave the same image."""
    from overweave.projects.planning.outcomes import OUTCOMES, UNCHANGED
    from overweave.projects.steps.services import list_incarnations

    outcomes = {outcome: [*project.outcomes.get(outcome, ())] for outcome in OUTCOMES}
    doubtful = [*outcomes["updated"], *outcomes["adopted"]]
    for name in doubtful if states else ():
        now, before = (list_incarnations(s, [(host, name) for host in s]) for s in (states, project.states))
        is_kept = now == before
        if name in outcomes["adopted"]:
            outcomes["updated"] += [] if is_kept else [name]
        elif is_kept:
            outcomes["updated"].remove(name)
            outcomes[UNCHANGED].append(name)
    return {outcome: names for outcome, names in outcomes.items() if names}
