"""Finds the situation of each volume and folder under a new placement. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace
from typing import NamedTuple

from overweave.agent.model.data_keys import (
    make_anonymous_key,
    parse_key,
)
from overweave.agent.model.mount_paths import is_anonymous, is_host_path, is_within
from overweave.agent.model.placement import ARRIVED, PARTIAL, UNCHECKED, UNTOUCHED
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.projects.reading.model import Bundle, Storage
from overweave.projects.survey.facts import States, find_placement

from .copies import VALID_STATES, Copy, State, find_copies
from .memory import Places, find_unused_copies, make_place
from .rules import Action, Answer, Found, Situation, choose_action, is_answered
from .views import Location, Outlook, locate_target

FOUND_BY_STATE = {State.OUTDATED: Found.OUTDATED, State.CHANGED: Found.CHANGED}


class Namesake(NamedTuple):
    """Another project that looks like this one, and those of its services that have data. If the two are
    meant to run side by side, only the ``shared`` keys matter, which lead to the same place in both."""

    project: str
    services: Collection[str]
    shared: Collection[str] | None = None

    def has_data_at(self, key: str, storage: Storage) -> bool:
        return bool(storage.writers.intersection(self.services)) and (
            self.shared is None or key in self.shared
        )


@frozen
class Case:
    """What is asked of some data.

    - ``key``: where its ``services`` will look for it; "" for nowhere.
    - ``source_key``: where it has been. ``mounts`` are those by which the services had it, if that is
      elsewhere.
    - ``holders``: its valid copies, and ``leaving`` those of them that no service goes on with.
    - ``arriving``: the copies on the hosts that get a service, and lack a valid one.
    - ``spares``: the outdated copies on other hosts.
    - ``other``: the other project, the former services, or the paths at which the data is hidden.
    - ``image_volumes``: where the next image keeps its data instead.
    - ``unfinished``: the hosts to which a move has begun to copy it.
    - ``is_idle``: no service can write to it, and it has nothing that could be missed.
    """

    situation: Situation
    services: tuple[str, ...]
    key: str
    source_key: str
    holders: Sequence[Copy] = ()
    leaving: Sequence[Copy] = ()
    arriving: Sequence[Copy] = ()
    spares: Sequence[Copy] = ()
    mounts: Sequence[list[str]] = field(default_factory=list)
    other: Sequence[str] = ()
    image_volumes: Sequence[str] = ()
    unfinished: Sequence[Copy] = ()
    is_idle: bool = False

    def decide(self, answers: Collection[Answer]) -> dict[str, Action] | None:
        """Return the action for each of the ``arriving`` hosts; None if the run is refused."""
        if not self.arriving:
            return {} if is_answered(self.situation, answers) else None
        if self.unmounted and Answer.SEPARATE not in answers:
            return None
        actions = {}
        for copy in self.arriving:
            action = choose_action(self.situation, self.describe(copy), answers, can_move=not self.obstacle)
            if not action:
                return None
            actions[copy.host] = action
        return actions

    @property
    def unmounted(self) -> list[Copy]:
        """Those of the ``arriving`` that would be in the bare folder of a disk."""
        return [copy for copy in self.arriving if copy.data.missing_disk and not self.is_idle]

    def describe(self, copy: Copy) -> Found:
        if not copy.data.has_data:
            return Found.NOTHING
        for source in self.leaving:
            if "" != copy.data.checksum == source.data.checksum and not source.data.is_being_written:
                return Found.SAME
        # A path of the host may be anybody's, whatever we have once done with it.
        is_known = copy.data.seal == UNTOUCHED or copy.mark in (ARRIVED, PARTIAL) or copy.state is State.LOST
        if copy.data.obstacle or (is_host_path(self.key) and not is_known):
            return Found.FIXED
        if copy.state is State.OUTDATED and copy.data.seal == UNCHECKED:
            return Found.CHANGED
        return FOUND_BY_STATE.get(copy.state, Found.FOREIGN)

    @property
    def obstacle(self) -> str:
        """Why the data can't move; "" if it can."""
        if len(self.leaving) != 1 or len(self.arriving) != 1:
            return "data moves from one host to one that has no copy"
        (source,), (target,) = self.leaving, self.arriving
        if source.state not in (State.VALID, State.EMPTY) or not source.data.exists:
            return "there is nothing to copy"
        if source.host == target.host and _are_nested(source, target):
            return "one folder lies in the other"
        if source.host == target.host or self.key != self.source_key:
            writers = {user.service for user in source.data.users if user.can_write}
            if others := writers - {service for service, _ in self.mounts} - {*self.services}:
                return f"{', '.join(sorted(others))} writes to it, too"
        return source.data.obstacle or target.data.obstacle


def _are_nested(one: Copy, other: Copy) -> bool:
    paths = one.data.path, other.data.path
    return all(paths) and (is_within(*paths) or is_within(*reversed(paths)))


class CaseFinder:
    """Lists the cases. ``storage`` is that of the user's files, with the anonymous volumes of its services.

    ``places`` gets the unmarked copies that count as valid, and loses the mounts that need no case.
    """

    def __init__(
        self,
        bundle: Bundle,
        states: States,
        hosts: Mapping[str, Sequence[str]],
        places: Places,
        namesake: Namesake | None,
        kept: Mapping[str, Sequence[str]],
        outlook: Outlook,
    ) -> None:
        self._bundle, self._states, self._hosts, self._places = bundle, states, hosts, places
        self._namesake, self._placement, self._kept = namesake, find_placement(states), kept
        self._covers = outlook.covers
        self.storage = {key: self._add_seeds(key, storage) for key, storage in bundle.storage.items()}
        for key in filter(is_anonymous, places):
            name, target = parse_key(key).anonymous_mount
            if name in bundle.services and outlook.keeps_anonymous(bundle, name, target):
                self.storage[key] = Storage((name,), ((name, target),))

    def _add_seeds(self, key: str, storage: Storage) -> Storage:
        """Take a text file for data once a service has written to it."""
        is_written = any(state.get_data(key).has_data for state in self._states.values())
        if storage.seeds and not storage.mounts and (is_written or self._places[key]["mounts"]):
            return replace(storage, mounts=storage.seeds)
        return storage

    def list_cases(self) -> list[Case]:
        cases = list(self._list_replacements())
        replacing = {case.key for case in cases}
        cases += self._list_hidden(cases)
        cases += (self._examine_data(key) for key in self.storage if key not in replacing)
        cases += self._list_renamed_services()
        cases += self._list_undeclared_volumes(self._namesake) if self._namesake else ()
        return cases

    def list_wanted_hosts(self, services: Collection[str]) -> list[str]:
        return [host for host in self._states if any(host in self._hosts[name] for name in services)]

    def list_kept_holders(self, key: str, services: Collection[str]) -> list[str]:
        """Return the hosts whose copy of some data stays in use without this run: skipped hosts of the
        services, and those of unselected services that mount it."""

        def is_kept(host: str) -> bool:
            users = self._states[host].get_data(key).users if host in self._states else ()
            is_skipped = any(host in self._kept.get(name, ()) for name in services)
            return is_skipped or any(user.service in self._bundle.unselected for user in users)

        return list(filter(is_kept, self._places[key]["hosts"] if key in self._places else ()))

    def _find_copies(self, key: str, *, is_writable: bool = True) -> dict[str, Copy]:
        copies = find_copies(self._states, key, self._places[key], is_writable=is_writable)
        name = parse_key(key).service if key in self.storage else ""
        if name and self._bundle.services[name].replicas > 1:
            for host, copy in copies.items():
                if copy.state is State.VALID and (copy.data.is_named or not copy.data.users):
                    data = copy.data._replace(loss="is one, and each replica needs its own", has_data=False)
                    copies[host] = copy._replace(state=State.LOST, data=data)
        return copies

    def _examine_data(self, key: str) -> Case:
        """Return the case of data that its services have had under the same key, or have not had at all."""
        storage, place = self.storage[key], self._places[key]
        namesake = self._namesake
        other = [namesake.project] if namesake and namesake.has_data_at(key, storage) else []
        # A volume with a fixed name may be the other project's, too.
        if not place["hosts"] and not other:
            place["hosts"] = find_unused_copies(self._states, key)
        copies = self._find_copies(key, is_writable=storage.is_writable)
        wanted = self.list_wanted_hosts(storage.services)
        holders = [copy for copy in copies.values() if copy.state in VALID_STATES]
        arriving = [copies[host] for host in wanted if copies[host].state not in (State.VALID, State.EMPTY)]
        if all(copies[host].data.is_shared for host in wanted):
            holders = [copy for copy in holders if copy.state is State.VALID and not copy.data.is_shared]
            arriving = arriving if holders else []
        staying = {*wanted, *self.list_kept_holders(key, storage.services)}
        leaving = [copy for copy in holders if copy.host not in staying]
        spares = [c for c in copies.values() if c.state in FOUND_BY_STATE and c.host not in wanted]
        situation = find_situation(holders, leaving, arriving, spares, is_writable=storage.is_writable)
        situation = Situation.OTHER_PROJECT if other else situation
        return Case(
            situation,
            storage.users,
            key,
            key,
            holders,
            leaving,
            arriving,
            spares,
            other=other,
            unfinished=[copy for copy in copies.values() if copy.data.unfinished],
            is_idle=situation is Situation.FINE and not storage.is_writable,
        )

    def _list_undeclared_volumes(self, namesake: Namesake) -> Iterator[Case]:
        """Yield the cases of a namesake's services for which only the image can have declared a volume."""
        for name in namesake.services if namesake.shared is None else ():
            if not any(name in storage.writers for storage in self.storage.values()):
                arriving = [Copy(host, State.NOTHING) for host in self._hosts[name]]
                yield Case(
                    Situation.OTHER_PROJECT, (name,), "", "", arriving=arriving, other=[namesake.project]
                )

    def _list_replacements(self) -> Iterator[Case]:
        """Yield the cases of data that a service has had, and no longer mounts."""
        paired: set[str] = set()
        for key, place in list(self._places.items()):
            holders = [copy for copy in self._find_copies(key).values() if copy.state in VALID_STATES]
            has_data = any(copy.state is not State.EMPTY and not copy.data.is_shared for copy in holders)
            for successor, pairs in group_by_key(self._list_successors(key)).items():
                services, mounts = tuple(sorted({name for name, _ in pairs})), [m for _, m in pairs]
                if not has_data or self._is_same_folder(holders, successor):
                    place["mounts"] = [mount for mount in place["mounts"] if mount not in mounts]
                    continue
                if (
                    not successor
                    or successor in paired
                    or self._places.setdefault(successor, make_place())["hosts"]
                ):
                    yield Case(Situation.DROPPED, services, "", key, holders, holders, mounts=mounts)
                    continue
                paired.add(successor)
                if successor not in self.storage:
                    self.storage[successor] = Storage(services, (parse_key(successor).anonymous_mount,))
                services, copies = self.storage[successor].users, self._find_copies(successor)
                arriving = [copies[host] for host in self.list_wanted_hosts(services)]
                yield Case(
                    Situation.RENAMED, services, successor, key, holders, holders, arriving, (), mounts
                )

    def _list_hidden(self, replacements: Sequence[Case]) -> list[Case]:
        """Return the cases in which data is still mounted, but a service no longer finds it where it was."""
        replaced = {(case.source_key, *mount) for case in replacements for mount in case.mounts}
        covers = (cover for cover in self._covers if (cover.key, *cover.mount) not in replaced)
        cases = []
        for (key, name), own in group_by_key(((c.key, c.mount[0]), c) for c in covers).items():
            holders = [copy for copy in self._find_copies(key).values() if copy.state in VALID_STATES]
            mounts, paths = [list(c.mount) for c in own if not c.is_inside], [cover.path for cover in own]
            case = Case(Situation.HIDDEN, (name,), "", key, holders, mounts=mounts, other=sorted({*paths}))
            moved = [parse_key(cover.new.key).target for cover in own if cover.is_relocated]
            cases.append(replace(case, image_volumes=moved))
        return cases

    def _list_successors(self, key: str) -> Iterator[tuple[str, tuple[str, list[str]]]]:
        """Yield the key that takes the place of some data ("" for none), with the service and its former
        mount.

        Of a service that the files no longer have, a new one with the same image or target takes the place.
        """
        place, bundle = self._places[key], self._bundle
        users = self.storage[key].services if key in self.storage else ()
        for name, target in place["mounts"]:
            if name in bundle.services and name not in users:
                successor = self._find_key_at(name, target) or self._find_key_around(key, name, target)
                if successor or not users:
                    yield successor, (name, [name, target])
            elif name not in (*bundle.services, *bundle.inactive) and not users:
                for new in filter(self._is_new, bundle.services):
                    if successor := self._find_key_at(new, target):
                        yield successor, (new, [name, target])
                    elif bundle.services[new].image == place["image"]:
                        yield (
                            make_anonymous_key(new, target) if is_anonymous(key) else "",
                            (new, [name, target]),
                        )
        if not (place["mounts"] or users or self._placement["written"]):
            # Of a project that is down, an earlier release has not recorded who mounted what.
            for other, storage in bundle.storage.items():
                is_fresh = not any(other in state.record["data"] for state in self._states.values())
                for name in storage.writers.intersection(self._placement["stateful"]) if is_fresh else ():
                    yield other, (name, [name, ""])

    def _find_key_at(self, service: str, target: str) -> str:
        found = (key for key, storage in self._bundle.storage.items() if (service, target) in storage.mounts)
        return next(found, "")

    def _find_key_around(self, key: str, service: str, target: str) -> str:
        """Return the key of an outer folder through which a service still sees some data at its target."""
        seen = Location(key)
        around = (other for other in self._bundle.storage if other != key and seen.lies_in(other))
        return next(around, "") if target and locate_target(self._bundle, service, target) == seen else ""

    def _is_new(self, service: str) -> bool:
        """Return whether a service has not run on any data yet."""
        mounts = (mount for place in self._places.values() if place["hosts"] for mount in place["mounts"])
        has_containers = any(state.list_containers(service) for state in self._states.values())
        # In an unfinished change, it may have a container that has never started.
        has_run = has_containers and not any(place["replaces"] for place in self._places.values())
        return not has_run and all(name != service for name, _ in mounts)

    def _is_same_folder(self, holders: Sequence[Copy], key: str) -> bool:
        """Return whether another key leads to the same data, as that of a folder around it does."""
        for holder in holders:
            data = self._states[holder.host].get_data(key) if holder.host in self._states else None
            if not (data and data.has_data and _are_nested(holder, holder._replace(data=data))):
                return False
        return True

    def _list_renamed_services(self) -> Iterator[Case]:
        """Yield the cases in which a new service would write beside the container of one that is gone."""
        known = {*self._bundle.services, *self._bundle.inactive}
        for key, storage in self._bundle.storage.items():
            for host in self.list_wanted_hosts(storage.writers):
                state = self._states[host]
                present = {user.service for user in state.get_data(key).users if user.can_write}
                former, new = present - known, tuple(sorted(storage.writers - present))
                if former and new and state.get_data(key).has_data:
                    holders = [Copy(host, State.VALID)]
                    yield Case(Situation.RENAMED_SERVICE, new, key, key, holders, other=sorted(former))


def find_situation(
    holders: Sequence[Copy],
    leaving: Sequence[Copy],
    arriving: Sequence[Copy],
    spares: Sequence[Copy],
    *,
    is_writable: bool,
) -> Situation:
    valid = {copy.state for copy in holders}
    leaves_data = any(copy.state is not State.EMPTY for copy in leaving)
    if not arriving:
        return Situation.FEWER_HOSTS if leaves_data else Situation.FINE
    if State.AWAY in valid:
        return Situation.AWAY
    if State.LOST in valid:
        return Situation.LOST
    if leaves_data:
        return Situation.STAYS_BEHIND
    if not is_writable:
        return Situation.FINE
    if State.VALID in valid:
        return Situation.SECOND_HOST
    if any(copy.state in FOUND_BY_STATE for copy in arriving) or (spares and not holders):
        return Situation.OUTDATED
    return Situation.FINE
