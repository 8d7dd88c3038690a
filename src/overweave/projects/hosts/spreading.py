"""Places a project's groups, replicas and members apart, for `up --spread`. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.members import find_set
from overweave.agent.model.mount_paths import is_host_path
from overweave.core.compose import ServiceGroup
from overweave.projects.reading.kept_data import LAYER, KeptByService, KeptData, list_own
from overweave.projects.reading.model import JOB_CONDITION, Bundle
from overweave.projects.survey.facts import States, find_placement

from .members import Sets
from .placement import NEW, Place, describe_tie
from .replicas import choose_host_count, count_written_replicas
from .socket_readers import find_binding_readers
from .staying import is_published

SAME_ON_ALL_HOSTS = ("/etc/localtime", "/etc/timezone")


class Spread(NamedTuple):
    """The ``places`` of all services, and those whose replicas are ``divided`` among their hosts."""

    places: dict[str, Place]
    divided: Collection[str]


def spread_services(
    bundle: Bundle,
    states: States,
    places: Mapping[str, Place],
    wished: Collection[str],
    sets: Sets,
    drained: Collection[str],
    kept: KeptByService,
) -> Spread:
    """Return the default ``places`` with all that may move spread over the hosts. The ``wished`` services are
    those that the user has placed.

    A group only changes its host for a better one, so spreading the result again changes nothing.
    """
    return _Spreader(bundle, states, places, wished, sets, drained, kept).spread()


class _Spreader:
    def __init__(
        self,
        bundle: Bundle,
        states: States,
        places: Mapping[str, Place],
        wished: Collection[str],
        sets: Sets,
        drained: Collection[str],
        kept: KeptByService,
    ) -> None:
        self._bundle = bundle
        self._states = states
        self._defaults = places
        self._wished = wished
        self._sets = sets
        self._kept = kept
        self._usable = [host for host in states if host not in drained]
        self._last = find_placement(states)
        idle = (name for name, service in bundle.services.items() if not service.replicas)
        self._jobs = {*self._last["jobs"], *bundle.find_awaited(JOB_CONDITION), *idle}
        self._places = dict(places)
        self._hosts: dict[str, Sequence[str]] = {
            **self._last["services"],
            **{name: place.hosts for name, place in places.items()},
        }
        self._readers = find_binding_readers(bundle, states, self._hosts)

    def spread(self) -> Spread:
        replicated, movable = list[ServiceGroup](), list[ServiceGroup]()
        for group in filter(self._may_decide, self._bundle.summary.groups):
            leader = group.services[0]
            if bond := self._find_bond(group):
                self._explain(group, *bond)
            elif self._can_divide(group):
                replicated.append(group)
            elif len(self._hosts[leader]) == 1:
                movable.append(group)
        for group in filter(self._is_new, movable):
            self._assign(group, ())
        for group in replicated:
            self._divide(group)
        self._balance(movable)
        divided = {group.services[0] for group in replicated if self._hosts[group.services[0]][1:]}
        return Spread(self._places, divided)

    def _may_decide(self, group: ServiceGroup) -> bool:
        """Return whether a group is left to us. Jobs are no load, and one that moves would run again."""
        names = {*group.services}
        if not names <= self._defaults.keys() or names.intersection(self._wished) or names <= self._jobs:
            return False
        hosts = {
            host for name in names for host in (*self._hosts[name], *self._last["services"].get(name, ()))
        }
        return hosts <= {*self._usable}

    def _is_new(self, group: ServiceGroup) -> bool:
        return all(self._defaults[name].why == NEW for name in group.services)

    def _has_member(self, group: ServiceGroup) -> bool:
        return any(find_set(self._sets, name) for name in group.services)

    def _find_bond(self, group: ServiceGroup) -> tuple[str, str] | None:
        """Return the service that keeps a group on its host, and why. New members go apart in any case, and
        so do new replicas with a port, which one host could not give to all."""
        is_new = self._is_new(group)
        for name in group.services:
            local = self._list_local_data(name)
            if self._finds_data(name) or (not is_new and any(data.kind != LAYER for data in local)):
                return name, "it has data there"
            if written := [data.target for data in local if data.kind == LAYER]:
                return name, f"it has written {written[0]} there"
            if name in self._readers:
                found, reader = self._readers[name]
                can_follow = found.kind and found.kind.takes_fleet_socket
                return (
                    name,
                    f"{found.describe(reader)} there{', and has no fleet socket' if can_follow else ''}",
                )
        if is_new and self._has_member(group):
            return None
        where = ", and that is the first host" if is_new else " there"
        for name in group.services:
            has_port = any(is_published(self._bundle, self._states[h], name) for h in self._hosts[name])
            if has_port and not (is_new and self._can_divide(group)):
                return name, f"it publishes a port{where}"
            if need := self._describe_need_of_host(name):
                return name, f"it {need}{where}"
        return None

    def _list_local_data(self, service: str) -> list[KeptData]:
        return [data for data in list_own(self._kept, service) if not data.is_shared]

    def _finds_data(self, service: str) -> bool:
        """Return whether a service's hosts have files in something that it keeps, or reads."""
        keys = {key for key, storage in self._bundle.storage.items() if service in storage.services}
        keys.update(data.key for data in self._list_local_data(service))
        return any(self._states[host].get_data(key).has_data for host in self._hosts[service] for key in keys)

    def _describe_need_of_host(self, name: str) -> str:
        """Say what a service takes from its host that another one may lack; "" if nothing."""
        service = self._bundle.services[name]
        mounted = (mount.path for mount in service.mounts.values() if is_host_path(mount.key))
        if paths := sorted({*mounted, *service.host_paths} - {*SAME_ON_ALL_HOSTS}):
            return f"needs {paths[0]}"
        needs = {
            "needs an external volume": service.external_volumes,
            "needs a device": service.update.has_devices,
            "uses its host's network": service.is_in_host_network or service.calls_host,
            "has a fixed address": service.has_fixed_address,
        }
        return next((need for need, holds in needs.items() if holds), "")

    def _can_divide(self, group: ServiceGroup) -> bool:
        """Return whether a group is one service whose replicas may be on different hosts. On several hosts
        that the user has chosen, they count for each."""
        name = group.services[0]
        if (
            group.services[1:]
            or self._list_local_data(name)
            or count_written_replicas(self._bundle, name) < 2
        ):
            return False
        return len(self._hosts[name]) == 1 or name in self._last["divided"]

    def _divide(self, group: ServiceGroup) -> None:
        (name,) = group.services
        total, present = count_written_replicas(self._bundle, name), self._hosts[name]
        ranking = sorted(self._usable, key=lambda host: (host not in present, self._weigh(group, host)))
        chosen = ranking[: choose_host_count(total, len(ranking))]
        self._assign(group, [host for host in self._usable if host in chosen])
        if chosen[1:]:
            self._explain(group, name, f"its {total} replicas are divided among them")

    def _balance(self, groups: Sequence[ServiceGroup]) -> None:
        """Move groups to better hosts until none is left. Members choose first, and then large groups."""
        ordered = sorted(groups, key=lambda group: (not self._has_member(group), -len(group.services)))
        has_moved = True
        while has_moved:
            has_moved = False
            for group in ordered:
                present = self._hosts[group.services[0]]
                best = min(self._usable, key=lambda host: (self._weigh(group, host), host not in present))
                if best not in present:
                    self._assign(group, [best])
                    has_moved = True
        for group in ordered:
            self._explain_choice(group)

    def _weigh(self, group: ServiceGroup, host: str) -> tuple[int, int]:
        """Return how many fellow members, and how many services, a group would meet on a host."""
        others = {name for name, hosts in self._hosts.items() if host in hosts} - {*group.services}
        fellows = sum(len(others.intersection(find_set(self._sets, name))) for name in group.services)
        return fellows, len(others - self._jobs)

    def _assign(self, group: ServiceGroup, hosts: Sequence[str]) -> None:
        self._hosts |= dict.fromkeys(group.services, tuple(hosts))

    def _explain_choice(self, group: ServiceGroup) -> None:
        first = group.services[0]
        (host,) = self._hosts[first]
        if not self._is_new(group) and host in self._defaults[first].hosts:
            return
        members = [name for name in group.services if find_set(self._sets, name)[1:]]
        if members and not self._weigh(group, host)[0]:
            self._explain(group, members[0], "no other member of its set is there")
        else:
            self._explain(group, first, "no host has fewer other services")

    def _explain(self, group: ServiceGroup, leader: str, why: str) -> None:
        for name in group.services:
            reason = why if name == leader else describe_tie(group, name, leader)
            self._places[name] = Place(tuple(self._hosts[name]), reason)
