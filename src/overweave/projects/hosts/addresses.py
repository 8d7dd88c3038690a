"""What the tasks for networks and hosts do about the addresses that the projects' clients may remember."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from overweave.agent.project.addresses.requests import forget_addresses
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.deploy.changes import apply_plan
from overweave.fleet.interface.lookup import backend_of, describe_control_plane, find_data_path
from overweave.fleet.session import Session
from overweave.network.planning.anchor import find_anchors
from overweave.projects.addresses.decisions import AddressScope
from overweave.projects.steps.addresses import TranslateAddresses
from overweave.projects.steps.base import ProjectStep
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, make_plan
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.endpoints import DetachContainer


@frozen
class ForgetAddresses(ProjectStep):
    def __str__(self) -> str:
        return f"remove the record and the translations of the addresses of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, forget_addresses)


def plan_forgetting(facts: FleetFacts, hosts: Iterable[str], why: str) -> Plan:
    """Plan to remove the projects' books, translations and holders from hosts that leave the network. Pure.

    A host without a book may have clients, too, so only the lack of its anchor shows that it is done.
    """
    projects, steps = _list_own_projects(facts), []
    for host in (facts.hosts[name] for name in hosts):
        if host.running and not host.python.missing:
            is_member = bool(find_anchors(facts.fleet, host.engine))
            names = (name for name in projects if is_member or name in host.projects.books)
            steps += [ForgetAddresses(host.name, why, RemoteProject(name)) for name in names]
    return make_plan(Stage("addresses", tuple(steps)))


def _list_own_projects(facts: FleetFacts) -> list[str]:
    """List the projects, except for those of another fleet: a routed one and a swarm can share hosts."""
    kind = backend_of(facts.fleet).data_path.kind
    spanning = (network for host in facts.hosts.values() for network in host.networks if network.spans_hosts)
    foreign = {network.name for network in spanning if find_data_path(network).kind != kind}
    names = sorted({*facts.placements, *facts.books})
    return [name for name in names if foreign.isdisjoint(facts.books.get(name, ()))]


def update_translations(session: Session, applied: Plan) -> None:
    """Bring the books, translations and holders of all projects in line with their containers, and record the
    pins that a plan has given. A project that `up` is adopting gets its book with its first records."""
    moves = (step for step in applied.steps if isinstance(step, DetachContainer))
    pinned = group_by_key(step.pinned_for for step in moves if step.pinned_for)
    control_plane = describe_control_plane(session.found)
    scope = AddressScope(
        has_all_hosts=not session.not_asked,
        has_all_members=control_plane.knows_all_members and not control_plane.unnamed_engines,
    )
    steps = (
        TranslateAddresses(
            session.fleet.names[0],
            "containers may have other addresses now",
            RemoteProject(name),
            replace(scope, pinned=pinned.get(name, ())),
        )
        for name in sorted({*session.found.books, *(pinned.keys() & session.found.placements.keys())})
    )
    if plan := make_plan(Stage("addresses", tuple(steps))):
        apply_plan(session, plan)
