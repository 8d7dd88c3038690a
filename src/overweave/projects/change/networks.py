"""Gives the projects of a change the networks that they need, and shuts lost hosts out of these."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from shlex import quote
from typing import NamedTuple

from overweave.checks.doctor.proxies import find_shortsighted_proxies
from overweave.checks.gather import gather_after_election
from overweave.checks.proof.matrix import Matrix
from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import PREDEFINED_NETWORKS
from overweave.core.errors import ConnectionProblem, FleetError, Refused, raise_refusals
from overweave.core.findings import Finding, Severity, findings_to_refusals
from overweave.core.wording import join_first_items
from overweave.deploy.all_networks import are_networks_settled, deploy_all_networks, preview_further_networks
from overweave.deploy.changes import apply_plan
from overweave.deploy.declared.selection import NetworkSelection, find_absent_external_networks
from overweave.deploy.membership import plan_remove_dead_host, remove_dead_host
from overweave.deploy.project_losses import list_abandoned_hosts
from overweave.deploy.run import build_deployment_plan, run_preflight
from overweave.fleet.interface.lookup import backend_of, describe_control_plane
from overweave.fleet.session import Session
from overweave.inventory.values import NAME_PATTERN
from overweave.network.engines.needs import check_engine_needs
from overweave.network.planning.abandoned import RemoveOldCopy
from overweave.network.planning.fence import list_fenced_hosts
from overweave.network.units.monitor import plan_monitor_program_update
from overweave.projects.addresses.promises import find_small_networks
from overweave.projects.hosts.addresses import update_translations
from overweave.projects.planning.addresses import list_pinned_services
from overweave.projects.planning.obstacles import (
    check_gateway_ports,
    find_missing_networks,
    find_name_clashes,
)
from overweave.projects.planning.proxies import check_planned_proxies
from overweave.projects.reading.model import Bundle
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, make_plan
from overweave.remote.steps.endpoints import ReattachContainer

from .model import Networks
from .plan import ChangePlan


class NetworkWork(NamedTuple):
    """The steps before those of the projects, the networks' proof, and the findings of preflight. With
    ``is_trusted``, a deployment found all unchanged and proven, and tested no machine and no path."""

    plan: Plan = Plan()
    proof: Matrix | None = None
    findings: Sequence[Finding] = ()
    is_trusted: bool = False

    @property
    def has_changed_containers(self) -> bool:
        """Whether what the projects' plans have found is outdated."""
        return any(isinstance(step, ReattachContainer | RemoveOldCopy) for step in self.plan.steps)


def preview_networks(session: Session, planned: ChangePlan) -> NetworkWork:
    """Return what `prepare_networks` would do. Raises `Refused`."""
    change, findings = planned.change, tuple[Finding, ...]()
    if change.networks is Networks.LEAVE:
        return NetworkWork()
    if change.networks is Networks.DEPLOY:
        replaces = change.replaces_network
        checked, facts = run_preflight(session, replace_network=replaces)
        _require_fitting_fleet(planned, facts)
        main = build_deployment_plan(session, facts, replace_network=replaces, checked=checked)
        further = preview_further_networks(
            session, _list_summaries(planned), replace_network=replaces or planned.adopts
        )
        plan, findings = Plan(main.stages + further.stages), tuple(checked.findings)
    else:
        _require_fitting_fleet(planned, gather_after_election(session))
        plan = _preview_completion(session, planned)
    _warn_of_small_networks(session, planned, plan, set())
    return NetworkWork(Plan(plan.stages + _plan_shutting_out(session, planned).stages), findings=findings)


def prepare_networks(session: Session, planned: ChangePlan, confirm: Callable[[Plan], None]) -> NetworkWork:
    """Do what the change says about the networks. ``confirm`` is called with all steps before the first
    change, and again whenever more has become known."""
    if planned.change.networks is Networks.LEAVE:
        return NetworkWork()
    facts = gather_after_election(session)
    shutting_out = _plan_shutting_out(session, planned)
    warned: set[str] = set()

    def confirm_all(plan: Plan) -> None:
        _require_fitting_fleet(planned, session.found)
        _warn_of_small_networks(session, planned, plan, warned)
        confirm(Plan(plan.stages + shutting_out.stages + planned.plan.stages))

    summaries = _list_summaries(planned)
    if planned.change.networks is Networks.COMPLETE:
        work = _complete_networks(session, planned, confirm_all)
    elif not (shutting_out or planned.needs_room) and are_networks_settled(session, summaries):
        confirm_all(Plan())
        work = NetworkWork(is_trusted=True)
    else:
        deployed = deploy_all_networks(
            session,
            summaries,
            before=confirm_all,
            replace_network=planned.change.replaces_network,
            adopts=planned.adopts,
            shows_all=True,
            gathered=facts,
        ).whole
        work = NetworkWork(deployed.plan, deployed.matrix)
        if any(isinstance(step, ReattachContainer) for step in deployed.plan.steps):
            update_translations(session, deployed.plan)
    if not shutting_out or (work.proof and work.proof.failed):
        return work
    for host in planned.lost_hosts:
        remove_dead_host(session, host.name, host, confirm)
    return work._replace(plan=Plan(work.plan.stages + shutting_out.stages))


def _warn_of_small_networks(session: Session, planned: ChangePlan, plan: Plan, warned: set[str]) -> None:
    """Warn of the networks that a plan creates too small, except for those in ``warned``, and add them."""
    for project in planned.projects:
        for doubt in find_small_networks(project.name, project.demands, plan.steps):
            if doubt.network not in warned:
                warned.add(doubt.network)
                session.progress("", f"warning: {doubt.note}")


def _list_summaries(planned: ChangePlan) -> tuple[ComposeProject, ...]:
    return tuple(
        replace(bundle.summary, creatable=_list_creatable(bundle), pinned=list_pinned_services(bundle))
        for bundle in (project.bundle for project in planned.projects)
    )


def _list_creatable(bundle: Bundle) -> tuple[str, ...]:
    """Return the external networks for which their name is enough. A fixed address needs a subnet that only
    the user knows, and often means a macvlan."""
    fixed = {
        name for service in bundle.services.values() if service.has_fixed_address for name in service.networks
    }
    return tuple(
        name
        for name in bundle.summary.external
        if re.fullmatch(NAME_PATTERN, name) and name not in {*fixed, *PREDEFINED_NETWORKS}
    )


def _plan_shutting_out(session: Session, planned: ChangePlan) -> Plan:
    """Plan that the other hosts forget the lost ones. Raises `Refused` for one that they still reach."""
    plans = (plan_remove_dead_host(session, host.name, host)[0] for host in planned.lost_hosts)
    return make_plan(*(stage for plan in plans for stage in plan.stages))


def _list_lacking(planned: ChangePlan, facts: FleetFacts) -> tuple[ComposeProject, ...]:
    """Return the projects with a network that no host has, as when it was removed since their release."""
    return tuple(
        summary
        for summary in _list_summaries(planned)
        if not all(any(host.network(n.name) for host in facts.hosts.values()) for n in summary.networks)
        or find_absent_external_networks(facts, [summary])
    )


def _preview_completion(session: Session, planned: ChangePlan) -> Plan:
    """Plan the missing networks. An older monitor can't read the records that the change writes."""
    facts = session.found
    _require_readmitted_hosts(facts)
    lacking = _list_lacking(planned, facts)
    networks = preview_further_networks(session, lacking, warns=False) if lacking else Plan()
    return Plan((plan_monitor_program_update(facts).stages if planned.plan else ()) + networks.stages)


def _complete_networks(session: Session, planned: ChangePlan, confirm: Callable[[Plan], None]) -> NetworkWork:
    confirm(plan := _preview_completion(session, planned))
    if planned.plan and (monitors := plan_monitor_program_update(session.found)):
        apply_plan(session, monitors)
    if not (lacking := _list_lacking(planned, session.found)):
        return NetworkWork(plan)
    # Imported late: a release seldom lacks a network.
    from overweave.deploy.declared.run import apply_networks

    selection = NetworkSelection(lacking, listed=False)
    outcome = apply_networks(session, replaces=False, before=lambda _: None, selection=selection)
    return NetworkWork(plan, next((proof for proof in outcome.proofs.values() if proof.failed), None))


def _require_readmitted_hosts(facts: FleetFacts) -> None:
    """Raise `Refused` for a host that answers again, and that a fail-over has shut out."""
    removal = backend_of(facts.fleet).removal
    forgotten = {
        h for h in list_abandoned_hosts(facts) & facts.hosts.keys() if removal.is_forgotten(facts, h)
    }
    raise_refusals(
        [
            Refused(
                "a fail-over has shut it out of the networks",
                host=host,
                hint=f"`overweave add-host {quote(host)}` takes it back",
            )
            for host in sorted(forgotten | list_fenced_hosts(facts))
        ]
    )


def _require_fitting_fleet(planned: ChangePlan, facts: FleetFacts) -> None:
    """Raise `Refused` for what only the facts about the networks can show."""
    changed = {step.host for step in planned.plan.steps}
    obstacles = describe_control_plane(facts).obstacles if changed else ()
    # The fix for one host may begin with that for another.
    is_blocked = any(obstacle.host in changed for obstacle in obstacles)
    raise_refusals(findings_to_refusals((*check_engine_needs(facts), *(obstacles if is_blocked else ()))))
    _require_whole_fleet(planned, facts)
    projects = planned.projects
    created = {
        facts.fleet.network.name,
        *(network.name for network in facts.fleet.networks or () if network.is_fleet_wide),
        *(network.name for summary in _list_summaries(planned) for network in summary.networks),
        *find_absent_external_networks(facts, _list_summaries(planned)),
    }
    raise_refusals(
        [e for p in projects for e in find_missing_networks(p.bundle, p.hosts, facts, created)]
        + [e for p in projects for e in find_name_clashes(p.bundle, p.hosts, facts)]
        + findings_to_refusals(_check_gateway_ports(planned, facts))
    )


def _check_gateway_ports(planned: ChangePlan, facts: FleetFacts) -> list[Finding]:
    return [found for p in planned.projects for found in check_gateway_ports(p.bundle, p.hosts, facts)]


def _require_whole_fleet(planned: ChangePlan, facts: FleetFacts) -> None:
    """Raise `Refused` if a project that seems new may run on hosts that the user has not named."""
    if (
        planned.unheard_of
        and planned.is_complete
        and (others := describe_control_plane(facts).unnamed_engines)
    ):
        options = " ".join(f"--start-empty {name}" for name in planned.unheard_of)
        raise Refused(
            f"{', '.join(planned.unheard_of)} would start anew, and may have data on the fleet's other "
            f"hosts: {join_first_items(others, 5)}",
            hint=f"name all hosts; or `{options}` if the project is new",
        )


def list_warnings(planned: ChangePlan, facts: FleetFacts) -> list[Finding]:
    """Return the reasons for which the application may not answer."""
    own = [finding for project in planned.projects for finding in project.warnings]
    if planned.change.networks is Networks.LEAVE:
        return own
    containers = [located for project in planned.projects for located in project.containers]
    proxies = check_planned_proxies(facts, containers) or _check_new_proxies(planned, facts)
    return [*proxies, *_check_gateway_ports(planned, facts), *own]


def _check_new_proxies(planned: ChangePlan, facts: FleetFacts) -> list[Finding]:
    """Warn of a proxy's socket at its first start, before another project's visitors get a 404."""
    return [
        finding
        for project in planned.projects
        if facts.fleet.names[1:] and not any(state.has_record for state in project.states.values())
        for finding in find_shortsighted_proxies(project.containers, project.bundle.summary.external)
    ]


def find_faults_below(session: Session) -> list[Finding]:
    """Run the tests of machines and paths that a run has left out, and return their errors."""
    with contextlib.suppress(FleetError, ConnectionProblem):
        findings = run_preflight(session)[0].findings
        return [found for found in findings if found.severity is Severity.ERROR]
    return []
