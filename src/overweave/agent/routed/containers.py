"""Follows the containers that run on this host's part of a routed network."""

from __future__ import annotations

import contextlib
import os
import select
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.policy import build_container_terms
from overweave.agent.model.record_json import is_ip, load_json_text
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.serving import Withdrawals, parse_signal

from .bridge_ports import find_namespace_id, list_bridge_ports
from .dns_server import encode_name
from .loose_ports import PortKeeper
from .names import RoutedContainer, select_valid_names

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator

    from overweave.agent.model.routed_config import RoutedConfig

WATCHED_EVENTS = (
    "start",
    "kill",
    "die",
    "rename",
    "connect",
    "disconnect",
    "health_status",
    "pause",
    "unpause",
)
EVENTS_PATH = (
    "/events?filters={%22event%22:[" + ",".join(f"%22{action}%22" for action in WATCHED_EVENTS) + "]}"
)
ENGINE_SECONDS = 10
RELIST_SECONDS, DOWN_SECONDS, IDLE_SECONDS = 0.15, 0.5, 30
"""Until the next listing: after an event, which an engine may send before it lists the change; while the
engine is down; and else."""
STOP_SECONDS = 60
"""A container that outlives its stop signal by this and its own timeout is not stopping after all."""


class LocalState(NamedTuple):
    """This host's containers on the routed network, and the DNS names on each other Docker network that they
    have joined."""

    containers: list[RoutedContainer]
    other_names: dict[str, frozenset[bytes]]


class _RunningContainer(NamedTuple):
    """A running container that the host's routing agent watches.

    - ``joined``: its details on each of the fleet's networks; empty if it only shares a local network with a
      container that is on one of these.
    - ``other_names``: its encoded DNS names on other networks, by network.
    - ``ends``: a pidfd that becomes readable when the process has ended, up to a second before the engine
      says so; -1 before Python 3.9 and Linux 5.3.
    - ``stop_seconds``: for how long it counts as stopping after it gets its stop signal.
    """

    joined: list[RoutedContainer]
    other_names: dict[str, frozenset[bytes]]
    pid: int
    ends: int
    has_health_check: bool
    stop_signal: int
    stop_seconds: int


class ContainerWatcher:
    """Watches Docker, and reports each change of this host's containers to the callback ``tell``.

    Containers that keep running while Docker is down, as with live-restore, stay listed, so their DNS
    names still resolve.
    """

    def __init__(self, config: RoutedConfig, tell: Callable[[LocalState], None]) -> None:
        self._segments, self._tell = {name: number for number, name in config.networks.items()}, tell
        self._engine, self._ports = EngineClient(ENGINE_SECONDS), PortKeeper(config)
        # A key has the container's id, and all else that needs a new inspection when it changes.
        self._known: dict[tuple[str, ...], _RunningContainer | None] = {}
        self._healthy: set[str] = set()
        self._starting: set[str] = set()
        self._withdrawals = Withdrawals()
        self._networks: dict[str, Any] = {}
        self._unread = b""
        self._told: LocalState | None = None

    def run(self) -> None:
        """Follow Docker's events and containers' exits forever, and pass each change to the callback."""
        events: socket.socket | None = None
        changed = True
        while True:
            try:
                events = events or self._engine.stream(EVENTS_PATH)
                self._refresh_containers()
            except (EngineError, OSError, LookupError, TypeError, AttributeError):
                if events:
                    events.close()
                events = None
            self._report_state_if_changed()
            seconds = DOWN_SECONDS if not events else RELIST_SECONDS if changed else IDLE_SECONDS
            ready = self._wait_for_event_or_exit(events, seconds)
            changed = bool(ready)
            if events and events.fileno() in ready and not self._read_events(events):
                events.close()
                events = None
            for key, running in self._known.items():
                if running and (running.ends in ready or not os.path.exists(f"/proc/{running.pid}")):
                    self._mark_container_ended(key)
            self._report_state_if_changed()

    def _wait_for_event_or_exit(self, events: socket.socket | None, seconds: float) -> set[int]:
        """Wait for an engine event, a container's exit or a loose port. Return the readable descriptors."""
        poll, links, deadline = select.poll(), self._ports.events.fileno(), time.monotonic() + seconds
        for descriptor in (
            links,
            events.fileno() if events else -1,
            *(running.ends for running in self._known.values() if running),
        ):
            if descriptor >= 0:
                poll.register(descriptor, select.POLLIN)
        while True:
            left = min(max(deadline - time.monotonic(), 0), self._withdrawals.poll_seconds)
            ready = {descriptor for descriptor, _ in poll.poll(1000 * left)}
            if self._withdrawals.refresh():
                self._report_state_if_changed()
            if not ready and time.monotonic() < deadline:
                continue
            if self._ports.read_events() or ready != {links}:
                return ready

    def _read_events(self, events: socket.socket) -> bool:
        """Record the containers that were told to stop, and return whether the event stream is still open.
        The next listing shows all other changes."""
        try:
            chunk = events.recv(1 << 20)
        except OSError:
            chunk = b""
        *lines, self._unread = (self._unread + chunk).split(b"\n")
        for line in (line for line in lines if b'"kill"' in line):
            with contextlib.suppress(ValueError, LookupError, TypeError):
                actor = load_json_text(line)["Actor"]
                self._record_stop_signal(actor["ID"], int(actor["Attributes"]["signal"]))
        return bool(chunk)

    def _record_stop_signal(self, container_id: str, number: int) -> None:
        """Withdraw a container if the signal ``number`` stops it."""
        for key, running in self._known.items():
            if running and key[0] == container_id:
                self._withdrawals.note_signal(
                    container_id, running.pid, number, running.stop_signal, running.stop_seconds
                )

    def _report_state_if_changed(self) -> None:
        """Pass the running containers, their readiness and their DNS names to the callback, if any
        changed."""
        containers: list[RoutedContainer] = []
        other_names: dict[str, frozenset[bytes]] = {}
        self._withdrawals.refresh()
        for key, running in self._known.items():
            if running:
                has_passed = key[0] in self._starting and self._withdrawals.has_passed(key[0], running.pid)
                is_healthy = key[0] in self._healthy or has_passed or not running.has_health_check
                is_ready = is_healthy and not self._withdrawals.includes(key[0], running.pid)
                containers += (container._replace(is_ready=is_ready) for container in running.joined)
            for network, names in running.other_names.items() if running else ():
                other_names[network] = other_names.get(network, frozenset()) | names
        if (state := LocalState(sorted(containers), other_names)) != self._told:
            self._told = state
            self._tell(state)

    def _mark_container_ended(self, key: tuple[str, ...]) -> None:
        """Drop a container's data and close its pidfd. Its key stays while the engine still lists it."""
        running, self._known[key] = self._known[key], None
        if running and running.ends >= 0:
            os.close(running.ends)

    def _refresh_containers(self) -> None:
        """List Docker's containers, inspect the relevant new or changed ones, and forget those that are
        gone."""
        # A container that was inspected while its port was loose is known without that network.
        known = set() if self._ports.restore(self._engine) else set(self._known)
        listed = [(entry, _find_endpoints(entry)) for entry in self._engine.get("/containers/json")]
        self._healthy = {entry["Id"] for entry, _ in listed if "(healthy)" in entry["Status"]}
        self._starting = {entry["Id"] for entry, _ in listed if "starting)" in entry["Status"]}
        on_fleet = (endpoints for _, endpoints in listed if not self._segments.keys().isdisjoint(endpoints))
        shared = {network for endpoints in on_fleet for network in endpoints}
        keys = {
            (entry["Id"], *sorted(endpoint["EndpointID"] for endpoint in endpoints.values()), *entry["Names"])
            for entry, endpoints in listed
            if not shared.isdisjoint(endpoints)
        }
        new = {key: self._engine.get(f"/containers/{key[0]}/json") for key in keys - known}
        port_names = {}
        with contextlib.suppress(OSError):
            port_names = list_bridge_ports() if new else {}
        for key, inspected in new.items():
            if key in self._known:
                self._mark_container_ended(key)
            self._known[key] = (
                self._parse_inspected_container(inspected, port_names)
                if inspected and inspected["State"]["Pid"]
                else None
            )
        for key in self._known.keys() - keys:
            self._mark_container_ended(key)
            del self._known[key]
        if len(self._networks) > 2 * len(shared) + 100:
            self._networks.clear()

    def _parse_inspected_container(
        self, inspected: Any, port_names: dict[bytes, dict[int, str]]
    ) -> _RunningContainer:
        """Convert `docker inspect` data to a watched container. ``port_names`` maps namespace ids to veths on
        our bridges."""
        pid, config, endpoints = inspected["State"]["Pid"], inspected["Config"], _find_endpoints(inspected)
        ports: dict[int, str] = {}
        with contextlib.suppress(OSError):
            ports = port_names.get(find_namespace_id(pid=pid), {})
        # A local bridge may have taken the name of a segment. Its containers have no port on ours.
        endpoints = {name: e for name, e in endpoints.items() if self._segments.get(name, 0) in (0, *ports)}
        networks, pidfd = self._sort_networks(endpoints), -1
        joined = [
            RoutedContainer(
                tuple(filter(None, (endpoint["IPAddress"], endpoint.get("GlobalIPv6Address")))),
                _list_dns_names(inspected, endpoint),
                tuple(sorted(build_container_terms(inspected["Name"].lstrip("/"), config["Labels"] or {}))),
                ports.get(self._segments[network], ""),
                tuple(_parse_published_ports(inspected["NetworkSettings"]["Ports"] or {})),
                networks=networks,
                links=tuple(link for name in networks for link in _parse_links(name, endpoints[name])),
                segment=self._segments[network],
            )
            for network, endpoint in endpoints.items()
            if network in self._segments and endpoint["IPAddress"]
        ]
        other_names = {
            network: frozenset(map(encode_name, _list_dns_names(inspected, endpoint)))
            for network, endpoint in endpoints.items()
            if network not in self._segments
        }
        with contextlib.suppress(OSError, AttributeError):
            pidfd = os.pidfd_open(pid)
        stop_signal = parse_signal(config.get("StopSignal") or "TERM")
        stop_seconds = STOP_SECONDS + (config.get("StopTimeout") or 0)
        has_check = bool(inspected["State"].get("Health"))
        return _RunningContainer(joined, other_names, pid, pidfd, has_check, stop_signal, stop_seconds)

    def _sort_networks(self, endpoints: dict[str, Any]) -> tuple[str, ...]:
        """Sort a container's networks in the order in which Docker's DNS searches them: Swarm scope first,
        then by gateway priority, non-internal first, dual-stack first, and by name."""

        def rank_network(name: str) -> tuple[bool, int, bool, bool, str]:
            """Return a network's sort key in Docker's DNS search order."""
            endpoint = endpoints[name]
            if (key := endpoint["NetworkID"]) not in self._networks:
                raw = self._engine.get(f"/networks/{key}") or {}
                self._networks[key] = raw.get("Scope") == "swarm", bool(raw.get("Internal"))
            is_swarms, is_internal = self._networks[key]
            is_dual = bool(endpoint.get("Gateway") and endpoint.get("IPv6Gateway"))
            return not is_swarms, -(endpoint.get("GwPriority") or 0), is_internal, not is_dual, name

        return tuple(sorted(endpoints, key=rank_network) if len(endpoints) > 1 else endpoints)


def _find_endpoints(container: Any) -> dict[str, Any]:
    """Return a container's endpoints by network name. Docker's default bridge is left out, because it has
    no DNS names."""
    networks = (container.get("NetworkSettings") or {}).get("Networks") or {}
    return {
        name: endpoint for name, endpoint in networks.items() if endpoint["EndpointID"] and name != "bridge"
    }


def _list_dns_names(container: Any, endpoint: Any) -> tuple[str, ...]:
    aliases = (*(endpoint.get("Aliases") or ()), *(endpoint.get("DNSNames") or ()))
    return select_valid_names((container["Name"].lstrip("/"), *aliases, container["Id"][:12]))


def _parse_links(network: str, endpoint: Any) -> Iterator[tuple[str, str, str]]:
    """Yield (alias, network, target container) for each ``--link`` of an endpoint. Docker lists a link as
    TARGET:ALIAS or /TARGET:/CONTAINER/ALIAS."""
    for link in endpoint.get("Links") or ():
        names = select_valid_names(part.rpartition("/")[2] for part in link.split(":"))
        if len(names) == 2:
            yield names[1], network, names[0]


def _parse_published_ports(port_bindings: dict[str, Any]) -> Iterator[tuple[str, str, int, int]]:
    """Yield the protocol, host address ("" for any), host port and container port of each binding."""
    for key, bindings in port_bindings.items():
        container_port, _, protocol = key.partition("/")
        for binding in bindings or ():
            if protocol in ("tcp", "udp", "sctp") and binding["HostPort"].isdigit():
                address = (
                    binding["HostIp"] if is_ip(binding["HostIp"]) and binding["HostIp"].strip("0.:") else ""
                )
                yield protocol, address, int(binding["HostPort"]), int(container_port)
