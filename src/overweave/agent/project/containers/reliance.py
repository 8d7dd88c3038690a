"""Looks for what a project's containers rely on: readers of Docker's socket, multicast and trusted ranges."""

from __future__ import annotations

import contextlib
import os
import socket
import struct
from typing import TYPE_CHECKING, Any

from overweave.agent.model.reliance import Neighbour, Reliance, find_ranges
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, get_name
from overweave.agent.runtime.proxies import recognize_program

from .container_files import Unreadable, read_container_files

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

ALL_HOSTS_GROUP = "224.0.0.1"
"""The kernel joins it on each interface."""
KERNEL_FOLDERS = ("/proc/", "/sys/", "/dev/")
MAX_SETTINGS_BYTES = 256 << 10


def inspect_reliance(project: HostProject, entries: Sequence[Any]) -> Reliance:
    """Return what the containers of a project's ``entries`` rely on."""
    reliance = Reliance(neighbours=_list_neighbours(project), multicast={}, ranges={})
    for entry in (entry for entry in entries if entry["State"] == "running"):
        container, service = (
            project.engine.get(f"/containers/{entry['Id']}/json"),
            get_label(entry, "service"),
        )
        if not container:
            continue
        if _list_networks(entry) - {"host"} and (groups := _list_multicast_groups(container["State"]["Pid"])):
            reliance["multicast"][get_name(entry)] = groups
        if service not in project.record["started"]:
            reliance["ranges"][service] = dict(_find_mounted_ranges(container))
    return reliance


def _list_networks(entry: Any) -> set[str]:
    return {*((entry.get("NetworkSettings") or {}).get("Networks") or ())}


def _list_neighbours(project: HostProject) -> list[Neighbour]:
    neighbours = []
    for entry in project.engine.get("/containers/json?all=1"):
        labels, owner = entry.get("Labels") or {}, get_label(entry, "project")
        sources = (mount.get("Source", "") for mount in entry["Mounts"] or ())
        path = next((source for source in sources if source.endswith("/docker.sock")), "")
        is_reader = path or recognize_program(entry["Image"], labels)
        if is_reader and entry["State"] == "running" and owner != project.name:
            name, title = get_label(entry, "service"), labels.get("org.opencontainers.image.title", "")
            networks = sorted(_list_networks(entry))
            neighbours.append(
                Neighbour(owner, name or get_name(entry), entry["Image"], title, path, networks)
            )
    return neighbours


def _list_multicast_groups(pid: int) -> list[str]:
    with contextlib.suppress(OSError), open(f"/proc/{pid}/net/igmp", encoding="ascii") as file:
        # An interface's line is followed by an indented one for each group, in the processor's byte order.
        numbers = (int(line.split()[0], 16) for line in file if line.startswith("\t"))
        return sorted({socket.inet_ntoa(struct.pack("=I", number)) for number in numbers} - {ALL_HOSTS_GROUP})
    return []


def _find_mounted_ranges(container: Any) -> Iterator[tuple[str, list[str]]]:
    """Yield each file with ranges of addresses that a container mounts by itself. PostgreSQL keeps its own
    among its data."""
    variables = dict(entry.partition("=")[::2] for entry in container["Config"].get("Env") or ())
    paths = [f"{variables['PGDATA']}/pg_hba.conf"] if "PGDATA" in variables else []
    for mount in (m for m in container["Mounts"] or () if not m["Source"].startswith(KERNEL_FOLDERS)):
        with contextlib.suppress(OSError):
            if not os.path.isfile(mount["Source"]):
                paths.append(f"{mount['Destination'].rstrip('/')}/pg_hba.conf")
            elif os.path.getsize(mount["Source"]) <= MAX_SETTINGS_BYTES:
                paths.append(mount["Destination"])
    for path in dict.fromkeys(paths) if container["State"]["Pid"] else ():
        with contextlib.suppress(Unreadable):
            if ranges := find_ranges("\n".join(read_container_files(container, [path]))):
                yield path, ranges
