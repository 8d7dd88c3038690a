"""Follows the containers that run on this host's part of a routed network."""

from __future__ import annotations

import contextlib
import os
import select
from typing import TYPE_CHECKING, Any, NamedTuple

from .engine import Engine, EngineError
from .policy import terms_of
from .records import is_ip
from .routed_names import Container, usable
from .routed_ports import namespace_of, ports

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator

EVENTS = '/events?filters={"event":["start","die","rename","connect","disconnect"]}'
ENGINE_SECONDS = 10
AGAIN_SECONDS, DOWN_SECONDS, IDLE_SECONDS = 0.15, 0.5, 30
"""Until the next listing: after an event, which an engine may send before it lists the change; while the
engine is down; and else."""


class _Running(NamedTuple):
    """``ends`` is readable when the process has ended, up to a second before the engine says so. It is -1
    before Python 3.9 and Linux 5.3."""

    container: Container
    pid: int
    ends: int


class Follower:
    """Containers that outlive their engine, as with live-restore, keep their names."""

    def __init__(self, network: str, tell: Callable[[list[Container]], None]) -> None:
        self._network, self._tell = network, tell
        self._engine = Engine(ENGINE_SECONDS)
        self._known: dict[tuple[str, ...], _Running | None] = {}
        self._told: list[Container] | None = None

    def run(self) -> None:
        events: socket.socket | None = None
        changed = True
        while True:
            try:
                events = events or self._engine.stream(EVENTS.replace('"', "%22"))
                self._list()
            except (EngineError, LookupError, TypeError, AttributeError):
                if events:
                    events.close()
                events = None
            self._announce()
            seconds = DOWN_SECONDS if not events else AGAIN_SECONDS if changed else IDLE_SECONDS
            ready = self._wait(events, seconds)
            changed = bool(ready)
            if events and events.fileno() in ready and not _drained(events):
                events.close()
                events = None
            for key, one in self._known.items():
                if one and (one.ends in ready or not os.path.exists(f"/proc/{one.pid}")):
                    self._forget(key)
            self._announce()

    def _wait(self, events: socket.socket | None, seconds: float) -> set[int]:
        poll = select.poll()
        for descriptor in (
            events.fileno() if events else -1,
            *(one.ends for one in self._known.values() if one),
        ):
            if descriptor >= 0:
                poll.register(descriptor, select.POLLIN)
        return {descriptor for descriptor, _ in poll.poll(1000 * seconds)}

    def _announce(self) -> None:
        if (running := sorted(one.container for one in self._known.values() if one)) != self._told:
            self._told = running
            self._tell(running)

    def _forget(self, key: tuple[str, ...]) -> None:
        """The key stays while the engine still lists it."""
        one, self._known[key] = self._known[key], None
        if one and one.ends >= 0:
            os.close(one.ends)

    def _list(self) -> None:
        keys = set()
        for listed in self._engine.get("/containers/json"):
            endpoint = ((listed.get("NetworkSettings") or {}).get("Networks") or {}).get(self._network)
            if endpoint and endpoint["EndpointID"]:
                keys.add((listed["Id"], endpoint["EndpointID"], *listed["Names"]))
        new = {key: self._engine.get(f"/containers/{key[0]}/json") for key in keys - self._known.keys()}
        of_bridge = {}
        with contextlib.suppress(OSError):
            of_bridge = ports() if new else {}
        for key, raw in new.items():
            self._known[key] = self._running(raw, of_bridge)
        for key in self._known.keys() - keys:
            self._forget(key)
            del self._known[key]

    def _running(self, raw: Any, of_bridge: dict[bytes, str]) -> _Running | None:
        endpoint = raw and raw["NetworkSettings"]["Networks"].get(self._network)
        if not (endpoint and endpoint["IPAddress"] and (pid := raw["State"]["Pid"])):
            return None
        addresses = tuple(filter(None, (endpoint["IPAddress"], endpoint.get("GlobalIPv6Address"))))
        others = (*(endpoint.get("Aliases") or ()), *(endpoint.get("DNSNames") or ()), raw["Id"][:12])
        name, ends, port = raw["Name"].lstrip("/"), -1, ""
        terms = tuple(sorted(terms_of(name, raw["Config"]["Labels"] or {})))
        with contextlib.suppress(OSError):
            port = of_bridge.get(namespace_of(pid), "")
        with contextlib.suppress(OSError, AttributeError):
            ends = os.pidfd_open(pid)
        published = tuple(_published(raw["NetworkSettings"]["Ports"] or {}))
        return _Running(Container(addresses, usable((name, *others)), terms, port, published), pid, ends)


def _published(ports_inside: dict[str, Any]) -> Iterator[tuple[str, str, int, int]]:
    for key, bindings in ports_inside.items():
        inner, _, protocol = key.partition("/")
        for binding in bindings or ():
            if protocol in ("tcp", "udp", "sctp") and binding["HostPort"].isdigit():
                address = (
                    binding["HostIp"] if is_ip(binding["HostIp"]) and binding["HostIp"].strip("0.:") else ""
                )
                yield protocol, address, int(binding["HostPort"]), int(inner)


def _drained(events: socket.socket) -> bool:
    """Whether the stream goes on. Any event is a reason to list, so none is read."""
    try:
        return bool(events.recv(1 << 20))
    except OSError:
        return False
