"""`fab apply-networks`: gather facts, plan, apply, gather again, and prove networks that span hosts."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field, replace

from overweave.core.declared_networks import ON_PARENT, WantedNetwork
from overweave.core.errors import Refused, UsageError, refuse
from overweave.core.findings import Finding, Severity, refusals
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay import changes
from overweave.overlay import validate as overlay_validate
from overweave.overlay.converge import converge
from overweave.overlay.firewall.plans import opening
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.proof.choice import OVERLAY_ONLY, Choice
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.run import prove
from overweave.overlay.session import Session
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.declared_networks import network_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import HostNetworks, gather_networks
from overweave.remote.steps import CreateNetwork, InstallUnit, Plan

from .parents import Parents, gather_parents
from .plan import Reconciliation, reconcile
from .preflight import findings
from .prove_macvlan import prove_wire


@frozen
class Observed:
    """Everything that is known of the hosts before a change."""

    facts: FleetFacts
    hosts: Mapping[str, HostNetworks]
    parents: Mapping[str, Parents]


@frozen
class Outcome:
    """``first`` is the first decision. ``proofs`` are by the names of the networks that were changed."""

    first: Reconciliation
    done: Done
    proofs: Mapping[str, Matrix] = field(default_factory=dict)

    @property
    def green(self) -> bool:
        return all(matrix.green for matrix in self.proofs.values())


def gather(session: Session) -> Observed:
    """The hosts, their networks and containers, and the interfaces under macvlan and ipvlan networks.

    Raises `UsageError` if the inventory has no ``networks:``.
    """
    if session.fleet.networks is None:
        raise UsageError(
            "the inventory lists no networks",
            hint="see `fab inventory-example`; `networks: {}` removes those that were made",
        )
    facts = gather_facts(session)
    fleet = session.fleet
    on_parent = {host for n in fleet.networks or () if n.driver in ON_PARENT for host in n.hosts}

    def of_host(name: str) -> tuple[HostNetworks, Parents]:
        host = session.hosts[name]
        parents = gather_parents(host) if name in on_parent else Parents()
        return gather_networks(host, devices=False), parents

    answers = session.each(fleet.names, of_host).all()
    networks = {name: answer[0] for name, answer in answers.items()}
    return Observed(facts, networks, {name: answer[1] for name, answer in answers.items()})


def decide(session: Session, observed: Observed, *, replaces: bool) -> tuple[Reconciliation, list[Finding]]:
    """The plan with everything that prevents it, and the findings about the hosts."""
    reconciliation = reconcile(observed.facts, observed.hosts, replace_networks=replaces)
    about_hosts = list(findings(observed.facts, observed.parents))
    closed = _refuse_closed_nodes(observed.facts, reconciliation.plan)
    refused = (*reconciliation.refused, *refusals(about_hosts), *closed)
    # An encrypted network needs ESP.
    plan = Plan(opening(observed.facts).stages + reconciliation.plan.stages)
    return replace(reconciliation, plan=plan, refused=refused), about_hosts


def _refuse_closed_nodes(facts: FleetFacts, plan: Plan) -> list[Refused]:
    """Refuse drained and paused nodes, if no pair of others is left for the proof of a new network."""
    fleet = facts.fleet
    created = {step.name for step in plan.steps if isinstance(step, CreateNetwork)}
    proven = [network for network in fleet.networks or () if network.name in created and network.everywhere]
    refused = (
        backend_of(fleet).refuse_containers(facts, fleet.names) if proven and len(fleet.names) > 1 else []
    )
    return refused if len(fleet.names) - len(refused) < 2 else []


def apply_networks(session: Session, *, replaces: bool, before: Callable[[Reconciliation], None]) -> Outcome:
    """Give the hosts the networks of the inventory, and prove new ones that span hosts.

    ``before`` gets the decision. If it raises, nothing changes. Raises `Refused`, or `FleetError` with
    several of them, for everything that forbids the change.
    """
    reconciliation, about_hosts = decide(session, gather(session), replaces=replaces)
    refuse(reconciliation.refused)
    for finding in about_hosts:
        if finding.severity is Severity.WARNING:
            session.progress(finding.where, finding.line)
    before(reconciliation)
    done = Done()

    def plan_again() -> Plan:
        again, _ = decide(session, gather(session), replaces=False)
        refuse(again.refused)
        return again.plan

    left = "the networks still differ from what is wanted"
    converge(reconciliation.plan, lambda one: changes.apply_plan(session, one, done), plan_again, left=left)
    return Outcome(reconciliation, done, _proofs(session, reconciliation.plan))


def validate(session: Session, network: WantedNetwork, choice: Choice) -> Matrix:
    """Prove a listed macvlan or ipvlan network, and change nothing else. Raises `Refused` for a bridge."""
    if not network.across:
        raise Refused(
            f"network {network.name} is a separate bridge on each host: nothing connects the hosts",
            hint="`fab networks --tree` shows how it is built",
        )
    facts = gather_facts(session)
    names = [name for name in network.hosts if name in session.fleet.names]
    parents = session.each(names, lambda name: gather_parents(session.hosts[name])).all()
    used = (own.interfaces.get(network.parents[host]) for host, own in parents.items())
    mtu = min((parent.mtu for parent in used if parent), default=1500)
    with overlay_validate.probing(session, facts, new=True):
        return prove_wire(session, facts, network, choice, mtu=mtu)


def declared_non_overlay(fleet: Fleet) -> WantedNetwork | None:
    listed = (network for network in fleet.networks or () if network.name == fleet.network.name)
    return next((network for network in listed if not network.everywhere), None)


def _proofs(session: Session, plan: Plan) -> dict[str, Matrix]:
    """Prove the networks that span hosts, if the plan has created them or their shims."""
    changed = {step.name for step in plan.steps if isinstance(step, CreateNetwork)}
    changed |= {network_of(step.unit) for step in plan.steps if isinstance(step, InstallUnit)}
    proofs = {}
    for network in session.fleet.networks or ():
        hosts = [name for name in network.hosts if name in session.fleet.names]
        if network.name not in changed or not network.across:
            continue
        if len(hosts) < 2:
            alone = f"network {network.name} is only on one host here"
            session.progress("", f"{alone}: there is nothing to prove between hosts")
            continue
        session.progress("", f"proof of network {network.name}")
        if network.everywhere:
            with_network = session.with_fleet(session.fleet.with_network(network.name))
            facts = gather_facts(with_network)
            with overlay_validate.probing(with_network, facts, new=True):
                proofs[network.name] = prove(with_network, facts, recording=False)
        else:
            proofs[network.name] = validate(session, network, OVERLAY_ONLY)
    return proofs
