"""Rescues what a container has written into a volume, before we remove it."""

from __future__ import annotations

import contextlib
import io
import json
import subprocess
import tarfile
from typing import TYPE_CHECKING, Any, NamedTuple, Sequence, TypedDict

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.mount_paths import list_parents
from overweave.agent.model.placement import Rescue
from overweave.agent.project.base.frames import CHUNK_BYTES, NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program, start_program
from overweave.agent.project.base.state import get_label, get_name, parse_time
from overweave.agent.project.containers.written_files import (
    Copied,
    has_own_files,
    read_layer,
)
from overweave.agent.runtime.engine import EngineClient

from .placing import measure_size

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

RESCUE_LABEL = "overweave.written-by"
"""Has the service. With Compose's label of the project, the volume goes at `down --volumes`."""
DELETIONS_FILE = ".overweave-deleted.json"
"""It has the `Deletions`, at the top of the volume."""


class Deletions(NamedTuple):
    """The ``paths`` of its image that a container with these ``mounts`` had deleted."""

    paths: Sequence[str] = ()
    mounts: Sequence[str] = ()


class RescueReport(TypedDict):
    """A volume with what a container of a ``service`` had written until some ``time``."""

    volume: str
    service: str
    path: str
    size: int
    time: float
    needed_by: str


def rescue_files(
    project: HostProject, entries: Iterable[Any], copied: Copied, *, is_due: bool = False
) -> None:
    """Rescue what stopped containers have written. If that ``is_due``, their successors get it in any case.
    Raises `Failure`."""
    for entry in sorted(entries, key=get_number):
        if not (volume := copy_written_files(project.engine, entry, copied)):
            continue
        if project.record["host"]:
            rescue = Rescue(volume=volume, container=entry["Id"], image=entry["ImageID"], is_due=is_due)
            others = project.record["rescues"].get(service := get_label(entry, "service"), [])
            project.record["rescues"][service] = [*(r for r in others if r["volume"] != volume), rescue]
            project.save_record()
        if not is_due:
            send_frame(NOTE, f"what {get_name(entry)} has written stays in the volume {volume}")


def get_number(entry: Any) -> int:
    return int(get_label(entry, "container-number") or 0)


def copy_written_files(engine: EngineClient, entry: Any, copied: Copied) -> str:
    """Copy what a stopped container has written into a new volume, and return its name; "" if there is
    nothing. Raises `Failure`."""
    if not (layer := read_layer(engine, entry, copied)).data:
        return ""
    project, service, name = get_label(entry, "project"), get_label(entry, "service"), get_name(entry)
    volume, failure = (
        f"{project}_{service}_written_{entry['Id'][:12]}",
        f"what {name} has written can't be kept",
    )
    # An earlier attempt may have left one.
    run_program("", "docker", "volume", "rm", volume)
    labels = f"--label={PROJECT_LABEL}={project}", f"--label={RESCUE_LABEL}={service}"
    run_program(failure, "docker", "volume", "create", *labels, volume)
    folder = engine.get(f"/volumes/{volume}")["Mountpoint"]
    try:
        files, linked = _unpack_export(failure, entry["Id"], layer.present, folder)
        if linked:
            files, _ = _unpack_export(failure, entry["Id"], [*layer.present, *linked], folder)
        if layer.deleted:
            _save_deletions(failure, folder, Deletions([*layer.deleted], list_mount_targets(entry)))
        run_program(failure, "sync", "-f", folder)
    except Failure as e:
        run_program("", "docker", "volume", "rm", volume)
        hint = f"it was not removed. Make room there, or give its files up with `docker rm -f {name}`"
        raise Failure(failure, str(e.args[-1]), hint) from e
    # Only the export tells a file from a link or an empty folder, if the host can't see the container's.
    if has_own_files(entry, {*files, *layer.deleted}.intersection(map(_make_absolute, layer.data))):
        return volume
    run_program("", "docker", "volume", "rm", volume)
    return ""


def _unpack_export(
    failure: str, container_id: str, paths: Collection[str], folder: str
) -> tuple[list[str], set[str]]:
    """Unpack these paths of a container, with their folders. Return the regular files, and the other
    files to which some are hard links, so that those were left out.

    Unlike `docker cp`, an export needs none of the container's mounts, which may be broken.
    """
    wanted = {_normalise(name) for path in paths for name in (path, *list_parents(path))}
    files, linked, damage = [], set(), ""
    unpack = ("tar", "--numeric-owner", "--xattrs", "--xattrs-include=user.*", "-xpf", "-", "-C", folder)
    with contextlib.ExitStack() as stack:
        tar = stack.enter_context(start_program(failure, *unpack, stdin=subprocess.PIPE))
        stack.enter_context(contextlib.suppress(BrokenPipeError))
        stream = stack.enter_context(io.BufferedWriter(tar.stdin))
        target = stack.enter_context(tarfile.open(fileobj=stream, mode="w|"))
        with start_program(failure, "docker", "export", container_id, stdout=subprocess.PIPE) as export:
            try:
                with tarfile.open(fileobj=export.stdout, mode="r|", bufsize=CHUNK_BYTES) as source:
                    for member in (member for member in source if _normalise(member.name) in wanted):
                        if member.islnk() and _normalise(member.linkname) not in wanted:
                            linked.add(f"/{member.linkname}")
                        elif not (member.ischr() or member.isblk()):
                            files += [_make_absolute(member.name)] * member.isfile()
                            target.addfile(member, source.extractfile(member) if member.isfile() else None)
            except tarfile.TarError as e:
                damage = str(e)  # Docker's own error says more, if it has one.
            while export.stdout.read(CHUNK_BYTES):
                pass
        if damage:
            raise Failure(failure, damage)
    return files, linked


def _normalise(path: str) -> str:
    """Return a path without the bytes that are no UTF-8, since the engine's JSON has replaced those."""
    return path.encode(errors="ignore").decode().replace("\ufffd", "").strip("/")


def _make_absolute(path: str) -> str:
    return f"/{_normalise(path)}"


def list_mount_targets(entry: Any) -> list[str]:
    return sorted(mount["Destination"] for mount in entry["Mounts"] or ())


def _save_deletions(failure: str, folder: str, deletions: Deletions) -> None:
    try:
        with open(f"{folder}/{DELETIONS_FILE}", "x", encoding="ascii") as file:
            json.dump(deletions._asdict(), file, indent=1)
    except OSError as e:
        raise Failure(failure, str(e)) from e


def review_rescues(project: HostProject, services: Collection[str], returning: Collection[str]) -> None:
    """Decide in the record which rescues go into the containers that some services are about to get: those
    that are due, and all of the ``returning`` services. One whose container still exists may be outdated."""
    rescues = project.record["rescues"]
    for service in rescues.keys() & services:
        present = {entry["Id"] for entry in project.list_entries([service])}
        final = (rescue for rescue in rescues.pop(service) if rescue["container"] not in present)
        if due := [rescue for rescue in final if rescue["is_due"] or service in returning]:
            rescues[service] = due
        for rescue in due:
            rescue["is_due"] = True


def list_rescues(project: HostProject) -> list[RescueReport]:
    """Return the project's volumes with rescued files. Their labels outlast its record."""
    entries = project.engine.get("/containers/json?all=1")
    users = {mount.get("Name"): get_name(entry) for entry in entries for mount in entry["Mounts"] or ()}
    for service, rescues in project.record["rescues"].items():
        users.update({r["volume"]: f"the next container of {service}" for r in rescues if r["is_due"]})
    return [
        RescueReport(
            volume=volume["Name"],
            service=volume["Labels"][RESCUE_LABEL],
            path=volume["Mountpoint"],
            size=measure_size(volume["Mountpoint"]),
            time=parse_time(volume["CreatedAt"]),
            needed_by=users.get(volume["Name"], ""),
        )
        for volume in project.engine.get("/volumes")["Volumes"] or ()
        if get_label(volume, "project") == project.name and RESCUE_LABEL in volume["Labels"]
    ]


def remove_rescue(project: HostProject, volume: str) -> None:
    """Remove a volume with rescued files. Docker refuses if a container has it."""
    run_program(f"the volume {volume} can't be removed", "docker", "volume", "rm", volume)
