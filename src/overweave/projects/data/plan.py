"""Applies the rules to each case, and collects what happens to a project's data. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.mount_paths import is_anonymous, make_volume_name
from overweave.agent.model.placement import LEFT
from overweave.agent.model.volumes import WantedVolume
from overweave.core.errors import Refused, raise_refusals
from overweave.projects.reading.model import Bundle, Storage
from overweave.projects.survey.facts import States

from .cases import FOUND_BY_STATE, Case, CaseFinder, Namesake
from .choices import Choices
from .copies import WIPED, State, describe_gap, find_copies
from .memory import Places, drop_mounts, recall_places, settle_change
from .refusals import make_refusals
from .rules import Action, Found, Situation
from .views import Outlook


class Move(NamedTuple):
    """Data that goes to ``key`` on ``target``. It ``is_there`` already if an earlier run has copied it."""

    key: str
    source: str
    target: str
    source_key: str
    is_there: bool


class Renewal(NamedTuple):
    """A place on which a service starts although it has no valid copy."""

    host: str
    key: str
    sets_aside: bool


class VolumeChange(NamedTuple):
    """A volume that is made anew because of a ``difference``. ``source`` is its key in the files."""

    host: str
    name: str
    source: str
    difference: str
    wanted: WantedVolume


@dataclass
class DataPlan:
    """What happens to the data.

    - ``places``: what the fleet is to remember from the run's start, and ``settled`` after its end.
    - ``moving``: the services that stop for a move, each with its source and its target.
    - ``replaced``: each host and service whose containers must go before the data changes under them.
    - ``restarted``: each host and service that starts on other data than it had there.
    - ``left``: each host and key whose copy is outdated after the run.
    - ``wiped``: each host and key whose copy has vanished together with the host's records.
    - ``named``: by host and key, the anonymous volumes that the override mounts by name.
    """

    storage: dict[str, Storage]
    places: Places
    settled: Places = field(default_factory=dict)
    moves: list[Move] = field(default_factory=list)
    renewals: list[Renewal] = field(default_factory=list)
    volumes: list[VolumeChange] = field(default_factory=list, repr=False)
    moving: dict[str, tuple[str, str]] = field(default_factory=dict)
    replaced: set[tuple[str, str]] = field(default_factory=set)
    restarted: set[tuple[str, str]] = field(default_factory=set)
    left: list[tuple[str, str]] = field(default_factory=list)
    wiped: set[tuple[str, str]] = field(default_factory=set)
    named: dict[str, dict[str, str]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)

    def list_keys(self, *services: str) -> list[str]:
        return [key for key, storage in self.storage.items() if {*services}.intersection(storage.services)]

    def name_volumes(self, host: str, services: Collection[str]) -> dict[str, str]:
        """Return the names of the anonymous volumes that these services get on a host, by key."""
        named = self.named.get(host, {})
        return {key: named[key] for key in self.list_keys(*services) if key in named}


def plan_data(
    bundle: Bundle,
    states: States,
    hosts: Mapping[str, Sequence[str]],
    choices: Choices,
    *,
    removes_orphans: bool = False,
    namesake: Namesake | None = None,
    kept: Mapping[str, Sequence[str]] | None = None,
    outlook: Outlook | None = None,
) -> DataPlan:
    """Plan for services on these ``hosts``, which also stay on the skipped hosts in ``kept``. Raises
    `Refused` unless the rules have an action for each case."""
    places = recall_places(states, bundle.storage)
    finder = CaseFinder(bundle, states, hosts, places, namesake, kept or {}, outlook or Outlook())
    decisions = []
    for case in finder.list_cases():
        is_settled = removes_orphans and case.situation is Situation.RENAMED_SERVICE
        # A move stops the service. What is empty and read-only will still be empty then.
        answers = () if case.is_idle else choices.list_answers(case.services)
        decisions.append((case, {} if is_settled else case.decide(answers)))
    refused = (case for case, actions in decisions if actions is None)
    groups = (
        replace(group, services=tuple(name for name in group.services if name in bundle.services))
        for group in bundle.summary.groups
    )
    raise_refusals([*_list_conflicts(states, choices), *make_refusals(refused, choices, places, groups)])

    plan = DataPlan(finder.storage, places)
    for key, place in places.items():
        copies = find_copies(states, key, place, is_writable=True).values()
        plan.wiped |= {(copy.host, key) for copy in copies if copy.data.loss == WIPED}
    for case, actions in decisions:
        _add_actions(plan, case, actions or {}, bundle, states)
        wanted = [
            *finder.list_wanted_hosts(case.services),
            *finder.list_kept_holders(case.key, case.services),
        ]
        _remember_case(plan, case, bundle, wanted)
        _count_generation(plan, case, actions or {})
    _settle_places(plan, states)
    _name_anonymous_volumes(plan, bundle, states, hosts)
    return plan


def _list_conflicts(states: States, choices: Choices) -> Iterator[Refused]:
    for host, state in states.items():
        for service, source, target in state.conflicts:
            if not choices.gives_up_host(service):
                yield Refused(
                    f"service {service} runs with {source} at {target}, and your files mount something "
                    f"else there",
                    host=host,
                    hint="use the files and variables that it was started with; "
                    f"`--start-empty {choices.qualify(service)}` starts it without all that {source} has",
                )


def _add_actions(
    plan: DataPlan, case: Case, actions: dict[str, Action], bundle: Bundle, states: States
) -> None:
    is_fine = case.situation is Situation.FINE
    for copy in case.arriving if case.key else ():
        action, here = actions[copy.host], {(copy.host, name) for name in case.services}
        is_move, is_lost = action in (Action.COPY, Action.FINISH), copy.state is State.LOST
        if is_move:
            _add_move(plan, case, bundle, is_there=action is Action.FINISH)
        elif action is not Action.START or is_lost or (copy.data.has_leftovers and not case.is_idle):
            plan.renewals.append(Renewal(copy.host, case.key, sets_aside=action is not Action.TAKE))
        elif any(holder.state is State.VALID for holder in case.holders) and not copy.data.users:
            plan.notes.append(
                f"{describe_data(case.source_key)} of {', '.join(case.services)} has data on "
                f"{', '.join(holder.host for holder in case.holders)}, which {copy.host} does not get"
            )
        if action is Action.TAKE and copy.state in FOUND_BY_STATE and case.describe(copy) is not Found.SAME:
            plan.notes.append(
                f"{', '.join(case.services)} goes on with the old copy of {describe_data(case.key)} on "
                f"{copy.host}, {describe_gap(copy)}"
            )
        if is_move or is_lost or action is Action.SET_ASIDE:
            plan.replaced |= here | {(copy.host, user.service) for user in copy.data.users}
        plan.restarted |= here if is_move or not is_fine else set()
    if case.situation in (Situation.RENAMED, Situation.DROPPED, Situation.HIDDEN):
        # Compose would hand a container's volume on to the one that replaces it.
        plan.replaced |= {(host, name) for host in states for name in case.services}
    elif case.situation is Situation.RENAMED_SERVICE:
        plan.replaced |= {(case.holders[0].host, name) for name in case.other}


def _add_move(plan: DataPlan, case: Case, bundle: Bundle, *, is_there: bool) -> None:
    (source,), (target,) = case.leaving, case.arriving
    plan.moves.append(Move(case.key, source.host, target.host, case.source_key, is_there))
    tied = (
        name
        for group in bundle.summary.groups
        if case.services[0] in group.services
        for name in group.services
    )
    writers = (user.service for user in source.data.users if user.can_write)
    plan.moving |= dict.fromkeys((*case.services, *tied, *writers), (source.host, target.host))


def _remember_case(plan: DataPlan, case: Case, bundle: Bundle, wanted: list[str]) -> None:
    """Change what the fleet remembers. A change that brings in a host counts only once a service has run
    there."""
    if case.situation is Situation.DROPPED:
        drop_mounts(plan.places, case.source_key, case.mounts)
    elif case.situation is Situation.HIDDEN:
        # The data stays in use.
        former = plan.places[case.source_key]
        former["mounts"] = [mount for mount in former["mounts"] if mount not in case.mounts]
    if not case.key or case.situation is Situation.RENAMED_SERVICE:
        return
    place, storage = plan.places[case.key], plan.storage[case.key]
    if storage.is_writable:
        # The mounts of services that these files lack still count.
        others = [mount for mount in place["mounts"] if mount[0] in bundle.inactive]
        place["mounts"] = sorted([*others, *map(list, storage.mounts)])
        place["image"] = bundle.services[case.services[0]].image
    place["replaces"] = case.source_key if case.source_key != case.key else ""
    has_new_host = any(copy.host not in place["hosts"] for copy in case.arriving)
    if has_new_host and (case.holders or case.situation is not Situation.FINE):
        place["outdated"] = sorted({*place["outdated"], *place["next"]} - {*wanted, *place["hosts"]})
        place["next"] = sorted(wanted)
    else:
        settle_change(plan.places, case.key, wanted)


def _count_generation(plan: DataPlan, case: Case, actions: Mapping[str, Action]) -> None:
    """Remember that services go on without their valid copy."""
    keeps_data = case.situation in (Situation.FINE, Situation.SECOND_HOST, Situation.OTHER_PROJECT)
    if actions and not keeps_data and {*actions.values()}.isdisjoint((Action.COPY, Action.FINISH)):
        place = plan.places[case.key]
        place["generation"] = place.get("generation", 0) + 1


def _settle_places(plan: DataPlan, states: States) -> None:
    """Work out what is remembered after the run. By then, each host that is there has marked its outdated
    copies."""
    plan.settled = deepcopy(plan.places)
    for key, place in plan.settled.items():
        if place["next"] and key in plan.storage:
            settle_change(plan.settled, key, place["next"])
    for key, place in plan.settled.items():
        for host in (host for host in place["outdated"] if host in states):
            mark, data = states[host].record["data"].get(key), states[host].get_data(key)
            if (mark and mark != LEFT) or (data.exists and (not mark or data.users)):
                plan.left.append((host, key))
        place["outdated"] = [host for host in place["outdated"] if host not in states]
    for places in (plan.places, plan.settled):
        for key in [key for key, p in places.items() if not (p["hosts"] or p["next"] or p["outdated"])]:
            del places[key]


def _name_anonymous_volumes(
    plan: DataPlan, bundle: Bundle, states: States, hosts: Mapping[str, Sequence[str]]
) -> None:
    """Give each anonymous volume its name where no container would hand it on to the next."""
    targets = {(move.target, move.key) for move in plan.moves}
    for key in filter(is_anonymous, plan.storage):
        (name,) = plan.storage[key].services
        for host in hosts[name]:
            data = states[host].get_data(key)
            is_handed_on = data.users and not data.is_named and (host, name) not in plan.replaced
            is_kept = data.exists and not is_handed_on and bundle.services[name].replicas <= 1
            if (host, key) in targets or (is_kept and not data.obstacle):
                plan.named.setdefault(host, {})[key] = data.volume or make_volume_name(bundle.name, key)
