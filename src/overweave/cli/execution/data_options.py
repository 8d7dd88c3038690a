"""Reads what the options of `up` say about data, and writes the commands that end an unfinished move."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from overweave.cli.shell.habits import ALL_SERVICES
from overweave.core.compose import ComposeSource
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.wording import join_first_items, split_comma_list
from overweave.projects.data.choices import Choices
from overweave.projects.data.rules import Answer
from overweave.projects.data.stranded import Stranded
from overweave.projects.planning.placement import Wishes, find_service
from overweave.projects.planning.shipment import contains_path
from overweave.projects.reading.model import Bundle

DATA_HELP = {
    "move-data": "stop this service if it changes its host or its volume, and copy its data; the source "
    "stays. "
    "Without a name: all such services",
    "use-data": "let this service go on with the data that lies on its host, such as a restored backup",
    "start-empty": "let this service start without the data that it had; a copy on its host is set aside",
    "leave-data": "let services go on without the data that is not moved: with --place, only the services "
    "that it names and those tied to them",
    "replace-files": "give the hosts your version of this mounted file or folder, also where they have "
    "written "
    "their own; that is set aside",
    "delete-files": "take the files that you no longer have out of this writable folder; they are set aside",
}


@frozen
class DataOptions:
    move_data: Sequence[str]
    use_data: Sequence[str]
    start_empty: Sequence[str]
    leave_data: bool
    replace_files: Sequence[str]
    delete_files: Sequence[str]


def read_choices(
    options: DataOptions,
    sources: Sequence[ComposeSource],
    bundles: Sequence[Bundle],
    placed: Mapping[str, Wishes],
) -> dict[str, Choices]:
    """Return each project's choices. ``placed`` has the values of --place. Raises `UsageError`."""
    moved = [word for word in options.move_data if word != ALL_SERVICES]
    named = {
        answer: group_by_key(find_service(answer.value, word, bundles) for word in split_comma_list(*words))
        for answer, words in (
            (Answer.MOVE, moved),
            (Answer.USE, options.use_data),
            (Answer.EMPTY, options.start_empty),
        )
    }
    replaced = group_by_key(_find_path("--replace-files", path, bundles) for path in options.replace_files)
    deleted = group_by_key(_find_path("--delete-files", path, bundles) for path in options.delete_files)
    choices = {}
    for source, bundle in zip(sources, bundles, strict=True):
        services = {answer: {*found.get(bundle.name, ())} for answer, found in named.items()}
        if ALL_SERVICES in options.move_data:
            services[Answer.MOVE] |= bundle.services.keys() - services[Answer.USE] - services[Answer.EMPTY]
        if options.leave_data:
            groups = (g for g in bundle.summary.groups if placed[bundle.name].keys() & {*g.services})
            tied = {name for group in groups for name in group.services}
            services[Answer.LEAVE] = tied if any(placed.values()) else {*bundle.services}
        services[Answer.SEPARATE] = _read_separate(source, bundle)
        prefix = f"{bundle.name}/" if bundles[1:] else ""
        choices[bundle.name] = Choices(
            services, replaced.get(bundle.name, ()), deleted.get(bundle.name, ()), prefix
        )
    return choices


def _read_separate(source: ComposeSource, bundle: Bundle) -> set[str]:
    for name in sorted({*source.separate_data} - {*bundle.services, *bundle.inactive}):
        raise UsageError(
            f"`separate_data:` names {name}, which is no service of {bundle.name}",
            hint="correct the inventory",
        )
    return {*source.separate_data}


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


def describe_stranded(stranded: Sequence[Stranded], choices: Mapping[str, Choices]) -> Iterator[str]:
    """Yield the lines that say which services are between two hosts, and how to go on or back."""
    by_state = group_by_key(((s.source, s.target, s.has_started), s.service) for s in stranded)
    for (source, target, has_started), names in by_state.items():
        if has_started:
            yield f"started on {target}, and not known to be healthy: {', '.join(names)}"
        else:
            yield f"STOPPED on {source}, and not yet running on {target}: {', '.join(names)}"
    if stranded:
        words = [Path(sys.argv[0]).name.replace("__main__.py", "overweave"), *sys.argv[1:]]
        yield f"to finish: `{shlex.join(words)}`"
        back = {choices[s.project].qualify(s.service): s.source for s in stranded if s.source != s.target}
        if back:
            yield f"to go back: `{shlex.join(replace_places(words, back))}`"
        else:
            yield "to go back: undo the change in the Compose file, and run the same command"


def replace_places(words: Sequence[str], hosts: Mapping[str, str]) -> list[str]:
    """Return a command line that places these services on these hosts, whatever it said of them before."""
    kept, rest = [], iter(words)
    for word in rest:
        if word.partition("=")[0] != "--place":
            kept.append(word)
            continue
        value = word.partition("=")[2] or next(rest, "")
        target = value.partition("=")[0]
        if not any(
            name == target or name.endswith(f"/{target}") or target.endswith(f"/{name}") for name in hosts
        ):
            kept += ("--place", value)
    return [*kept, *(word for name, host in hosts.items() for word in ("--place", f"{name}={host}"))]
