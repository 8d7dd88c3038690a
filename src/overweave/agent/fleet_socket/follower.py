"""Keeps a description of the engine's running containers up to date, by its events."""

from __future__ import annotations

import json
import os
import select
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.labels import ANCHOR_PREFIX, PROBE_LABEL
from overweave.agent.model.shared_containers import (
    API_SOCKET,
    ENDPOINT_FIELDS,
    NETWORK_FIELDS,
    SharedContainer,
    identify_network,
)
from overweave.agent.runtime.engine import NOT_RUNNING, EngineClient, EngineError
from overweave.agent.runtime.serving import Withdrawals, parse_signal

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

EVENTS = ("start", "die", "kill", "health_status", "pause", "unpause", "rename", "connect", "disconnect")
EVENT_FILTER = json.dumps({"event": EVENTS}, separators=(",", ":")).replace('"', "%22")
ENGINE_SECONDS = 20


def find_socket_mount(raw: Any) -> str:
    """Return where a container has the fleet socket, or ""."""
    folder, name = os.path.split(API_SOCKET)
    mounts = {
        os.path.normpath(m["Source"]).replace("/var/run/", "/run/"): m["Destination"]
        for m in raw["Mounts"] or ()
    }
    return str(mounts.get(API_SOCKET) or (f"{mounts[folder]}/{name}" if folder in mounts else ""))


class ContainerReader:
    """Copies the allowed fields out of the engine's answers. The methods raise `EngineError`."""

    def __init__(self) -> None:
        self.engine = EngineClient(ENGINE_SECONDS)
        self._networks: dict[str, Any] = {}

    def list_ids(self) -> list[str]:
        """Return the running containers, the oldest first."""
        return [entry["Id"] for entry in reversed(self.engine.get("/containers/json"))]

    def read_container(self, container_id: str) -> tuple[SharedContainer, Any] | None:
        """Return a user's running container together with the engine's answer, and None for any other."""
        raw = self.engine.get(f"/containers/{container_id}/json")
        if not raw or raw["State"]["Status"] not in ("running", "paused"):
            return None
        labels, mode = raw["Config"]["Labels"] or {}, raw["HostConfig"]["NetworkMode"]
        if PROBE_LABEL in labels or HOLD_LABEL in labels or raw["Name"].startswith(f"/{ANCHOR_PREFIX}"):
            return None
        owner = self.engine.get(f"/containers/{mode[10:]}/json") if mode.startswith("container:") else None
        endpoints, networks = {}, {}
        for endpoint in ((owner or raw)["NetworkSettings"]["Networks"] or {}).values():
            network = endpoint["EndpointID"] and self._read_network(endpoint["NetworkID"])
            if network and not network["Ingress"] and network["Driver"] != "null":
                key = identify_network(network)
                endpoints[key], networks[key] = {name: endpoint[name] for name in ENDPOINT_FIELDS}, network
        health = (raw["State"].get("Health") or {}).get("Status", "")
        shared = SharedContainer(
            raw["Id"],
            raw["Name"],
            raw["Config"]["Image"],
            labels,
            raw["State"]["Status"],
            health,
            mode,
            raw["NetworkSettings"]["Ports"] or {},
            endpoints,
            networks if find_socket_mount(raw) else None,
        )
        return shared, raw

    def _read_network(self, network_id: str) -> Any:
        if network_id not in self._networks and (raw := self.engine.get(f"/networks/{network_id}")):
            if len(self._networks) > 2000:
                self._networks.clear()
            self._networks[network_id] = {name: raw.get(name) for name in NETWORK_FIELDS}
        return self._networks.get(network_id)


class EngineFollower:
    """Runs in a thread of its own, and calls ``publish`` with all containers by ID after each change."""

    def __init__(self, publish: Callable[[dict[str, SharedContainer]], None]) -> None:
        self._publish, self._reader = publish, ContainerReader()
        self._containers: dict[str, SharedContainer] = {}
        self._details: dict[str, tuple[int, int, float]] = {}
        """Each container's process, its stop signal, and the seconds until Docker kills it."""
        self._withdrawals = Withdrawals()
        self._is_complete = False

    def run(self) -> None:
        while True:
            try:
                self._follow_events()
            except (EngineError, OSError, ValueError) as e:
                self._is_complete |= str(e) == NOT_RUNNING
            # With live-restore, containers outlive their engine.
            for container_id, (pid, _, _) in list(self._details.items()):
                if not os.path.exists(f"/proc/{pid}"):
                    self._forget(container_id)
            self._publish_all()
            time.sleep(1)

    def _follow_events(self) -> None:
        with self._reader.engine.stream(f"/events?since={time.time():.9f}&filters={EVENT_FILTER}") as stream:
            for container_id in {*self._reader.list_ids(), *self._containers}:
                self._refresh(container_id)
            self._is_complete, rest = True, b""
            while True:
                self._publish_all()
                if self._wait_for_event(stream):
                    if not (chunk := stream.recv(1 << 16)):
                        return
                    *lines, rest = (rest + chunk).split(b"\n")
                    for line in (line for line in lines if line.startswith(b"{")):
                        self._apply_event(json.loads(line))

    def _wait_for_event(self, stream: socket.socket) -> bool:
        """Return True when there is an event, and False when the marks of an update have changed."""
        while not select.select([stream], [], [], self._withdrawals.poll_seconds)[0]:
            if self._withdrawals.refresh():
                return False
        return True

    def _apply_event(self, event: Any) -> None:
        actor, action = event.get("Actor") or {}, event.get("Action")
        attributes = actor.get("Attributes") or {}
        container_id = (
            attributes.get("container", "") if event.get("Type") == "network" else actor.get("ID", "")
        )
        if action == "die":
            self._forget(container_id)
        elif action == "kill" and container_id in self._details:
            pid, stop_signal, seconds = self._details[container_id]
            number = parse_signal(attributes.get("signal", ""))
            self._withdrawals.note_signal(container_id, pid, number, stop_signal, seconds)
        elif action == "start" or container_id in self._containers:
            sidecars = [c.id for c in self._containers.values() if c.mode == f"container:{container_id}"]
            for changed in (container_id, *sidecars):
                self._refresh(changed)

    def _refresh(self, container_id: str) -> None:
        found = self._reader.read_container(container_id)
        if not found or found[0].is_oversized:
            self._forget(container_id)
            return
        self._containers[container_id], raw = found
        self._details[container_id] = (
            raw["State"]["Pid"],
            parse_signal(raw["Config"].get("StopSignal") or "TERM"),
            max(raw["Config"].get("StopTimeout") or 0, 10) + 1,
        )

    def _forget(self, container_id: str) -> None:
        for known in (self._containers, self._details):
            known.pop(container_id, None)

    def _publish_all(self) -> None:
        self._withdrawals.refresh()
        if self._is_complete:
            self._publish({key: self._apply_marks(found) for key, found in self._containers.items()})

    def _apply_marks(self, container: SharedContainer) -> SharedContainer:
        pid = self._details[container.id][0]
        if container.health == "starting" and self._withdrawals.has_passed(container.id, pid):
            container = container._replace(health="healthy")
        if self._withdrawals.includes(container.id, pid):
            container = container._replace(is_stopping=True)
        return container
