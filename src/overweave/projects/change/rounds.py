"""Divides a change into rounds, so that only one member of a set leaves its host at a time.

A move stops its service before anything starts. So a member that would be the second to be away stays where
it is for a round, and each round is a change like any other.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.core.errors import Refused, collect_refusals
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.hosts.placement import Wishes
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.members import SetChange
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.steps.members import Member
from overweave.projects.steps.services import StartServices, StopServices
from overweave.projects.survey.facts import find_placement
from overweave.remote.steps import Plan, Stage, Step

from .model import Change
from .orders import Order
from .plan import ChangePlan, plan_change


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
    projects = [
        replace(p, notes=[*own.notes, *_describe_second_stops(own, p)])
        for p, own in zip(whole.projects, planned.projects, strict=True)
    ]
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
    sets = [found for found in project.sets if found.takes_turns]
    well = {member for found in sets for member in found.well}
    # A set is occupied once this round mends or moves one of its members.
    occupied = [found for found in sets if mends_first and {*found.sick} - {*found.successors}]
    places: dict[str, Sequence[str]] = {}
    for services, movers in _group_movers(project, sets, well).items():
        their_sets = [found for found in sets if {*movers}.intersection(found.leaving)]
        has_room = not any(found in occupied for found in their_sets)
        is_first_sick = movers[0] not in well
        # An answer such as --start-empty is meant for the new host.
        gives_up_host = any(map(intent.choices.gives_up_host, services))
        moves_first = has_room or is_first_sick or gives_up_host
        if moves_first:
            occupied += their_sets
        if hosts := _list_interim_hosts(project, intent, movers, moves_first=moves_first):
            places |= {service: hosts for service in services if service in project.hosts}
    return places


def _group_movers(
    project: ProjectPlan, sets: Sequence[SetChange], well: Collection[Member]
) -> dict[tuple[str, ...], list[Member]]:
    """Return the members that move to other hosts, the sick first, by the services that must share a host
    with them."""
    placed_before = find_placement(project.states)["services"]
    movers = [
        (name, host)
        for found in sets
        for name, host in found.leaving
        if name in placed_before and name in project.hosts and host not in project.hosts[name]
    ]
    movers.sort(key=lambda member: member in well)
    ties = {name: tuple(group.services) for group in project.bundle.summary.groups for name in group.services}
    return group_by_key((ties[name], (name, host)) for name, host in movers)


def _list_interim_hosts(
    project: ProjectPlan, intent: Intent, movers: Sequence[Member], *, moves_first: bool
) -> list[str]:
    """Return the hosts of tied services while their ``movers`` wait; none if nobody has to. With
    ``moves_first``, the first old host gives way to the first new one."""
    name, _ = movers[0]
    hosts_before = find_placement(project.states)["services"][name]
    kept_old = [*dict.fromkeys(host for _, host in movers)]
    postponed_new = [host for host in project.hosts[name] if host not in hosts_before]
    if moves_first:
        kept_old, postponed_new = kept_old[1:], postponed_new[1:]
    if not kept_old:
        return []
    final = _list_final_hosts(project, intent, name)
    return [*(host for host in final if host not in postponed_new), *kept_old]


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


def _describe_second_stops(now: ProjectPlan, whole: ProjectPlan) -> Iterator[str]:
    """Yield the note on the services that a round updates on a host which they leave later. Each round ends
    with a whole release, so that no undo and no rollback returns to a cluster of two versions."""
    steps = (step for step in now.rollout.steps if isinstance(step, StartServices))
    names = {
        container.service
        for step in steps
        for container in now.states[step.host].containers
        if container.name in step.restarts and step.host not in whole.hosts[container.service]
    }
    if names:
        yield f"these stop twice, for the release and then for their move: {', '.join(sorted(names))}"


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
