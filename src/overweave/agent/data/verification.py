"""Compares a copy with its source, before it gets its place."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import zlib
from typing import TYPE_CHECKING

from overweave.agent.model.placement import is_within
from overweave.agent.model.shipping import encode_manifest
from overweave.agent.project.data import NOT_DATA, SourceData, locate_unfinished, put_in_place, record_arrival
from overweave.agent.project.frames import CHUNK_BYTES, Failure
from overweave.agent.project.origins import walk_paths
from overweave.agent.project.places import compute_fingerprint, locate_data, require_unused
from overweave.agent.project.project import HostProject, start_program

if TYPE_CHECKING:
    pass


def compute_checksum(top: str) -> str:
    """Return a digest of the names, owners, modes, contents and hard links below a path. tar leaves sockets
    out."""
    digest = hashlib.sha256()
    first_names: dict[tuple[int, int], str] = {}
    for path in walk_paths(top):
        info = os.lstat(path)
        if stat.S_ISSOCK(info.st_mode) or any(is_within(path, f"{top}/{name}") for name in NOT_DATA):
            continue
        content, crc = os.readlink(path) if stat.S_ISLNK(info.st_mode) else "", 0
        if stat.S_ISREG(info.st_mode):
            with open(path, "rb", buffering=0) as file:
                while chunk := file.read(CHUNK_BYTES):
                    crc = zlib.crc32(chunk, crc)
            content = f"{info.st_size} {crc}"
            if (
                info.st_nlink > 1
                and (first := first_names.setdefault((info.st_dev, info.st_ino), path)) != path
            ):
                content += first[len(top) :]
        digest.update(
            os.fsencode(f"{path[len(top) :]}\0{info.st_mode} {info.st_uid} {info.st_gid} {content}\0")
        )
    return digest.hexdigest()


def describe_source(project: HostProject, key: str) -> SourceData:
    """Read all of some data that nobody writes to any more, and return what its copy must match."""
    path = (place := locate_data(project, key)).path
    require_unused(project, place, allows_readers=True)
    seal = [compute_fingerprint(path), compute_checksum(path)]
    shipped = {name[len(path) :]: entry for name, entry in project.manifest.items() if is_within(name, path)}
    lineage = project.record["details"].get(key, {}).get("lineage", [])
    return {"seal": seal, "shipped": encode_manifest(shipped), "lineage": [*lineage, *seal]}


def place_copy(project: HostProject, key: str, name: str, source: SourceData, is_last_try: bool) -> bool:
    """Verify the unfinished copy, and only then put it in its place. Return False if it differs from its
    source, and may get another try. ``name`` is that of `split_path`."""
    place = locate_data(project, key)
    path, unfinished = place.path, locate_unfinished(place.path)
    copy = os.path.normpath(f"{unfinished}/copy/{name}")
    with start_program(f"{path} can't be written", "sync", "-f", unfinished):
        checksum = compute_checksum(copy) if os.path.lexists(copy) else ""
    if checksum != source["seal"][1]:
        if not is_last_try:
            return False
        shutil.rmtree(unfinished, ignore_errors=True)
        raise Failure(f"the copy of {path} differs from its source")
    put_in_place(project, place, copy)
    shutil.rmtree(unfinished, ignore_errors=True)
    record_arrival(project, key, place, source)
    return True


def accept_copy(project: HostProject, key: str, source: SourceData) -> None:
    """Verify data that the move of another project has put in its place."""
    place = locate_data(project, key)
    if not os.path.lexists(place.path) or compute_checksum(place.path) != source["seal"][1]:
        raise Failure(f"the copy of {place.path or key} differs from its source")
    record_arrival(project, key, place, source)
