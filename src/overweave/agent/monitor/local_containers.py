"""Follows this host's running containers, as replicas and as clients."""

from __future__ import annotations

import contextlib
import json
import os
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.addresses import HOLD_LABEL, OWN_NETWORK_STACKS
from overweave.agent.model.host_health import name_service
from overweave.agent.model.labels import ANCHOR_PREFIX, PROBE_LABEL
from overweave.agent.project.base.state import get_label, get_name, is_of_service
from overweave.agent.runtime.detour_clients import Tenant, describe_tenant, group_by_namespace
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.serving import Withdrawals

from .detours import CHANGING, SERVING, SICK, name_replica

if TYPE_CHECKING:
    import socket

EVENTS = ("start", "die", "health_status", "pause", "unpause", "connect", "disconnect")
EVENTS_PATH = "/events?filters=" + json.dumps({"event": EVENTS}, separators=(",", ":")).replace('"', "%22")
ENGINE_SECONDS, RETRY_SECONDS = 2, 5
"""An engine that hangs is asked only now and then, since the answers to other monitors wait meanwhile."""
SETTLE_SECONDS, REFRESH_SECONDS = 5, 60
"""The engine's list may lag behind an event, so it is read for a while after one, and now and then anyway."""


class LocalContainer(NamedTuple):
    """A running container. ``service`` is as by `name_service`, or "". ``addresses`` are by network. The
    ``tenants`` of its namespace include itself."""

    id: str
    name: str
    service: str
    addresses: dict[str, str]
    is_ready: bool
    is_starting: bool
    pid: int
    namespace: str
    tenants: tuple[Tenant, ...]

    @property
    def is_anchor(self) -> bool:
        return self.name.startswith(ANCHOR_PREFIX)


class LocalContainers:
    """Asks the engine only after an event. ``latest`` has the containers, the oldest first, and stays while
    the engine is silent: they may outlive it. Any thread may use this."""

    def __init__(self) -> None:
        self.latest: list[LocalContainer] = []
        self._engine, self._withdrawals = EngineClient(ENGINE_SECONDS), Withdrawals()
        self._lock = threading.Lock()
        self._events: socket.socket | None = None
        self._listed = self._last_event = self._failed = float("-inf")
        self._processes: dict[tuple[str, ...], tuple[int, str]] = {}

    def report(self) -> dict[str, str] | None:
        """Return the condition of each container of a service, by `name_replica`; None if the engine does not
        tell."""
        with self._lock:
            if time.monotonic() < self._failed + RETRY_SECONDS:
                return None
            try:
                self._refresh()
            except (EngineError, LookupError, TypeError):
                self._failed = time.monotonic()
                return None
            return {
                name_replica(container.service, network, address): self._judge_container(container)
                for container in self.latest
                for network, address in container.addresses.items()
                if container.service
            }

    def _judge_container(self, container: LocalContainer) -> str:
        if self._withdrawals.includes(container.id, container.pid):
            return CHANGING
        has_passed = container.is_starting and self._withdrawals.has_passed(container.id, container.pid)
        return SERVING if container.is_ready or has_passed else SICK

    def _refresh(self) -> None:
        now = time.monotonic()
        if self._has_news():
            self._last_event = now
        if self._listed < self._last_event + SETTLE_SECONDS or now > self._listed + REFRESH_SECONDS:
            entries = self._engine.get("/containers/json")
            keys = {*map(_identify_run, entries)}
            # A container in another's namespace has no endpoint by which its restart would show.
            self._processes = {
                key: found
                for key, found in self._processes.items()
                if key in keys and os.path.exists(f"/proc/{found[0]}")
            }
            groups = group_by_namespace(entries)
            self.latest = [
                self._describe(entry, groups.get(entry["Id"], []))
                for entry in reversed(entries)
                if _is_lasting(entry)
            ]
            self._listed = now
        self._withdrawals.refresh()

    def _has_news(self) -> bool:
        """Return whether anything may have happened since the last call. Raises `EngineError`."""
        if not self._events:
            self._events = self._engine.stream(EVENTS_PATH)
            self._events.setblocking(False)
            return True
        has_news = False
        with contextlib.suppress(ConnectionError):
            try:
                while self._events.recv(1 << 16):
                    has_news = True
            except BlockingIOError:
                return has_news
        self._events.close()
        self._events = None
        return True

    def _describe(self, entry: Any, tenants: list[Any]) -> LocalContainer:
        status = entry["Status"]
        service = name_service(get_label(entry, "project"), get_label(entry, "service"))
        endpoints = entry["NetworkSettings"]["Networks"] or {}
        return LocalContainer(
            entry["Id"],
            get_name(entry),
            service if is_of_service(entry) else "",
            {name: endpoint["IPAddress"] for name, endpoint in endpoints.items() if endpoint["IPAddress"]},
            status.startswith("Up") and not status.endswith(("(unhealthy)", "starting)", "(Paused)")),
            status.endswith("starting)"),
            *self._recall_process(entry),
            tuple(describe_tenant(tenant, self._recall_process(tenant)[0]) for tenant in tenants),
        )

    def _recall_process(self, entry: Any) -> tuple[int, str]:
        if (key := _identify_run(entry)) not in self._processes:
            self._processes[key] = self._find_process(entry["Id"])
        return self._processes[key]

    def _find_process(self, container_id: str) -> tuple[int, str]:
        """Return a container's process, and the namespace whose rules its packets pass; "" if none."""
        details = self._engine.get(f"/containers/{container_id}/json")
        if not details:
            return 0, ""
        has_own_stack = any(
            word in (details["HostConfig"].get("Runtime") or "") for word in OWN_NETWORK_STACKS
        )
        return details["State"]["Pid"], "" if has_own_stack else details["NetworkSettings"]["SandboxKey"]


def _is_lasting(entry: Any) -> bool:
    """Return whether a container is neither a holder nor one of a proof."""
    return {HOLD_LABEL, PROBE_LABEL}.isdisjoint(entry.get("Labels") or ())


def _identify_run(entry: Any) -> tuple[str, ...]:
    """Return what changes when a container restarts."""
    endpoints = entry["NetworkSettings"]["Networks"] or {}
    return (entry["Id"], *sorted(endpoint["EndpointID"] for endpoint in endpoints.values()))
