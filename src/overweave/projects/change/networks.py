"""Says which networks the projects of a change need, and what in the fleet stands in their way."""

from __future__ import annotations

import contextlib
import re
from dataclasses import replace
from shlex import quote

from overweave.checks.doctor.proxies import find_shortsighted_proxies
from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import OVERLAY, PREDEFINED_NETWORKS, TrustedRanges
from overweave.core.errors import ConnectionProblem, FleetError, Refused, raise_refusals
from overweave.core.findings import Finding, Severity, findings_to_refusals
from overweave.core.wording import join_first_items
from overweave.deploy.declared.selection import find_absent_external_networks
from overweave.deploy.membership import plan_remove_dead_host
from overweave.deploy.preflight import run_preflight
from overweave.deploy.project_losses import list_abandoned_hosts
from overweave.fleet.interface.lookup import backend_of, describe_control_plane
from overweave.fleet.session import Session
from overweave.inventory.values import NAME_PATTERN
from overweave.network.engines.needs import check_engine_needs
from overweave.network.planning.fence import list_fenced_hosts
from overweave.projects.addresses.promises import find_small_networks
from overweave.projects.adoption.reliance import find_trusted_ranges, refuse_lost_multicast
from overweave.projects.hosts.socket_readers import list_reader_refusals
from overweave.projects.planning.addresses import list_pinned_services
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.planning.obstacles import (
    check_gateway_ports,
    find_missing_networks,
    find_name_clashes,
)
from overweave.projects.planning.proxies import check_planned_proxies
from overweave.projects.reading.model import Bundle
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, Plan, make_plan

from .model import Checkout, Networks
from .network_stops import list_replaced_containers
from .occupancy import list_overfull_networks
from .plan import ChangePlan


def check_network_sizes(session: Session, planned: ChangePlan, plan: Plan) -> None:
    """Warn of the networks that a plan creates too small for lasting addresses. Raises `Refused` for any that
    is too small for the containers."""
    raise_refusals([*list_overfull_networks(planned.projects, session.found, plan)])
    for project in planned.projects:
        for doubt in find_small_networks(project.name, project.demands, plan.steps):
            session.progress("", f"warning: {doubt.note}")


def list_summaries(planned: ChangePlan) -> tuple[ComposeProject, ...]:
    """Return the projects as a deployment takes them."""
    return tuple(
        replace(
            project.bundle.summary,
            creatable=_list_creatable(project.bundle),
            pinned=list_pinned_services(project.bundle),
            replaced=list_replaced_containers(project),
            trusted=_find_trusted(project, replaces=planned.change.replaces_network),
        )
        for project in planned.projects
    )


def _find_trusted(project: ProjectPlan, *, replaces: bool) -> dict[str, tuple[TrustedRanges, ...]]:
    """Return the ranges in a project's settings. These are read only if it may get a new network."""
    summary = project.bundle.summary
    existing = {name for state in project.states.values() for name in state.addresses["networks"]}
    is_complete = existing >= {*summary.external, *(network.name for network in summary.networks)}
    return {} if is_complete and not replaces else find_trusted_ranges(project.bundle, project.states)


def require_kept_reliance(planned: ChangePlan, facts: FleetFacts, networks: Plan) -> None:
    """Raise `Refused` if `up` would take multicast or a reader of Docker's socket from a service, given the
    plan for the ``networks``. A way back is never refused."""
    checkouts = {found.name: found for found in planned.change.projects if isinstance(found, Checkout)}
    projects = [] if planned.change.one_off else [p for p in planned.projects if p.name in checkouts]
    overlays = {
        s.name for s in networks.steps if isinstance(s, CreateNetwork) and s.spec["Driver"] == OVERLAY
    }
    is_first = not any(host.network(facts.fleet.network.name) for host in facts.hosts.values())
    refusals = [*list_reader_refusals([(p.bundle, p.states, p.hosts) for p in projects])]
    for project in (project for project in projects if not checkouts[project.name].drops_settings):
        refusals += refuse_lost_multicast(project.bundle, project.states, overlays, is_first=is_first)
    raise_refusals(refusals)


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


def plan_shutting_out(session: Session, planned: ChangePlan) -> Plan:
    """Plan that the other hosts forget the lost ones. Raises `Refused` for one that they still reach."""
    plans = (plan_remove_dead_host(session, host.name, host)[0] for host in planned.lost_hosts)
    return make_plan(*(stage for plan in plans for stage in plan.stages))


def list_lacking(planned: ChangePlan, facts: FleetFacts) -> tuple[ComposeProject, ...]:
    """Return the projects with a network that no host has, as when it was removed since their release."""
    return tuple(
        summary
        for summary in list_summaries(planned)
        if not all(any(host.network(n.name) for host in facts.hosts.values()) for n in summary.networks)
        or find_absent_external_networks(facts, [summary])
    )


def require_readmitted_hosts(facts: FleetFacts) -> None:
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


def require_fitting_fleet(planned: ChangePlan, facts: FleetFacts) -> None:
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
        *(network.name for summary in list_summaries(planned) for network in summary.networks),
        *find_absent_external_networks(facts, list_summaries(planned)),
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
