"""Compares a copy with its source before it gets its place, and finds the files in which they differ."""

from __future__ import annotations

import os
import shutil
import stat
from functools import partial
from typing import TYPE_CHECKING

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.shipping import encode_manifest
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, start_program

from .checksums import Entry, compute_checksums, list_attributes, list_entries
from .places import locate_data, locate_unfinished
from .placing import SourceData, put_in_place, record_arrival
from .seals import compute_fingerprint
from .streams import Dialogue, hold_dialogue, start_thread
from .users import require_unused

if TYPE_CHECKING:
    from collections.abc import Sequence

RESEND, REMOVE, GIVE_UP, REPORT = "resend", "remove", "give up", "report"
"""What becomes of a copy that differs. The next pass sends the changed parts of those files, or all of them
anew; or the copy is deleted; or it is another project's, and stays as it is."""
ASPECTS = {
    "kind": "type",
    "mode": "mode",
    "owner": "owner",
    "contents": "contents",
    "hard_link": "hard links",
    "attributes": "extended attributes",
    "acl": "ACL",
}
"""The words for the fields of an `Entry`."""
MAX_NAMED_FILES = 5


class SourceDescription(SourceData):
    """``parts`` are the short digests of `compute_checksums`."""

    parts: list[int]


def describe_source(project: HostProject, key: str) -> SourceDescription:
    """Read all of some data that nobody writes to any more, and return what its copy must match."""
    path = (place := locate_data(project, key)).path
    require_unused(project, place, allows_readers=True)
    fingerprint = compute_fingerprint(path)
    checksum, parts = compute_checksums(path)
    seal = [fingerprint, checksum]
    shipped = {name[len(path) :]: entry for name, entry in project.manifest.items() if is_within(name, path)}
    lineage = project.record["details"].get(key, {}).get("lineage", [])
    return {"seal": seal, "shipped": encode_manifest(shipped), "lineage": [*lineage, *seal], "parts": parts}


def place_copy(project: HostProject, key: str, name: str, source: SourceDescription) -> list[int]:
    """Verify the unfinished copy, and only then put it in its place. Otherwise return the parts in which it
    differs. ``name`` is that of `split_path`."""
    place = locate_data(project, key)
    unfinished, copy = locate_unfinished(place.path), _locate_copy(place.path, name)
    with start_program(f"{place.path} can't be written", "sync", "-f", unfinished):
        parts = _list_wrong_parts(copy, source)
    if not parts:
        put_in_place(project, place, copy)
        shutil.rmtree(unfinished, ignore_errors=True)
        record_arrival(project, key, place, source)
    return parts


def accept_copy(project: HostProject, key: str, source: SourceDescription) -> list[int]:
    """Verify data that the move of another project has put in its place. Return the parts in which it
    differs."""
    place = locate_data(project, key)
    if not (parts := _list_wrong_parts(place.path, source)):
        record_arrival(project, key, place, source)
    return parts


def _locate_copy(path: str, name: str) -> str:
    return os.path.normpath(f"{locate_unfinished(path)}/copy/{name}")


def _list_wrong_parts(copy: str, source: SourceDescription) -> list[int]:
    checksum, parts = compute_checksums(copy)
    if checksum == source["seal"][1]:
        return []
    wrong = [number for number, digest in enumerate(parts) if digest != source["parts"][number]]
    return wrong or list(range(len(parts)))


def send_entries(project: HostProject, key: str, parts: Sequence[int]) -> None:
    """Answer the `treat_differences` of another host."""

    def send_list(target: Dialogue) -> None:
        for entry in list_entries(locate_data(project, key).path, set(parts)):
            target.send(entry)
        target.end_list()

    hold_dialogue(send_list)


def treat_differences(project: HostProject, key: str, name: str, parts: Sequence[int], remedy: str) -> str:
    """Find the files of some ``parts`` in which the copy differs from its source, apply a ``remedy`` such as
    `RESEND`, and return what differs. Raises `Failure` with that if no further try follows."""
    path = locate_data(project, key).path
    copy = path if remedy == REPORT else _locate_copy(path, name)
    try:
        differences = hold_dialogue(partial(_pair_entries, copy, parts))
    except EOFError:
        return ""  # The tool has the source's reason.
    lines = [_describe_difference(path, *pair) for pair in differences[:MAX_NAMED_FILES]]
    if len(differences) > MAX_NAMED_FILES:
        lines.append(f"and {len(differences) - MAX_NAMED_FILES} more")
    lines = lines or ["the source has changed while it was read"]
    if remedy == GIVE_UP:
        shutil.rmtree(locate_unfinished(path), ignore_errors=True)
    if remedy in (GIVE_UP, REPORT):
        raise Failure(f"the copy of {path or key} differs from its source", "\n".join(lines))
    # The files come before their folders.
    for ours, theirs in reversed(differences):
        if ours:
            _outdate_entry(copy + ours.name, ours, theirs, remedy)
    return lines[0]


def _pair_entries(
    copy: str, parts: Sequence[int], source: Dialogue
) -> list[tuple[Entry | None, Entry | None]]:
    """Return the copy's and the source's entry of each name in which they differ, sorted by name."""
    await_ours = start_thread(lambda: {entry.name: entry for entry in list_entries(copy, set(parts))})
    theirs = {fields[0]: Entry(*fields) for fields in source.receive_list()}
    ours = await_ours()
    pairs = ((ours.get(name), theirs.get(name)) for name in sorted({*ours, *theirs}))
    return [pair for pair in pairs if pair[0] != pair[1]]


def _describe_difference(path: str, ours: Entry | None, theirs: Entry | None) -> str:
    if ours and theirs:
        aspects = [words for key, words in ASPECTS.items() if getattr(ours, key) != getattr(theirs, key)]
        return f"{path}{ours.name} differs in its {', '.join(aspects)}"
    if ours:
        return f"{path}{ours.name} is only in the copy"
    return f"{path}{theirs.name if theirs else ''} is missing"


def _outdate_entry(path: str, ours: Entry, theirs: Entry | None, remedy: str) -> None:
    """Change an entry of the unfinished copy, so that the next pass does not take it for current."""
    info = os.lstat(path)
    if stat.S_ISDIR(ours.kind) and theirs and stat.S_ISDIR(theirs.kind):
        for name in list_attributes(path):
            os.removexattr(path, name)
    elif stat.S_ISDIR(ours.kind):
        shutil.rmtree(path)
    elif remedy == RESEND and stat.S_ISREG(ours.kind) and info.st_nlink == 1:
        os.utime(path, (info.st_atime, info.st_mtime - 2))
    else:
        # Writing in place can't part two names that the source no longer links.
        os.unlink(path)
