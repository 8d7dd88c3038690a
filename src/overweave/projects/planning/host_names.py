"""Decides which containers get the host name of their predecessor. Pure.

Docker names a container after its ID, and a program such as RabbitMQ files its data under that name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.inventory.compose.normalize import is_true
from overweave.projects.reading.kept_data import LAYER
from overweave.projects.reading.model import Service
from overweave.projects.reading.updates import START_FIRST, STOP_FIRST
from overweave.projects.survey.facts import find_placement

from .decisions import Decisions

SHORT_ID_LENGTH = 12


def _get_setting(service: Service, key: str) -> object:
    """Return a plain value as the last of a service's files has it."""
    bodies = (definition.body for definition in reversed(service.body["definitions"]))
    return next((body[key] for body in bodies if key in body), None)


class HostNames:
    """``names`` is the new `Placement.host_names`."""

    def __init__(self, decided: Decisions) -> None:
        self._decided = decided
        self._last = last = find_placement(decided.states)
        untouched = last["services"].keys() - {*decided.hosts, *decided.dropped}
        self.names = {name: own for name, own in last["host_names"].items() if name in untouched}
        for name in decided.hosts:
            if self.has_default(name) and not self.find_obstacle(name) and (own := dict(self._assign(name))):
                self.names[name] = own

    def has_default(self, name: str) -> bool:
        """Return whether a service's files leave its host name to Docker."""
        service = self._decided.bundle.services[name]
        if str(service.body.get("network_mode")).partition(":")[0] in ("host", "service", "container"):
            return False
        return not (_get_setting(service, "hostname") or _get_setting(service, "uts"))

    def find_obstacle(self, name: str) -> str:
        """Return why a service's containers can't have a lasting name; "" if they can."""
        bundle, kept = self._decided.bundle, self._decided.kept_data.get(name, ())
        service = bundle.services[name]
        if service.replicas > 1:
            return "its replicas would share it"
        is_shared = any(data.is_shared for data in kept) and service.update.order != STOP_FIRST
        if is_shared or service.update.order == START_FIRST:
            return "the old and the new container may run on the same data at once"
        calls_docker = service.socket_targets or is_true(_get_setting(service, "use_api_socket"))
        if calls_docker or name in (bundle.fleet_socket or ()) or "DOCKER_HOST" in service.environment:
            return "it may ask Docker for its own container by that name"
        return ""

    def has_data(self, name: str, host: str) -> bool:
        """Return whether a service, or one that shares its host name, has written into a mount on a host."""
        state, kept = self._decided.states[host], self._decided.kept_data.get(name, ())
        mounted = (data for data in kept if data.kind != LAYER and data.is_present)
        return any(data.key not in state.data or state.data[data.key].has_data for data in mounted)

    def get_recorded(self, name: str) -> Mapping[str, str]:
        return self._last["host_names"].get(name, {})

    def list_present(self, name: str, host: str) -> list[str]:
        """Return the host names on which a service's data on a host may depend."""
        if recorded := self.get_recorded(name).get(host):
            return [recorded]
        ids = self._list_short_ids(name, host)
        return ids if ids and self.has_data(name, host) else []

    def find_origins(self, name: str) -> dict[str, str]:
        """Return for each host to which a service comes the one whose place it takes."""
        decided = self._decided
        placed = {*decided.hosts[name], *decided.kept.get(name, ())}
        running = (host for host in decided.states if self._list_short_ids(name, host))
        before = dict.fromkeys((*self._last["services"].get(name, ()), *running))
        source, target = decided.data.moving.get(name, ("", ""))
        origins = {target: source} if target in placed and source not in placed else {}
        leaving = (host for host in before if host not in placed and host not in origins.values())
        known = {*origins, *self._last["services"].get(name, before)}
        arriving = (host for host in decided.hosts[name] if host not in known)
        return origins | dict(zip(arriving, leaving, strict=False))

    def _assign(self, name: str) -> Iterator[tuple[str, str]]:
        """Yield each host with a name. Compose recreates a container that gets one, so it waits for a run
        that replaces the container anyway."""
        decided, origins = self._decided, self.find_origins(name)
        for host in sorted({*decided.hosts[name], *decided.kept.get(name, ())}):
            origin = origins.get(host, host)
            if origin != host and not self.list_present(name, origin):
                origin = host
            if len(present := self.list_present(name, origin)) != 1:
                continue
            is_original = self._list_short_ids(name, host) == present
            if not is_original or (host, name) in decided.removed or (name, host) in decided.intent.renewed:
                yield host, present[0]

    def _list_short_ids(self, name: str, host: str) -> list[str]:
        state = self._decided.states.get(host)
        return [container.id[:SHORT_ID_LENGTH] for container in state.list_containers(name)] if state else []
