"""What the fleet remembers of each volume and folder, corrected by what the hosts show. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from copy import deepcopy

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.agent.model.mount_paths import is_anonymous, is_host_path
from overweave.agent.model.placement import ARRIVED, LEFT, OWN, TOUCHED, UNTOUCHED, DataPlace, Placement
from overweave.agent.model.volumes import Misdirection
from overweave.projects.reading.model import Storage
from overweave.projects.survey.facts import HostState, States, find_placement

Places = dict[str, DataPlace]


def make_place(mounts: Collection[tuple[str, str]] = (), image: str = "") -> DataPlace:
    listed = sorted(map(list, mounts))
    return DataPlace(mounts=listed, image=image, hosts=[], next=[], replaces="", outdated=[])


def recall_places(states: States, storage: Mapping[str, Storage]) -> Places:
    """Return all data that the hosts or the user's files know of, with the hosts that have valid copies."""
    placement = find_placement(states)
    places = deepcopy(placement["data"])
    for key, place in places.items():
        new = (host for host in place["next"] if host not in place["hosts"])
        is_held = _is_held_by_source(states, key, place, placement)
        if arrived := [host for host in new if _may_have_run(states.get(host), key, is_held=is_held)]:
            staying = (
                host
                for host in place["hosts"]
                if host in place["next"] or (host in states and states[host].get_data(key).is_being_written)
            )
            settle_change(places, key, [*staying, *arrived])
    for key in sorted({*storage, *(key for state in states.values() for key in state.data)} - places.keys()):
        places[key] = _infer_place(states, key, placement, storage.get(key))
    for host, state in states.items():
        for found in filter(None, (report["misdirection"] for report in state.volumes.values())):
            _follow_misdirection(places, host, found)
    for key, place in places.items():
        shown = [host for host, state in states.items() if _shows_valid_copy(host, state, key, place)]
        place["hosts"] = sorted({*place["hosts"], *shown})
        place["outdated"] = sorted({*place["outdated"]} - {*shown})
    return places


def _follow_misdirection(places: Places, host: str, found: Misdirection) -> None:
    """Take the data to which a host's volume has led for the valid copy, in place of the assumed one."""
    real = places[found["real"]]
    real["mounts"] = sorted([*real["mounts"], *(m for m in found["mounts"] if m not in real["mounts"])])
    real["hosts"], real["outdated"] = sorted({*real["hosts"], host}), sorted({*real["outdated"]} - {host})
    if assumed := places.get(found["assumed"]):
        settle_change(places, found["assumed"], {*assumed["hosts"]} - {host})
        if not assumed["hosts"]:
            assumed["mounts"] = []


def settle_change(places: Places, key: str, hosts: Collection[str]) -> None:
    """Make these hosts' copies the valid ones, and all others outdated."""
    place = places[key]
    place["outdated"] = sorted({*place["outdated"], *place["hosts"], *place["next"]} - {*hosts})
    place["hosts"], place["next"] = sorted(hosts), []
    if place["replaces"] in places:
        services, targets = ({mount[index] for mount in place["mounts"]} for index in (0, 1))
        former = places[place["replaces"]]["mounts"]
        drop_mounts(places, place["replaces"], [m for m in former if m[0] in services or m[1] in targets])
    place["replaces"] = ""


def drop_mounts(places: Places, key: str, mounts: Collection[list[str]]) -> None:
    """Record that services no longer mount some data. Once none does, its copies are outdated."""
    places[key]["mounts"] = [mount for mount in places[key]["mounts"] if mount not in mounts]
    if not places[key]["mounts"]:
        places[key]["replaces"] = ""
        settle_change(places, key, ())


def find_unused_copies(states: States, key: str) -> list[str]:
    """Return the hosts with data that nobody has marked, as after Compose's own `down` or a restore.

    A path of the host, such as /var/log, has files anyway.
    """
    found = (host for host, state in states.items() if state.get_data(key).has_data)
    return [] if is_host_path(key) else [host for host in found if key not in states[host].record["data"]]


def _is_held_by_source(states: States, key: str, place: DataPlace, placement: Placement) -> bool:
    """Return whether a host that some data is to leave still has a container on it. A run removes that before
    it starts one elsewhere, unless it has skipped the host."""
    return any(
        user.can_write and host not in placement["abandoned"].get(user.service, ())
        for host in states.keys() & {*place["hosts"]} - {*place["next"]}
        if states[host].get_data(key).has_data
        for user in states[host].get_data(key).users
    )


def _may_have_run(state: HostState | None, key: str, *, is_held: bool) -> bool:
    """Return whether a service may have written to the copy on its new host. One that is away or was
    reinstalled can't tell, but the source can if the data ``is_held`` there."""
    if not state or not state.has_record:
        return not is_held
    data = state.get_data(key)
    return state.record["data"].get(key) == OWN and (data.is_being_written or data.seal != UNTOUCHED)


def _infer_place(states: States, key: str, placement: Placement, storage: Storage | None) -> DataPlace:
    """Describe data of which the fleet has no memory: it is new or adopted, or an earlier release began
    it."""
    users = [user for state in states.values() for user in state.get_data(key).users]
    mounts = {parse_key(key).anonymous_mount} if is_anonymous(key) else {u[:2] for u in users if u.can_write}
    services = {*(service for service, _ in mounts), *(storage.services if storage else ())}
    images = (c.image for state in states.values() for c in state.list_containers(*services))
    place = make_place(mounts, next(images, ""))
    if placement["written"]:
        return place
    for name in services & placement["services"].keys():
        for host in placement["services"][name]:
            if host in states and states[host].has_record:
                is_holder = states[host].record["data"].get(key) == OWN
            else:
                # `down --volumes` removes records, too.
                is_holder = name in placement["stateful"] and not (placement["is_down"] and host in states)
            place["hosts"] += [host] if is_holder else []
    if not any(_shows_valid_copy(host, state, key, place) for host, state in states.items()):
        place["hosts"] += (host for host, state in states.items() if state.record["data"].get(key) == ARRIVED)
    return place


def _shows_valid_copy(host: str, state: HostState, key: str, place: DataPlace) -> bool:
    """Return whether a host's own marks or containers make its copy a valid one."""
    data, mark = state.get_data(key), state.record["data"].get(key)
    if mark == LEFT:
        return data.is_being_written and data.seal == TOUCHED  # Somebody has started it by hand.
    if host in place["outdated"] or host in place["next"]:
        return False
    if mark == OWN:
        return data.has_data
    return not mark and bool(data.users) and data.exists
