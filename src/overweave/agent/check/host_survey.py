"""Finds what a host's running containers don't show: the routing mesh, containers that failed to start, and
how full the address pools and the conntrack table are."""

from __future__ import annotations

import contextlib
import os
import re
import time
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.linux.listeners import list_tcp_listeners
from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.docker_insides import INGRESS_NAMESPACE
from overweave.agent.model.labels import PROBE_LABEL, SWARM_TASK_LABEL
from overweave.agent.model.record_json import is_ip
from overweave.agent.model.records import RESERVED_ADDRESSES
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.start_errors import describe_start_error

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

STOPPED_CONTAINERS_PATH = '/containers/json?filters={"status":["created","exited"]}'.replace('"', "%22")
NETWORK_ERROR = re.compile(r"network|endpoint|IPv[46] address|address already in use", re.IGNORECASE)
SWARM_ERROR = re.compile(r"attach(ing)? to network", re.IGNORECASE)
CACHE_SECONDS = 30
MAX_COUNTED_POOL = 1024
"""The largest pool whose used addresses are counted. Listing the users of a larger pool is expensive."""


class MeshPort(NamedTuple):
    """A TCP port that a swarm service publishes in the routing mesh.

    - ``number``: the published port number.
    - ``tasks``: the addresses of the service's tasks on the ingress network.
    - ``is_held``: whether the host listens at this port.
    """

    service: str
    number: int
    tasks: tuple[str, ...]
    is_held: bool


class PoolUse(NamedTuple):
    """How many addresses of a network's IPv4 pool are in use."""

    network: str
    used: int
    size: int


class HostSurvey(NamedTuple):
    """What `fab check` needs to know about a host, besides its running containers.

    - ``mesh``: the ports that services publish in the swarm's routing mesh.
    - ``unstarted``: the containers that a network error kept from starting, each with the engine's error.
    - ``pools``: how much of each address pool is in use.
    - ``skipped``: the parts of the survey for which the engine gave no answer, each with the reason.
    - ``connections``: the entries of the conntrack table, and their limit; 0 for none.
    """

    mesh: tuple[MeshPort, ...] = ()
    unstarted: tuple[tuple[str, str], ...] = ()
    pools: tuple[PoolUse, ...] = ()
    skipped: tuple[tuple[str, str], ...] = ()
    connections: tuple[int, int] = (0, 0)


class HostSurveyor:
    """Gathers a host's mesh ports, failed container starts and pool usage from the engine.

    A healthy engine may not answer these requests: some wait for the swarm's leader, and some for a container
    that is starting. So they use a separate connection, and their errors do not abort the survey.
    """

    def __init__(self, seconds: float) -> None:
        self._engine, self._ingress = EngineClient(seconds), ""
        self._cache: dict[str, tuple[float, Any]] = {}

    def survey(self, networks: Mapping[str, Any], running: Collection[str]) -> HostSurvey:
        """Ask Docker for the host's routing mesh ports, failed container starts and address pool usage.

        ``networks`` has Docker's inspect data of the multi-host networks, by id. ``running`` has the ids
        and names of the containers that run on these networks.
        """
        now, skipped = time.monotonic(), []
        self._cache = {path: entry for path, entry in self._cache.items() if entry[0] > now}

        def collect_or_skip(part: str, found: Iterator[Any]) -> tuple[Any, ...]:
            """Return the items of ``found``. On a Docker API error, note the ``part`` as skipped and return
            none."""
            try:
                return tuple(found)
            except EngineError as e:
                skipped.append((part, str(e)))
                return ()

        names = {network["Name"] for network in networks.values()}
        return HostSurvey(
            collect_or_skip("the routing mesh", self._list_mesh_ports()),
            collect_or_skip("a stopped container", self._list_failed_starts(names, running)),
            collect_or_skip("an address pool", self._count_pool_usage(networks)),
            tuple(skipped),
            (_read_conntrack_number("count"), _read_conntrack_number("max")),
        )

    def _get_cached(self, path: str, reduce: Callable[[Any], Any]) -> Any:
        """GET a Docker API path, and return what ``reduce`` extracts from the answer, cached for a while."""
        if path not in self._cache:
            self._cache[path] = time.monotonic() + CACHE_SECONDS, reduce(self._engine.get(path) or {})
        return self._cache[path][1]

    def _list_mesh_ports(self) -> Iterator[MeshPort]:
        """Yield each port that a Swarm service with tasks publishes in the routing mesh."""
        if not os.path.exists(INGRESS_NAMESPACE):
            return
        self._ingress = self._ingress or self._get_cached("/networks", _find_ingress_network_id)
        ingress = self._ingress and self._engine.get(f"/networks/{self._ingress}?verbose=true")
        if not ingress:
            self._ingress = ""
            return
        held: set[int] = set()
        with contextlib.suppress(OSError):
            held = {port for _, port in list_tcp_listeners()}
        for name, service in sorted((ingress.get("Services") or {}).items()):
            tasks = tuple(sorted(filter(is_ip, (task["EndpointIP"] for task in service["Tasks"] or ()))))
            published = map(int, re.findall(r"Publish: (\d+)", " ".join(service["Ports"] or ())))
            yield from (MeshPort(name, port, tasks, port in held) for port in sorted(set(published)) if tasks)

    def _list_failed_starts(self, networks: set[str], running: Collection[str]) -> Iterator[tuple[str, str]]:
        """Yield the name and error of each container that a network error kept from starting."""
        for entry in self._engine.get(STOPPED_CONTAINERS_PATH) or ():
            if not {PROBE_LABEL, HOLD_LABEL, SWARM_TASK_LABEL}.isdisjoint(entry.get("Labels") or ()):
                continue
            # A failed start leaves an exit code other than 0, so finished jobs need no inspection.
            if entry["Status"].startswith("Exited (0)"):
                continue
            error = self._get_cached(f"/containers/{entry['Id']}/json", _find_start_error)
            mode = entry["HostConfig"].get("NetworkMode", "")
            attached = (entry.get("NetworkSettings") or {}).get("Networks") or ()
            is_ours = networks.intersection((mode, *attached)) or mode.partition("container:")[2] in running
            if SWARM_ERROR.search(error) or (is_ours and NETWORK_ERROR.search(error)):
                yield (
                    min(entry["Names"], key=lambda name: name.count("/")).lstrip("/"),
                    error,
                )

    def _count_pool_usage(self, networks: Mapping[str, Any]) -> Iterator[PoolUse]:
        """Yield the used and total IPv4 addresses of each network that is small enough to count."""
        for network_id, network in networks.items():
            pools = (network.get("IPAM") or {}).get("Config") or ()
            subnets = (pool.get("IPRange") or pool.get("Subnet", ":") for pool in pools)
            ranges = [ip_network(subnet, False) for subnet in subnets if ":" not in subnet]
            size = sum(part.num_addresses - RESERVED_ADDRESSES for part in ranges)
            if 0 < size <= MAX_COUNTED_POOL:
                addresses = self._get_cached(f"/networks/{network_id}?verbose=true", list_used_addresses)
                # A fixed address outside the range takes nothing from it.
                used = sum(ip_address(address) in part for address in addresses for part in ranges)
                yield PoolUse(network["Name"], used, size)


def _read_conntrack_number(name: str) -> int:
    with contextlib.suppress(OSError), open(f"/proc/sys/net/netfilter/nf_conntrack_{name}", "rb") as file:
        return int(file.read())
    return 0


def _find_ingress_network_id(networks: Any) -> str:
    return next((network["Id"] for network in networks if network.get("Ingress")), "")


def _find_start_error(container: Any) -> str:
    """Return why a container that its restart policy wants running did not start; "" for any other."""
    restarts = container and container["HostConfig"]["RestartPolicy"]["Name"] not in ("", "no")
    return describe_start_error(container) if restarts else ""


def list_used_addresses(network: Any) -> list[str]:
    """List the distinct addresses of containers, Swarm tasks and services in a network's inspect data."""
    services = (network.get("Services") or {}).values()
    addresses = {
        container["IPv4Address"].partition("/")[0] for container in (network.get("Containers") or {}).values()
    }
    addresses.update(task["EndpointIP"] for service in services for task in service["Tasks"] or ())
    addresses.update(service["VIP"] for service in services)
    return list(filter(is_ip, addresses))
