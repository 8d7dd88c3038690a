"""Finds a project's data on this host, and sends or receives it. `ProjectRecord.data` has the keys."""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import stat
import zlib
from typing import Any

from overweave.agent.model.placement import (
    ARRIVED,
    LEFT,
    PARTIAL,
    is_host_path,
    is_within,
    locate_mount,
    make_volume_name,
)

from .frames import CHUNK_BYTES, NEED, NOTE, Failure, read_frame, send_frame
from .origins import has_own_data, set_aside, walk_paths
from .project import HostProject, receive_input, run_program, send_output, start_program
from .state import LABEL, get_label, get_name

TAR = ("tar", "--numeric-owner", "--acls", "--xattrs", "--xattrs-include=*", "--blocking-factor=128")
NETWORK_FILE_SYSTEMS = ("nfs", "cifs", "smb", "ceph")


def _list_volumes(project: HostProject, key: str) -> list[str]:
    kind, _, name = key.partition(":")
    if kind == "volume":
        return [name]
    service, _, target = name.partition(":")
    entries = () if project.record["data"].get(key) in (PARTIAL, ARRIVED) else project.list_entries([service])
    mounted = {
        m["Name"] for e in entries for m in e["Mounts"] if m["Destination"] == target and m.get("Name")
    }
    return sorted(mounted) or [make_volume_name(project.name, key)]


def locate_data(project: HostProject, key: str) -> tuple[str, str]:
    """Return the path of some data, which is "" without a volume, and what prevents copying it."""
    if key.startswith("path:"):
        return os.path.realpath(locate_mount(project.record, key[5:])), ""
    name, *others = _list_volumes(project, key)
    volume = project.engine.get(f"/volumes/{name}")
    if not volume or (volume["Options"] or {}).get("type") == "tmpfs":
        return "", ""
    if volume["Driver"] != "local" or volume["Options"]:
        return "", "it has a driver or a device of its own"
    return volume["Mountpoint"], "each of several containers has its own" if others else ""


def _list_users(project: HostProject, key: str, path: str, *, writers: bool) -> list[Any]:
    """Return the running containers that mount the data, or a part of it."""
    volumes = () if key.startswith("path:") else _list_volumes(project, key)

    def is_data(mount: Any) -> bool:
        return mount.get("Name") in volumes or bool(
            path and is_within(os.path.realpath(mount["Source"] or "/"), path)
        )

    running = project.engine.get("/containers/json")
    return [e for e in running if any(is_data(m) and (m["RW"] or not writers) for m in e["Mounts"] or ())]


def _require_unused(project: HostProject, key: str, path: str, *, writers: bool) -> None:
    if users := _list_users(project, key, path, writers=writers):
        raise Failure(f"{path} is in use by {', '.join(map(get_name, users))}")


def inspect_data(project: HostProject, key: str, known: set[str]) -> tuple[bool, bool, str]:
    """Return whether the data's place exists, whether it holds any, and what prevents copying it."""
    path, obstacle = locate_data(project, key)
    if not os.path.isdir(path) and not os.path.isfile(path):
        return bool(obstacle), bool(obstacle), obstacle
    if is_host_path(key) and run_program("", "stat", "-fc", "%T", path).startswith(NETWORK_FILE_SYSTEMS):
        return False, False, ""
    users = _list_users(project, key, path, writers=True)
    others = [
        get_name(e)
        for e in users
        if (get_label(e, "project"), get_label(e, "oneoff")) != (project.name, "False")
    ]
    is_shipped = key.startswith("path:") and not is_host_path(key)
    has_data = (
        has_own_data(locate_mount(project.record, key[5:]), project.manifest)
        if is_shipped
        else has_own_data(path, {})
    )
    return True, has_data, f"{', '.join(others)} writes to it, too" if others else obstacle


def measure_data(project: HostProject, keys: list[str], paths: Any) -> dict[str, int]:
    """Return the bytes that each of the data takes. ``paths`` are fields that the record is about to get."""
    project.record.update(paths)
    _require_gnu_tar()
    return {key: int(run_program("", "du", "-sB1", locate_data(project, key)[0]).split()[0]) for key in keys}


def require_room(project: HostProject, sizes: dict[str, int], paths: Any) -> None:
    """Raise `Failure` unless the data fits."""
    project.record.update(paths)
    _require_gnu_tar()
    needed: dict[int, int] = {}
    for key, size in sizes.items():
        path = locate_data(project, key)[0] or project.engine.get("/info")["DockerRootDir"]
        if project.record["data"].get(key) in (PARTIAL, ARRIVED):
            continue
        while not os.path.exists(path):
            path = os.path.dirname(path)
        device, free = os.stat(path).st_dev, shutil.disk_usage(path).free
        needed[device] = needed.get(device, 0) + size
        if needed[device] > free:
            raise Failure(
                f"the data needs {needed[device] >> 20} MB, and {path} has room for {free >> 20} MB"
            )


def _require_gnu_tar() -> None:
    if not shutil.which("tar") or "GNU" not in run_program("", "tar", "--version"):
        raise Failure("moving data needs GNU tar, from the package tar")


def compute_checksum(top: str) -> str:
    """Return a digest of the names, owners, modes and contents below a path. tar leaves sockets out."""
    digest = hashlib.sha256()
    for path in walk_paths(top):
        info = os.lstat(path)
        content, crc = os.readlink(path) if stat.S_ISLNK(info.st_mode) else "", 0
        if stat.S_ISREG(info.st_mode):
            with open(path, "rb", buffering=0) as file:
                while chunk := file.read(CHUNK_BYTES):
                    crc = zlib.crc32(chunk, crc)
            content = f"{info.st_size} {crc}"
        if not stat.S_ISSOCK(info.st_mode):
            digest.update(
                os.fsencode(f"{path[len(top) :]}\0{info.st_mode} {info.st_uid} {info.st_gid} {content}\0")
            )
    return digest.hexdigest()


def send_data(project: HostProject, key: str) -> object:
    """Stream the data as an archive. Return its checksum, and which of its files were shipped."""
    path, _ = locate_data(project, key)
    _require_unused(project, key, path, writers=True)
    is_folder = os.path.isdir(path)
    labels = project.engine.get(f"/volumes/{key[7:]}")["Labels"] if key.startswith("volume:") else None
    send_frame(NEED, [is_folder, labels or {}])
    folder, name = (path, ".") if is_folder else os.path.split(path)
    send_output(f"{path} can't be read", *TAR, "--sparse", "--format=posix", "-C", folder, "-cf-", "--", name)
    checksum = compute_checksum(path)
    _require_unused(project, key, path, writers=True)
    return checksum, {
        name[len(path) :]: entry for name, entry in project.manifest.items() if is_within(name, path)
    }


def clear_place(project: HostProject, key: str) -> None:
    """Empty the place of some data. What lies there is set aside, whatever an earlier run has recorded."""
    (path, _), state = locate_data(project, key), project.record["data"].get(key)
    if os.path.exists(path):
        _require_unused(project, key, path, writers=False)
        if has_own_data(path, project.manifest) and (not state or (state == LEFT and is_host_path(key))):
            raise Failure(f"{path} has data already")
        if not os.path.isdir(path) or os.listdir(path):
            send_frame(NOTE, f"what was there is kept as {set_aside(path)}")
    if path and not key.startswith("path:"):
        os.makedirs(path, exist_ok=True)
    project.manifest = {
        name: entry for name, entry in project.manifest.items() if not (path and is_within(name, path))
    }
    project.save_manifest()
    project.record["data"].pop(key, None)
    project.save_record()


def receive_data(project: HostProject, key: str) -> None:
    """Unpack what `send_data` streams on another host, and verify it."""
    is_folder, labels = json.loads(read_frame()[1])
    clear_place(project, key)
    project.record["data"][key] = PARTIAL
    project.save_record()
    if not key.startswith("path:"):
        # Compose would offer to recreate a volume whose hash is that of another version.
        options = [
            f"--label={name}={value}" for name, value in labels.items() if name != f"{LABEL}config-hash"
        ]
        run_program(
            "the volume can't be created",
            "docker",
            "volume",
            "create",
            *options,
            *_list_volumes(project, key),
        )
    path, obstacle = locate_data(project, key)
    if not path:
        raise Failure(f"{key} can't be written: {obstacle}")
    os.makedirs(folder := path if is_folder else os.path.dirname(path), exist_ok=True)
    name = re.sub(r"[\\&]", r"\\\g<0>", os.path.basename(path))
    receive_input(
        f"{path} can't be written",
        *TAR,
        "-C",
        folder,
        "-xpf-",
        *(() if is_folder else (f"--transform=s/.*/{name}/",)),
    )
    with start_program(f"{path} can't be written", "sync", "-f", path):
        found = compute_checksum(path)
    checksum, shipped = json.loads(read_frame()[1])
    if found != checksum:
        raise Failure(f"{path} differs from its source, which may have changed meanwhile")
    project.manifest.update({path + name: entry for name, entry in shipped.items()})
    project.save_manifest()
    project.record["data"][key] = ARRIVED
    project.save_record()
