"""Finds the services of a project that form clusters. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping, Sequence

from overweave.agent.model.data_keys import ANONYMOUS
from overweave.agent.model.host_health import name_service
from overweave.agent.model.members import NAME_VARIABLE, find_set
from overweave.core.compose import ListedMembers
from overweave.core.errors import UsageError
from overweave.core.grouping import group_by_key, join_groups
from overweave.core.image_names import parse_image_name
from overweave.projects.reading.kept_data import KeptByService, list_own
from overweave.projects.reading.model import JOB_CONDITION, Bundle
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.survey.facts import States, find_placement

Sets = Sequence[Sequence[str]]
"""The services of each set, sorted."""


def list_named(listed: ListedMembers) -> set[str]:
    return {*listed.exceptions, *(name for services in listed.sets for name in services)}


def uses_member_name(bundle: Bundle, name: str) -> bool:
    """Return whether a service's definition asks for its member's name, and so says that it is a cluster."""
    return any(NAME_VARIABLE in str(found.written) for found in bundle.services[name].body["definitions"])


def choose_listed(
    bundle: Bundle, states: States, given: ListedMembers | None, typed: ListedMembers | None = None
) -> ListedMembers:
    """Return what the user says of members: the ``typed`` options, what the inventory has ``given`` now or
    last, and the options of earlier runs. Raises `UsageError`."""
    last, typed = find_placement(states), typed or ListedMembers()
    listed = ListedMembers(
        tuple(map(tuple, last["listed_members"])), tuple(last["non_members"]), tuple(last["told_members"])
    )
    if given is None:
        return _override(listed, typed)
    if unknown := sorted(list_named(given) - {*bundle.services, *bundle.inactive}):
        raise UsageError(
            f"`members:` names {unknown[0]}, which is no service of {bundle.name}",
            hint="correct the inventory",
        )
    for name in sorted(list_named(given) & list_named(typed)):
        if (name in given.exceptions) != (name in typed.exceptions):
            raise UsageError(
                f"the inventory's `members:` says the opposite of {name}",
                hint="correct the inventory, and leave the option out",
            )
    told = _leave_out(listed, list_named(listed) - {*listed.told})
    return _override(_override(told, typed), given)


def _leave_out(listed: ListedMembers, names: Collection[str]) -> ListedMembers:
    def select(services: Sequence[str]) -> tuple[str, ...]:
        return tuple(name for name in services if name not in names)

    sets = tuple(filter(None, map(select, listed.sets)))
    return ListedMembers(sets, select(listed.exceptions), select(listed.told))


def _override(earlier: ListedMembers, later: ListedMembers) -> ListedMembers:
    """Return both, with the ``later`` word on each service."""
    rest = _leave_out(earlier, list_named(later))
    return ListedMembers(rest.sets + later.sets, rest.exceptions + later.exceptions, rest.told + later.told)


def find_sets(
    bundle: Bundle,
    states: States,
    hosts: Mapping[str, Sequence[str]],
    listed: ListedMembers,
    kept: KeptByService,
    separate: Collection[str] = (),
) -> Sets:
    """Return the ``listed`` sets, and those that show in the other services: several with one image and each
    its own data, or one with data on several ``hosts``. Without ``hosts``, the latter are left out, and so
    are those with ``separate`` data that are no members yet. A set of an option only adds to the others."""
    present = {*bundle.services, *bundle.unselected}
    named = {*listed.exceptions, *list_named(listed).difference(listed.told)}
    former = find_placement(states)["members"]
    jobs = bundle.find_awaited(JOB_CONDITION)
    local = {
        name: [found for found in list_own(kept, name) if found.is_wanted and not found.is_shared]
        for name in bundle.services.keys() - named - jobs
    }
    # Services of one image have its VOLUME whatever they do, so only what the user has written joins them.
    data = group_by_key(
        (name, found.key) for name in local for found in local[name] if found.kind != ANONYMOUS
    )
    alike = group_by_key((_identify_image(bundle, name), name) for name in sorted(data))
    found = [_select_separate(bundle, services, data) for services in alike.values()]
    found += _recall_sets(bundle, states, data, named)
    spread = [
        [name]
        for name in local
        if local[name]
        and len(hosts.get(name, ())) > 1
        and (
            uses_member_name(bundle, name)
            or find_set(former, name)
            or (name not in separate and (name in data or not _runs_as_replicas(states, name)))
        )
    ]
    sets = join_groups([*(services for services in found if len(services) > 1), *spread])
    unselected = _recall_unselected(bundle, states, named)
    sets = join_groups([*sets, *unselected, *(present.intersection(services) for services in listed.sets)])
    return sorted(sorted(services) for services in sets if services)


def _runs_as_replicas(states: States, service: str) -> bool:
    """Return whether a service is on several hosts already. Its anonymous volumes then make it no member."""
    return bool(list_former_hosts(states).get(service, [])[1:])


def _identify_image(bundle: Bundle, name: str) -> str:
    """Return what is equal for services that run the same image. Compose names each build differently."""
    service = bundle.services[name]
    if service.has_build and "image" not in service.body:
        return json.dumps(service.body["build"], sort_keys=True, default=str)
    return str(parse_image_name(service.image))


def _select_separate(bundle: Bundle, services: Sequence[str], data: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the services that have some data which none of the others mounts."""
    return [
        name
        for name in services
        if any({*bundle.storage[key].services}.intersection(services) == {name} for key in data[name])
    ]


def _recall_sets(
    bundle: Bundle, states: States, data: Mapping[str, Sequence[str]], named: Collection[str]
) -> Iterator[list[str]]:
    """Yield the parts of the recorded sets whose images differ only in version, as while a cluster is
    upgraded member by member. Services that this run leaves out stay with them."""
    for services in _list_found_sets(states):
        unselected = [name for name in services if name in bundle.unselected and name not in named]
        selected = _select_separate(bundle, [name for name in services if name in data], data)
        repositories = ((parse_image_name(bundle.services[n].image).repository, n) for n in selected)
        yield from ([*alike, *unselected] for alike in group_by_key(repositories).values())


def _recall_unselected(bundle: Bundle, states: States, named: Collection[str]) -> Iterator[list[str]]:
    """Yield the recorded sets of which this run has no service."""
    for services in _list_found_sets(states):
        if all(name in bundle.unselected and name not in named for name in services):
            yield services


def _list_found_sets(states: States) -> list[list[str]]:
    """Return the recorded sets that the inventory has not named."""
    last = find_placement(states)
    named = {name for services in last["listed_members"] for name in services} - {*last["told_members"]}
    return [services for services in last["members"] if named.isdisjoint(services)]


def advise_on_found_sets(project: str, states: States, staying: Collection[str]) -> Iterator[str]:
    """Yield the way on for the members that are ``staying`` on a drained host, if only their image has made
    them a set."""
    told = find_placement(states)["told_members"]
    for services in (found for found in _list_found_sets(states) if found[1:] and not {*found} <= {*told}):
        words = [name_service(project, name) for name in services]
        if {*staying}.intersection(words):
            yield (
                f"{', '.join(services)} count as one cluster because they have one image. If they are none, "
                f"say so with `--no-members {','.join(words)}` in `up` or `drain`, or with "
                f"`members: [except: [{', '.join(services)}]]` in the inventory before an `up`"
            )
