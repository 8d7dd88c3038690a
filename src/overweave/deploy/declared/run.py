"""`overweave apply-networks`: gather facts, plan, apply, gather again, and prove networks that span hosts."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import field, replace

from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_record import find_unproven_networks, forget_proofs
from overweave.core.declared_networks import PARENT_INTERFACE_DRIVERS
from overweave.core.errors import OverweaveError, Refused, raise_refusals
from overweave.core.findings import Finding, Severity, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.model import ANCHOR_LABEL
from overweave.fleet.converge import converge
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import FleetNetwork, list_networks
from overweave.fleet.session import Session
from overweave.network.firewall.plans import plan_firewall_opening
from overweave.network.planning.replacement import add_reconnections
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.docker.networks import HostNetworks, InspectedNetwork, gather_networks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.declared_networks import parse_shim_network_name
from overweave.remote.steps import (
    CreateNetwork,
    InstallUnit,
    Plan,
    RemoveNetwork,
    RunContainer,
)

from .anchors import add_engine_restarts
from .host_effects import check_host_effects
from .parents import ParentFacts, gather_parents
from .plan import Reconciliation, reconcile_networks
from .preflight import check_declared_networks
from .selection import LISTED_ONLY, NetworkSelection, add_selected_networks


@frozen
class ObservedNetworks:
    """The hosts' state before their networks are changed.

    - ``facts``: the general facts about the hosts.
    - ``hosts``: each host's Docker networks and containers.
    - ``parents``: each host's interfaces for macvlan and ipvlan networks.
    """

    facts: FleetFacts
    hosts: Mapping[str, HostNetworks]
    parents: Mapping[str, ParentFacts]


@frozen
class ApplyNetworksOutcome:
    """The result of `overweave apply-networks`, which makes the hosts' networks match the inventory.

    - ``first``: the initial plan.
    - ``proofs``: the connectivity test result of each changed network, by network name.
    """

    first: Reconciliation
    done: Done
    proofs: Mapping[str, Matrix] = field(default_factory=dict)


def gather_network_state(
    session: Session, selection: NetworkSelection = LISTED_ONLY, facts: FleetFacts | None = None
) -> ObservedNetworks:
    """Gather the hosts' facts, their networks and containers, and the parent interfaces of macvlan and ipvlan
    networks. Pass ``facts`` if they were just gathered."""
    facts, fleet = facts or gather_facts(session), session.fleet
    if not selection.listed and (listings := _reuse_listed_networks(facts, selection)):
        return ObservedNetworks(facts, listings, dict.fromkeys(listings, ParentFacts()))
    hosts_with_parents = {
        host
        for n in fleet.networks or ()
        if selection.listed and n.driver in PARENT_INTERFACE_DRIVERS
        for host in n.hosts
    }

    def gather_from_host(name: str) -> tuple[HostNetworks, ParentFacts]:
        """Read one host's networks and containers, and its interfaces if it is to have a macvlan or ipvlan
        network."""
        host = session.hosts[name]
        parents = gather_parents(host) if name in hosts_with_parents else ParentFacts()
        return gather_networks(host, devices=False), parents

    answers = session.each(fleet.names, gather_from_host).all()
    networks = {name: answer[0] for name, answer in answers.items()}
    return ObservedNetworks(facts, networks, {name: answer[1] for name, answer in answers.items()})


def _reuse_listed_networks(facts: FleetFacts, selection: NetworkSelection) -> dict[str, HostNetworks]:
    """Return the hosts' networks as the facts list them, or nothing if the plan needs their endpoints.

    It does if a network goes or is replaced, or if an anchor may need a fixed address.
    """
    listings = {
        name: HostNetworks(name, tuple(InspectedNetwork(fact, ()) for fact in host.networks), ())
        for name, host in facts.hosts.items()
    }
    draft = reconcile_networks(
        add_selected_networks(facts, selection)[0], listings, replace_networks=True, selection=selection
    )
    removes = any(step.destructive for step in draft.plan.steps)
    needs_addresses = draft.plan and backend_of(facts.fleet).traits.needs_anchors
    return {} if draft.refused or removes or needs_addresses else listings


def plan_and_check_networks(
    session: Session, observed: ObservedNetworks, *, replaces: bool, selection: NetworkSelection = LISTED_ONLY
) -> tuple[Reconciliation, list[Finding]]:
    """Return the plan that gives the hosts the inventory's networks, with all reasons to refuse it, and the
    preflight findings.

    ``replaces`` allows recreating networks whose settings differ.
    """
    facts, notes = add_selected_networks(observed.facts, selection, observed.hosts)
    reconciliation = reconcile_networks(facts, observed.hosts, replace_networks=replaces, selection=selection)
    host_findings = [
        *check_declared_networks(facts, observed.parents),
        *check_host_effects(session, facts, reconciliation.plan),
    ]
    node_refusals = [] if selection.ahead else _refuse_unschedulable_nodes(facts, reconciliation.plan)
    refused = (*reconciliation.refused, *findings_to_refusals(host_findings), *node_refusals)
    # An encrypted network needs ESP.
    opening = Plan() if selection.ahead else plan_firewall_opening(facts)
    plan = Plan(opening.stages + reconciliation.plan.stages)
    plan = plan if refused else add_reconnections(session, facts, plan, selection.projects)
    if selection.restarts and reconciliation.harmed:
        plan = add_engine_restarts(plan, facts, reconciliation.harmed)
        reconciliation = replace(reconciliation, harmed=())
    return replace(reconciliation, plan=plan, refused=refused, notes=tuple(notes)), host_findings


def _refuse_unschedulable_nodes(facts: FleetFacts, plan: Plan) -> list[Refused]:
    """Return refusals for drained and paused swarm nodes, if fewer than two other hosts are left to test a
    new overlay's connectivity."""
    fleet = facts.fleet
    created = {step.name for step in plan.steps if isinstance(step, CreateNetwork)}
    new_overlays = [
        network for network in fleet.networks or () if network.name in created and network.is_fleet_wide
    ]
    refused = (
        backend_of(fleet).refuse_containers(facts, fleet.names)
        if new_overlays and len(fleet.names) > 1
        else []
    )
    return refused if len(fleet.names) - len(refused) < 2 else []


def show_warnings(session: Session, reconciliation: Reconciliation, findings: Iterable[Finding]) -> None:
    """Print the warnings among the findings, and the plan's notes."""
    for finding in findings:
        if finding.severity is Severity.WARNING:
            session.progress(finding.where, finding.line)
    for note in reconciliation.notes:
        session.progress("", f"warning: {note}")


def plan_networks(
    session: Session,
    selection: NetworkSelection,
    facts: FleetFacts | None,
    *,
    replaces: bool,
    warns: bool = True,
) -> Reconciliation:
    """Look at the hosts' networks, and plan the selected ones. Raises `Refused` for what prevents that. With
    ``warns``, it also prints the warnings."""
    reconciliation, findings = plan_and_check_networks(
        session, gather_network_state(session, selection, facts), replaces=replaces, selection=selection
    )
    raise_refusals(reconciliation.refused)
    if warns:
        show_warnings(session, reconciliation, findings)
    return reconciliation


def apply_networks(
    session: Session,
    *,
    replaces: bool,
    before: Callable[[Reconciliation], object],
    selection: NetworkSelection = LISTED_ONLY,
    prove_all: bool = False,
    facts: FleetFacts | None = None,
    planned: Reconciliation | None = None,
) -> ApplyNetworksOutcome:
    """Give the hosts the selected networks, and prove those that have changed or have no valid proof on
    record. ``prove_all`` proves the others, too. Pass ``facts`` if they were just gathered, or the plan
    if it was just ``planned``.

    ``replaces`` allows recreating networks whose settings differ. ``before`` is called with the plan; if it
    raises, nothing changes. Raises `Refused`, or `FleetError` with several of them, for everything that
    forbids the change.
    """
    reconciliation = planned or plan_networks(session, selection, facts, replaces=replaces)
    before(reconciliation)
    done = apply_reconciliation(session, reconciliation.plan, selection)
    proofs = prove_networks(session, reconciliation.plan, selection, prove_all=prove_all)
    return ApplyNetworksOutcome(reconciliation, done, proofs)


def apply_reconciliation(session: Session, first: Plan, selection: NetworkSelection) -> Done:
    """Apply the ``first`` plan, and further ones until the hosts have the selected networks."""
    done = Done()
    former = {network.name for network in list_networks(session.found)}
    changed = _list_changed_networks(first)
    # First, so that the run after an interrupted one proves them.
    forget_proofs(session, changed)

    def apply_round(plan: Plan) -> None:
        from overweave.deploy import changes

        try:
            changes.apply_plan(session, plan, done)
        except OverweaveError as e:
            changes.restore_anchors(session, plan, e)
            raise

    def plan_again() -> Plan:
        """Read the hosts' networks again, and return the plan for what still differs from the inventory."""
        observed = gather_network_state(session, selection, gather_facts(session, done.affected_facts))
        replanned, _ = plan_and_check_networks(session, observed, replaces=False, selection=selection)
        raise_refusals(replanned.refused)
        return replanned.plan

    failure_message = "the networks still differ from what is wanted"
    converge(first, apply_round, plan_again, failure_message=failure_message)
    remaining = {network.name for network in _list_wanted_networks(session.found, selection)}
    forget_proofs(session, former - remaining - changed)
    return done


def _list_wanted_networks(facts: FleetFacts, selection: NetworkSelection) -> list[FleetNetwork]:
    """List the fleet's networks without removed ones: an engine lists its copy for a moment longer."""
    wanted = {network.name for network in add_selected_networks(facts, selection)[0].fleet.networks or ()}
    return [network for network in list_networks(facts) if network.is_main or network.name in wanted]


def prove_networks(
    session: Session, applied: Plan, selection: NetworkSelection, *, prove_all: bool = False
) -> dict[str, Matrix]:
    """Prove the further networks that a plan has changed, or that have no valid proof on record."""
    facts = session.found
    changed = _list_changed_networks(applied)
    _, *further = _list_wanted_networks(facts, selection)
    due = (
        {network.name for network in further}
        if prove_all
        else find_unproven_networks(session, facts, further)
    )
    if not due and not changed:
        return {}
    # Imported late: a run with nothing to do would wait for sixty modules.
    from overweave.deploy.changes import prove_deployed_networks

    from .probe_proofs import prove_with_probes

    proofs = prove_deployed_networks(session, facts, due if session.fleet.names[1:] else ())
    unproven = (
        network for network in session.fleet.networks or () if network.name in changed - proofs.keys()
    )
    return proofs | prove_with_probes(session, unproven)


def _list_changed_networks(plan: Plan) -> set[str]:
    """Return the networks that a plan creates, removes, or gives an anchor or a host-side interface."""
    changed = {step.name for step in plan.steps if isinstance(step, CreateNetwork | RemoveNetwork)}
    changed |= {step.spec["Labels"][ANCHOR_LABEL] for step in plan.steps if isinstance(step, RunContainer)}
    return changed | {
        parse_shim_network_name(step.unit) for step in plan.steps if isinstance(step, InstallUnit)
    }
