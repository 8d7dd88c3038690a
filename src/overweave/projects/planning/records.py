"""Plans what the hosts record of a project. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import deepcopy

from overweave.agent.model.mount_paths import get_relocated_paths
from overweave.agent.model.placement import (
    ARRIVED,
    LEFT,
    OWN,
    CopyDetails,
    Placement,
    RecordFields,
    Started,
    keeps_data,
)
from overweave.agent.model.service_container import is_replaced
from overweave.core.compose import DeclinedHolds
from overweave.core.errors import UsageError
from overweave.core.grouping import group_by_key
from overweave.projects.data.plan import DataPlan
from overweave.projects.data.rules import Answer
from overweave.projects.data.steps import LeaveData, RememberData
from overweave.projects.data.views import describe_view
from overweave.projects.hosts.skipping import find_abandoned_hosts, find_hosts_behind
from overweave.projects.reading.kept_data import find_network_owners
from overweave.projects.reading.model import JOB_CONDITION, Bundle
from overweave.projects.reading.updates import STOP_FIRST
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.survey.facts import HostState, States, find_placement
from overweave.projects.visits.settings import make_visit_settings
from overweave.remote.steps import Stage

from .decisions import Decisions
from .detours import choose_listed_detours, list_detoured
from .host_names import HostNames
from .member_names import MemberNames


def make_placement(decided: Decisions, unstarted: Collection[str]) -> Placement:
    """Return the new placement. A service that these files lack stays in it for as long as it is there. The
    ``unstarted`` ones are jobs that have no container on some host."""
    bundle, states, hosts, intent = decided.bundle, decided.states, decided.hosts, decided.intent
    last, orphans = find_placement(states), {}
    for name in last["services"].keys() - {*hosts, *decided.dropped}:
        present = (host for host in last["services"][name] if (host, name) not in decided.removed)
        if staying := [
            host
            for host in present
            if name in bundle.unselected or _is_still_there(states.get(host), name, last)
        ]:
            orphans[name] = staying
    jobs = {*unstarted, *(name for name, service in bundle.services.items() if not service.replicas)}
    written = {data.key for found in decided.kept_data.values() for data in found if data.is_wanted}
    stateful = {name for key in written & bundle.storage.keys() for name in bundle.storage[key].services}
    exclusive = {name for name, service in bundle.services.items() if service.update.order == STOP_FIRST}
    placed = {
        name: sorted([*found, *decided.kept.get(name, ())])
        for name, found in (*hosts.items(), *sorted(orphans.items()))
    }
    names = MemberNames(decided)
    detours, holds = choose_listed_detours(decided), _choose_declined_holds(bundle, last, intent.holds)
    placement = Placement(
        serial=last["serial"],
        written=last["written"] or intent.time,
        services=placed,
        dependencies={name: needed for name, needed in last["dependencies"].items() if name in orphans}
        | {name: sorted(bundle.services[name].dependencies) for name in hosts},
        jobs=sorted(
            jobs | (bundle.find_awaited(JOB_CONDITION) & hosts.keys()) | (orphans.keys() & last["jobs"])
        ),
        stateful=sorted(stateful | (orphans.keys() & last["stateful"])),
        network_owners={n: owner for n, owner in find_network_owners(last, bundle).items() if n in placed},
        exclusive=sorted(exclusive | (orphans.keys() & last["exclusive"])),
        fleet_socket=sorted({*(bundle.fleet_socket or ()), *(orphans.keys() & last["fleet_socket"])}),
        separate_data=sorted(intent.choices.services.get(Answer.SEPARATE, ())),
        members=[[*services] for services in decided.members],
        listed_members=[[*services] for services in decided.listed_members.sets],
        non_members=[*decided.listed_members.exceptions],
        told_members=[*decided.listed_members.told],
        divided=sorted({*bundle.divided, *(orphans.keys() & last["divided"])}),
        detour_clients=sorted(detours.clients),
        detour_exceptions=sorted(detours.exceptions),
        detoured=last["detoured"],
        declines_holds=holds.is_off,
        hold_exceptions=sorted(holds.exceptions),
        builders=intent.list_builders(last),
        published=decided.images.published,
        member_numbers=names.numbers,
        named_members=names.named,
        host_names={name: own for name, own in HostNames(decided).names.items() if name in placed},
        is_down=False,
        data=decided.data.places,
        views={name: view for name, view in last["views"].items() if name in orphans}
        | {name: {at: list(seen) for at, seen in describe_view(bundle, name).items()} for name in hosts},
        behind=find_hosts_behind(last, placed, hosts, intent.away),
        abandoned=find_abandoned_hosts(last, placed, hosts, states),
        held=[
            name
            for name in last["held"]
            if name in placed and (name not in hosts or name in intent.stopped or intent.one_off)
        ],
        visits=make_visit_settings(bundle, states, placed, None if intent.target else bundle.visits),
    )
    placement["detoured"] = list_detoured(bundle, placement)
    if any(state.record["placement"] != placement for state in states.values()):
        placement |= {"serial": placement["serial"] + 1, "written": intent.time}
    return placement


def _choose_declined_holds(bundle: Bundle, last: Placement, given: DeclinedHolds | None) -> DeclinedHolds:
    """Return what the inventory says of holds, or else what it said last. Raises `UsageError`."""
    if given is None:
        return DeclinedHolds(tuple(last["hold_exceptions"]), last["declines_holds"])
    if unknown := sorted({*given.exceptions} - {*bundle.services, *bundle.inactive}):
        raise UsageError(
            f"`holds:` names {unknown[0]}, which is no service of {bundle.name}", hint="correct the inventory"
        )
    return given


def _is_still_there(state: HostState | None, service: str, last: Placement) -> bool:
    """Return whether a host may run a service, or has a container of it that has data."""
    if not state or state.runs(service):
        return True
    return keeps_data(last, service) and bool(state.list_containers(service))


def plan_records(
    bundle: Bundle,
    states: States,
    placement: Placement,
    data: DataPlan,
    kept_images: Mapping[str, dict[str, list[str]]],
    started: Mapping[str, dict[str, Started]],
) -> Iterator[Stage]:
    """Yield the stages that record the placement. A later run holds the hosts' marks against it, and takes a
    host without a record for one that was reinstalled, so those come first."""
    first, second = [], []
    for host, state in states.items():
        record, is_holder = state.record, any(host in (*p["hosts"], *p["next"]) for p in data.places.values())
        own: RecordFields = {
            "host": record["host"] or host,
            "folder": record["folder"],
            "pins": get_relocated_paths(record),
            **_correct_marks(host, state, data),
        }
        if own["data"] != record["data"] or (is_holder and not state.has_record):
            first.append(RecordPlacement(host, "it has data of the project", bundle.remote, own))
        whole: RecordFields = own | {
            "host": host,
            "placement": placement,
            "kept_images": kept_images[host],
            "started": started[host],
        }
        if state.has_new_facts or any(value != dict(record)[name] for name, value in whole.items()):
            second.append(RecordPlacement(host, "`check` and later runs go by it", bundle.remote, whole))
    yield Stage("marks", tuple(first))
    yield Stage("placement", tuple(second))


def _correct_marks(host: str, state: HostState, data: DataPlan) -> RecordFields:
    """Return the host's marks and details, with what the other hosts know of its copies."""
    marks, details = dict(state.record["data"]), deepcopy(state.record["details"])
    finished = {move.key for move in data.moves if move.target == host and move.is_there}
    for key, place in data.places.items():
        found = state.get_data(key)
        if host not in place["hosts"]:
            is_void = host in place["next"] or (host in place["outdated"] and not found.is_being_written)
            if is_void and key not in finished and marks.get(key) in (OWN, ARRIVED):
                marks[key] = LEFT
        elif (host, key) in data.wiped:
            marks[key], details[key] = OWN, CopyDetails(had_data=True, inode=-1)
    return {"data": marks, "details": details}


def complete_started(
    bundle: Bundle, state: HostState, follows: Mapping[str, list[str]]
) -> dict[str, Started]:
    """Return what a host's services were started with, and add what is new without calling for a restart.
    ``follows`` has each one's present `Started.follows`."""
    started = deepcopy(state.record["started"])
    for name in started.keys() & follows.keys():
        last = started[name]
        if bundle.services[name].settings == last["settings"]:
            last["variables"] = bundle.digest_variables(name)
        if follows[name] and not is_replaced(last["follows"], follows[name]):
            last["follows"] = follows[name]
        last.setdefault("inputs", state.inputs.get(name, ""))
    return started


def plan_settlement(
    bundle: Bundle, placement: Placement, data: DataPlan, starting: Sequence[str], host: str
) -> Iterator[Stage]:
    """Yield the stages that make the run's changes to data final. The last one is listed under ``host``."""
    why = "its service has started elsewhere, or without it"
    yield Stage(
        "outdated copies",
        tuple(LeaveData(at, why, bundle.remote, keys) for at, keys in group_by_key(data.left).items()),
    )
    if starting or data.settled != data.places:
        images = {name: service.image for name, service in bundle.services.items()}
        settled = placement | {"data": data.settled}
        step = RememberData(host, "a host may get lost", bundle.remote, placement, settled, starting, images)
        yield Stage("records", (step,))
