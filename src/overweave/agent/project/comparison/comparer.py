"""Gathers what `compare_container` needs to know of this host's containers. The monitor uses this, too."""

from __future__ import annotations

import contextlib
import os
import stat
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.linux.mounts import Mount, list_mounts
from overweave.agent.model.addresses import can_pin
from overweave.agent.model.comparison import Difference, compare_container
from overweave.agent.model.compose_insides import find_final_name
from overweave.agent.model.pins import get_asked_address
from overweave.agent.model.shapes import BUILTIN_NETWORKS, RealContainer, Shape, guess_shape, read_container
from overweave.agent.project.base.state import (
    STOPPED,
    get_label,
    get_name,
    is_of_service,
    read_saved_endpoints,
)
from overweave.agent.runtime.engine import EngineClient

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from overweave.agent.model.placement import ProjectRecord

PUBLISHING_DRIVERS = ("bridge", "overlay")
EXIT_SECONDS = 2
"""So long an engine may take to notice the end of a process."""


class Reading(NamedTuple):
    """What a container's inspection shows. ``first_network`` is the one that it was created on."""

    real: RealContainer
    first_network: str
    pid: int


class ContainerComparer:
    """Compares containers with their services' shapes. Without a swarm's leader, an engine takes long to list
    its networks, so only a comparer that ``may_wait`` asks for those that no running container is on."""

    def __init__(self, engine: EngineClient, *, may_wait: bool) -> None:
        self._engine, self._may_wait = engine, may_wait
        self._networks: dict[str, Any] = {}
        self._running: set[tuple[str, str]] = set()
        self._listed: set[tuple[str, str]] | None = None
        self._surplus: set[str] = set()

    def look_around(self, entries: Sequence[Any]) -> None:
        """Take note of the engine's list of all containers, which the next comparisons go by."""
        running = (entry for entry in entries if entry["State"] == "running")
        self._running = {pair for entry in running for pair in _list_network_ids(entry).items()}
        self._networks = {key: self._networks[key] for _, key in self._running if key in self._networks}
        self._listed = None
        self._surplus = {entry["Id"] for entry in list_surplus(entries)}

    def read(self, container: Any) -> Reading:
        """Return what holds for an inspected container until it is stopped, connected or updated."""
        real = read_container(container)
        if real.is_running:
            networks = {
                name: self._inspect_network(key) for name, key in _list_network_ids(container).items()
            }
            real = real._replace(
                unpinned_networks=_list_unpinned(container, networks),
                unpublished_ports=_list_unpublished(container, networks),
            )
        return Reading(real, container["HostConfig"]["NetworkMode"], container["State"]["Pid"])

    def compare(self, entry: Any, reading: Reading, wanted: Shape | None) -> list[Difference]:
        """Return how a listed container differs from a shape, or without one, from what is certain."""
        deleted = _list_deleted_mounts(reading)
        real = reading.real._replace(
            is_surplus=entry["Id"] in self._surplus,
            has_lost_process=self._has_lost_process(entry, reading.pid),
            dead_networks=[*self._iter_dead_networks(entry)] if entry["State"] in STOPPED else [],
            deleted_folders=_list_deleted_folders(reading, deleted),
            dead_sockets=_list_dead_sockets(reading, deleted),
        )
        project = get_label(entry, "project")
        return compare_container(real, wanted or guess_shape(project, real, reading.first_network))

    def inspect_and_compare(self, entry: Any, wanted: Shape | None) -> list[Difference]:
        container = self._engine.get(f"/containers/{entry['Id']}/json")
        return self.compare(entry, self.read(container), wanted) if container else []

    def _has_lost_process(self, entry: Any, pid: int) -> bool:
        """Return whether the engine has missed the end of a container. It does if it kills one while
        containerd is away."""
        if entry["State"] != "running" or not pid or os.path.exists(f"/proc/{pid}"):
            return False
        deadline = time.monotonic() + EXIT_SECONDS
        # An engine that remembers its answers would give the former one.
        while container := EngineClient.get(self._engine, f"/containers/{entry['Id']}/json"):
            if container["State"]["Pid"] != pid:
                break
            if time.monotonic() > deadline:
                return True
            time.sleep(0.1)
        return False

    def _inspect_network(self, network_id: str) -> Any:
        if not self._networks.get(network_id):
            self._networks[network_id] = self._engine.get(f"/networks/{network_id}")
        return self._networks[network_id]

    def _list_networks(self) -> set[tuple[str, str]]:
        """Return the name and the ID of each network that the engine lists. It is asked once."""
        if self._listed is None:
            self._listed = {(network["Name"], network["Id"]) for network in self._engine.get("/networks")}
        return self._listed

    def _iter_dead_networks(self, entry: Any) -> Iterator[str]:
        """Yield the networks that a stopped container will look for in vain: it goes by their IDs."""
        for name, key in _list_network_ids(entry).items():
            if name in BUILTIN_NETWORKS or (name, key) in self._running:
                continue
            known = self._list_networks() if self._may_wait else self._running
            # A worker lists only the overlays that are in use. The project's own are, by their anchors.
            must_be_listed = self._may_wait and name.startswith(f"{get_label(entry, 'project')}_")
            if (name, key) not in known and (must_be_listed or name in dict(known)):
                yield name


def get_recorded_shape(record: ProjectRecord, service: str) -> Shape | None:
    last = record["started"].get(service)
    return last.get("shape") if last else None


def list_surplus(entries: Sequence[Any]) -> list[Any]:
    """Return the stopped containers that have the number of another, because Compose was cut off while it
    replaced one. Its next call would take them for replicas, and might stop the one that serves."""
    twins: dict[tuple[str, ...], list[Any]] = {}
    for entry in filter(is_of_service, entries):
        key = tuple(get_label(entry, label) for label in ("project", "service", "container-number"))
        twins.setdefault(key, []).append(entry)
    surplus: list[Any] = []
    for group in (group for group in twins.values() if any(map(get_final_name, group))):
        group.sort(
            key=lambda entry: (entry["State"] in STOPPED, bool(get_final_name(entry)), entry["Created"])
        )
        surplus += (entry for entry in group[1:] if entry["State"] in STOPPED)
    return surplus


def get_final_name(entry: Any) -> str:
    return find_final_name(get_name(entry), entry["Labels"])


def _list_network_ids(container: Any) -> dict[str, str]:
    """Return the IDs of a container's networks by name. It has none before its first start."""
    endpoints = (container.get("NetworkSettings") or {}).get("Networks") or {}
    return {name: endpoint["NetworkID"] for name, endpoint in endpoints.items() if endpoint.get("NetworkID")}


def _list_unpinned(container: Any, networks: Mapping[str, Any]) -> list[str]:
    names = [name for name, network in networks.items() if network and can_pin(network)]
    endpoints = {
        **container["NetworkSettings"]["Networks"],
        **(read_saved_endpoints(container) if names else {}),
    }
    # One with a MAC address of its own never gets a pin.
    return [
        n for n in names if not (get_asked_address(endpoints[n]) or endpoints[n].get("DesiredMacAddress"))
    ]


def _list_unpublished(container: Any, networks: Mapping[str, Any]) -> list[str]:
    """Return the ports that a running container should publish by its own settings, and does not."""
    if not all(network and network["Driver"] in PUBLISHING_DRIVERS for network in networks.values()):
        return []
    if all(network.get("Internal") for network in networks.values()):
        return []
    published = container["NetworkSettings"].get("Ports") or {}
    wanted = container["HostConfig"].get("PortBindings") or {}
    # The settings have a protocol as it was written, such as TCP.
    bound = {port.lower() for port, bindings in published.items() if bindings}
    return sorted({port.lower() for port, bindings in wanted.items() if bindings} - bound)


def _list_deleted_mounts(reading: Reading) -> list[Mount]:
    """Return a running container's mounts whose source was deleted or replaced."""
    if reading.pid and reading.real.shape["mounts"]:
        with contextlib.suppress(OSError):
            return [mount for mount in list_mounts(reading.pid) if mount.is_deleted]
    return []


def _list_deleted_folders(reading: Reading, deleted: Sequence[Mount]) -> list[str]:
    """Return where a running container sees an empty folder, because the host's was deleted or replaced. The
    writable ones are data, and the examination of the storage has them."""
    mounts = reading.real.shape["mounts"]
    sources = {at: mount["source"] for at, mount in mounts.items() if not mount["is_writable"]}
    root, points = f"/proc/{reading.pid}/root", (mount.point for mount in deleted if mount.point in sources)
    # A deleted file keeps its content.
    return [at for at in points if os.path.isdir(root + at) or os.path.isdir(sources[at])]


def _list_dead_sockets(reading: Reading, deleted: Sequence[Mount]) -> list[str]:
    """Return where a running container has a socket whose server listens at a new one, as Docker does after
    a restart with live-restore. While the host has none, a new container would get a folder in its place."""
    # A link in the image, such as /var/run, gives the kernel another path than Docker has.
    names = {
        os.path.basename(mount.point)
        for mount in deleted
        if _is_socket(f"/proc/{reading.pid}/root{mount.point}")
    }
    mounts = reading.real.shape["mounts"].items()
    return [at for at, mount in mounts if os.path.basename(at) in names and _is_socket(mount["source"])]


def _is_socket(path: str) -> bool:
    with contextlib.suppress(OSError):
        return stat.S_ISSOCK(os.stat(path).st_mode)
    return False
