"""Reads what the user's options say about each project of a change. Pure."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path

from overweave.core.compose import ListedMembers
from overweave.core.errors import UsageError
from overweave.core.grouping import group_by_key, join_groups
from overweave.core.model import Fleet
from overweave.core.names import ALL_SERVICES
from overweave.core.wording import join_first_items, split_comma_list
from overweave.inventory.hosts_option import parse_host
from overweave.projects.data.choices import Choices
from overweave.projects.data.rules import Answer
from overweave.projects.hosts.placement import Wishes
from overweave.projects.reading.model import Bundle
from overweave.projects.shipping.shipment import contains_path
from overweave.projects.survey.facts import find_placement

from .model import Change, Checkout, Kept

Known = Mapping[str, Collection[str]]
"""The services that an option may name, by project."""


def _list_owners(option: str, word: str, known: Known) -> list[tuple[str, str]]:
    """Return each project and service that SERVICE or PROJECT/SERVICE may mean. Raises `UsageError`."""
    project, _, service = word.rpartition("/")
    owners = [(name, service) for name in known if service in known[name] and project in ("", name)]
    if not owners:
        raise _make_service_error(f"{option}: there is no active service {word!r}", known)
    return owners


def find_service(option: str, word: str, known: Known) -> tuple[str, str]:
    """Return the project and the service for SERVICE or PROJECT/SERVICE. Raises `UsageError`."""
    first, *others = _list_owners(option, word, known)
    if others:
        raise _make_service_error(f"{option}: several projects have {word!r}", known)
    return first


def _make_service_error(message: str, known: Known) -> UsageError:
    words = [f"{project}/{name}" if len(known) > 1 else name for project in known for name in known[project]]
    return UsageError(message, hint=f"take one of {join_first_items(words, 30)}" if words else "leave it out")


def parse_socket_users(options: Sequence[str], known: Known) -> dict[str, list[str]]:
    """Return the services of --fleet-socket by project. Raises `UsageError`."""
    if list(options) == ["none"]:
        return {project: [] for project in known}
    return group_by_key(find_service("--fleet-socket", word, known) for word in split_comma_list(*options))


def parse_places(options: Sequence[str], known: Known, fleet: Fleet) -> dict[str, Wishes]:
    """Return the values of --place by project. Raises `UsageError`."""
    wishes: dict[str, dict[str, list[str]]] = {project: {} for project in known}
    for option in options:
        target, _, listed = option.partition("=")
        project, service = find_service("--place", target, known)
        if not (hosts := split_comma_list(listed)):
            raise UsageError(f"--place {option!r} names no host", hint="as in --place api=web1,web2")
        wishes[project].setdefault(service, []).extend(find_host_name("--place", h, fleet) for h in hosts)
    return dict(wishes)


def find_host_name(option: str, word: str, fleet: Fleet) -> str:
    """Return the name of the host with this name or address. Raises `UsageError`."""
    names = {host.access.address: host.name for host in fleet.hosts} | {name: name for name in fleet.names}
    if not (name := names.get(word) or names.get(parse_host(word).name)):
        raise UsageError(
            f"{option}: {word!r} is no host".removeprefix(": "),
            hint=f"take one of {join_first_items(fleet.names, 30)}; "
            "to add a host, also name it in `-H` or in the inventory",
        )
    return name


def read_typed_places(change: Change, fleet: Fleet) -> dict[str, Wishes]:
    known = {project.name: project.services for project in change.projects}
    return parse_places(change.instructions.place, known, fleet)


def read_choices(
    change: Change, bundles: Sequence[Bundle], typed: Mapping[str, Wishes]
) -> dict[str, Choices]:
    """Return each project's choices. ``typed`` has the values of --place. Raises `UsageError`."""
    said, named = change.instructions, _read_named_answers(change)
    replaced = group_by_key(_find_path("--replace-files", path, bundles) for path in said.replace_files)
    deleted = group_by_key(_find_path("--delete-files", path, bundles) for path in said.delete_files)
    # A drain places services as --place does.
    placed = {p.name: {*typed[p.name], *(p.places if change.mark else ())} for p in change.projects}
    needs_prefix = bool(bundles[1:] or change.bystanders or change.mark)
    choices = {}
    for project, bundle in zip(change.projects, bundles, strict=True):
        services = {answer: {*found.get(project.name, ())} for answer, found in named.items()}
        if ALL_SERVICES in _list_moved(change):
            services[Answer.MOVE] |= bundle.services.keys() - services[Answer.USE] - services[Answer.EMPTY]
        if said.leave_data:
            groups = (group for group in bundle.summary.groups if placed[project.name] & {*group.services})
            tied = {name for group in groups for name in group.services}
            services[Answer.LEAVE] = tied if any(placed.values()) else {*bundle.services}
        services[Answer.SEPARATE] = _read_separate(project)
        choices[project.name] = Choices(
            services,
            replaced_paths=replaced.get(project.name, ()),
            deleted_paths=deleted.get(project.name, ()),
            prefix=f"{project.name}/" if needs_prefix else "",
            has_files=isinstance(project, Checkout),
            members=read_typed_members(change, project.name),
        )
    return choices


def read_typed_members(change: Change, project: str) -> ListedMembers:
    """Return what --members and --no-members say of a project. Raises `UsageError`."""
    said, known = change.instructions, {**change.bystanders, **{p.name: p.services for p in change.projects}}

    def find_own(option: str, words: Iterable[str]) -> set[str]:
        found = (find_service(option, word, known) for word in split_comma_list(*words))
        return {name for owner, name in found if owner == project}

    sets = join_groups(filter(None, (find_own("--members", [words]) for words in said.members)))
    members, exceptions = {name for own in sets for name in own}, find_own("--no-members", said.no_members)
    if both := sorted(members & exceptions):
        raise UsageError(f"--members and --no-members both name {both[0]}", hint="leave one out")
    return ListedMembers(
        tuple(sorted(tuple(sorted(own)) for own in sets)),
        tuple(sorted(exceptions)),
        tuple(sorted(members | exceptions)),
    )


def _list_moved(change: Change) -> list[str]:
    words = change.instructions.move_data
    return [ALL_SERVICES] if words is True else split_comma_list(*words or ())


def _read_named_answers(change: Change) -> dict[Answer, dict[str, list[str]]]:
    """Return the services that each option names, by project. A move loses nothing, so its name may count in
    several projects."""
    said, known = change.instructions, {**change.bystanders, **{p.name: p.services for p in change.projects}}

    def find_services(answer: Answer, words: Iterable[str]) -> dict[str, list[str]]:
        return group_by_key(find_service(answer.value, word, known) for word in split_comma_list(*words))

    moved = (word for word in _list_moved(change) if word != ALL_SERVICES)
    return {
        Answer.MOVE: group_by_key(o for word in moved for o in _list_owners(Answer.MOVE.value, word, known)),
        Answer.USE: find_services(Answer.USE, said.use_data),
        Answer.EMPTY: find_services(Answer.EMPTY, said.start_empty),
    }


def _read_separate(project: Checkout | Kept) -> set[str]:
    """Return the services of `separate_data`. The hosts remember them for the tasks that need no files."""
    listed = {*project.source.separate_data} if project.source else set()
    if isinstance(project, Kept):
        is_own = project.source and not project.source.is_named_by_user
        return {*find_placement(project.states)["separate_data"], *(listed if is_own else ())}
    if unknown := sorted(listed - {*project.bundle.services, *project.bundle.inactive}):
        raise UsageError(
            f"`separate_data:` names {unknown[0]}, which is no service of {project.name}",
            hint="correct the inventory",
        )
    return listed


def _find_path(option: str, word: str, bundles: Sequence[Bundle]) -> tuple[str, str]:
    """Return the project that ships a path, and that path relative to the project."""
    found, known = [], list[str]()
    for bundle in bundles:
        path = os.path.relpath(Path("/", *bundle.folder, word), Path("/", *bundle.folder))
        services = bundle.services.values()
        mounted = {mount.path for service in services for mount in service.mounts.values() if mount.scope}
        mounted.update(attached for service in services for attached in service.attached)
        known += sorted(mounted)
        if any(contains_path(path, top) or contains_path(top, path) for top in mounted):
            found.append((bundle.name, path))
    if found[1:]:
        raise UsageError(f"{option}: several projects mount {word!r}", hint="choose one with --project")
    if not found:
        hint = f"name a path in one of {join_first_items(known, 10)}" if known else "leave the option out"
        raise UsageError(f"{option}: no service mounts {word!r} from the project's folder", hint=hint)
    return found[0]
