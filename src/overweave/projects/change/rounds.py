"""Divides a change into rounds, so that only one member of a set leaves its host at a time.

A move stops its service before anything starts. So a member that would be the second to be away stays where
it is for a round, and each round is a change like any other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.core.errors import Refused, collect_refusals
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.hosts.placement import Wishes
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.steps.services import StopServices
from overweave.projects.survey.facts import find_placement
from overweave.remote.steps import Plan, Stage, Step

from .model import Change
from .plan import ChangePlan, Order, plan_change


class Round(NamedTuple):
    """What is ``planned`` now, from these ``orders``. The user sees the ``whole`` change, whose plan ends
    with the stops of the later rounds. The ``rest`` orders those; it is empty in the last."""

    planned: ChangePlan
    orders: Sequence[Order]
    whole: ChangePlan
    rest: Sequence[Order] = ()


def plan_round(session: Session, change: Change, orders: Sequence[Order], *, is_first: bool = True) -> Round:
    """Plan as much of a change as its sets can bear at once. Raises `Refused`."""
    whole = plan_change(session, change, orders)
    intents = {order.bundle.name: order.intent for order in orders}
    interim = {p.name: find_interim_places(p, intents[p.name], mends_first=is_first) for p in whole.projects}
    if not any(interim.values()):
        return Round(whole, orders, whole)
    now = [
        _add_wishes(order, {**_list_spread_places(order, project), **interim[project.name]})
        for order, project in zip(orders, whole.projects, strict=True)
    ]
    # The mark has the places to which the services return, so it goes with the last round.
    keeps_mark = change.mark and not change.mark.drain
    refusals: list[Refused] = []
    with collect_refusals(refusals):
        planned = plan_change(session, replace(change, mark=None) if keeps_mark else change, now)
    if refusals:
        # One member may need the port of another. The whole plan asks for consent.
        return Round(whole, orders, whole)
    later = Stage("next rounds", tuple(s for p in whole.projects for s in _foresee_stops(p, interim[p.name])))
    projects = [replace(p, notes=own.notes) for p, own in zip(whole.projects, planned.projects, strict=True)]
    return Round(
        replace(planned, change=change),
        now,
        replace(whole, projects=projects, plan=Plan((*planned.plan.stages, later))),
        [_order_rest(order, project) for order, project in zip(orders, whole.projects, strict=True)],
    )


def find_interim_places(project: ProjectPlan, intent: Intent, *, mends_first: bool) -> Wishes:
    """Return the hosts, for one round, of the services that can't reach their places in it. With
    ``mends_first``, no healthy member leaves in a round in which a sick one is mended."""
    if project.is_joint:
        return {}
    former, places = find_placement(project.states)["services"], dict[str, Sequence[str]]()
    sets = [found for found in project.sets if found.takes_turns]
    well = {member for found in sets for member in found.well}
    leaving = [
        (n, host) for found in sets for n, host in found.leaving if host not in project.hosts.get(n, ())
    ]
    ties = {name: tuple(group.services) for group in project.bundle.summary.groups for name in group.services}
    by_ties = group_by_key(
        (ties[name], (name, host))
        for name, host in sorted(leaving, key=lambda member: member in well)
        if name in project.hosts and name in former
    )
    busy = [found for found in sets if mends_first and {*found.sick} - {*found.successors}]
    for services, members in by_ties.items():
        own = [found for found in sets if {*members}.intersection(found.leaving)]
        name, _ = members[0]
        # An answer such as --start-empty is meant for the new host.
        must_go = members[0] not in well or any(map(intent.choices.gives_up_host, services))
        count = 1 if must_go or not any(found in busy for found in own) else 0
        busy += own if count else []
        if staying := [*dict.fromkeys(host for _, host in members)][count:]:
            waiting = [host for host in project.hosts[name] if host not in former[name]][count:]
            hosts = [
                *(host for host in _list_final_hosts(project, intent, name) if host not in waiting),
                *staying,
            ]
            places |= {service: hosts for service in services if service in project.hosts}
    return places


def _list_final_hosts(project: ProjectPlan, intent: Intent, name: str) -> list[str]:
    """Return the hosts of a service after the change, with the skipped ones."""
    wished = intent.wishes.get(name) or find_placement(project.states)["services"].get(name, ())
    return [*project.hosts[name], *(host for host in wished if host in intent.away)]


def _list_spread_places(order: Order, project: ProjectPlan) -> Wishes:
    """Return the hosts that `--spread` has chosen, which it might choose differently for a round. A wish
    would keep it from dividing a service's replicas."""
    undivided = project.hosts.keys() - project.bundle.divided.keys()
    return {name: _list_final_hosts(project, order.intent, name) for name in undivided if project.is_spread}


def _add_wishes(order: Order, wishes: Wishes) -> Order:
    return replace(order, intent=replace(order.intent, wishes={**order.intent.wishes, **wishes}))


def _order_rest(order: Order, project: ProjectPlan) -> Order:
    """Return the order that only brings a project's services to their places."""
    final = {name: _list_final_hosts(project, order.intent, name) for name in project.hosts}
    return _add_wishes(replace(order, intent=replace(order.intent, forced=(), pull=False)), final)


def _foresee_stops(project: ProjectPlan, interim: Mapping[str, Sequence[str]]) -> Iterator[Step]:
    """Yield the stops that later rounds will plan."""
    staying = ((host, name) for name in interim for host in interim[name] if host not in project.hosts[name])
    for host, names in group_by_key(staying).items():
        for name in names:
            why = (
                f"it goes to {', '.join(project.hosts[name])} in a later round, when all members are healthy"
            )
            yield StopServices(
                host, why, project.bundle.remote, [name], project.states[host].list_running([name])
            )
