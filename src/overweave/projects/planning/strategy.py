"""Decides whether a service's new containers start before its old ones stop."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from overweave.agent.model.data_keys import ANONYMOUS, parse_key
from overweave.core.grouping import group_by_key
from overweave.projects.reading.kept_data import LAYER, KeptByService, KeptData, list_own
from overweave.projects.reading.model import JOB_CONDITION, Bundle, Obstacle, Service
from overweave.projects.reading.mounts import is_data_folder
from overweave.projects.reading.updates import START_FIRST, STOP_FIRST
from overweave.projects.survey.facts import States

ORDER_LINE = f"`deploy: {{update_config: {{order: {START_FIRST}}}}}`"
SAYS_SO = Obstacle("says so", subject="its `update_config`")
HAS_NO_PORT = Obstacle("listens on no port", condition="it may run twice for a moment")
HAS_NO_CHECK = Obstacle("has no health check", "a `healthcheck:`")
PRIVATE_MOUNT = Obstacle("gives a mount with `:Z` to one container", "`:z` for `:Z`", subject="SELinux")
OTHER_PORTS = "its clients can follow it to other ports"


class Strategy(NamedTuple):
    """The ``obstacles`` are all reasons for which a service stops first. With one that ``forbids_second``
    containers, even its replicas on one host stop together."""

    order: str
    obstacles: tuple[Obstacle, ...] = ()
    forbids_second: bool = False

    @property
    def starts_first(self) -> bool:
        return self.order == START_FIRST

    @property
    def why(self) -> str:
        """A clause for each subject of the obstacles, the service's own first."""
        ordered = sorted(self.obstacles, key=lambda found: found.subject != "it")
        clauses = group_by_key((found.subject, found.predicate) for found in ordered)
        return "; ".join(
            f"{subject} {', '.join(others)} and {last}" if others else f"{subject} {last}"
            for subject, (*others, last) in clauses.items()
        )

    @property
    def remedy(self) -> str:
        """The edits that together let the service start first; "" if some obstacle would stay."""
        if not all(found.edit or found.condition for found in self.obstacles):
            return ""
        edits = [found.edit for found in self.obstacles if found.edit and found != HAS_NO_CHECK]
        if conditions := [found.condition for found in self.obstacles if found.condition]:
            edits.append(f"{ORDER_LINE}, if {', and '.join(conditions)}")
        elif HAS_NO_CHECK in self.obstacles:
            edits.append(f"{HAS_NO_CHECK.edit}, or {ORDER_LINE}")
        return "; ".join(edits)

    def add_obstacles(self, obstacles: Iterable[Obstacle]) -> Strategy:
        joined = tuple(dict.fromkeys((*self.obstacles, *obstacles)))
        return self._replace(order=STOP_FIRST, obstacles=joined) if joined else self


def _list_firm_obstacles(
    bundle: Bundle, states: States, name: str, kept: Sequence[KeptData]
) -> list[Obstacle]:
    """Return why a service can't have a further container beside an old one, whatever its `order`."""
    service = bundle.services[name]
    anonymous = [
        data.target
        for data in kept
        if data.kind == ANONYMOUS and data.is_present and parse_key(data.key).service == name
    ]
    naming = f"a named volume at {' and at '.join(anonymous)}, with `--move-data` once"
    # The new container would relabel it, and so shut the old one out.
    has_private_mount = any(mount.is_private for mount in service.mounts.values()) and any(
        container.is_confined for state in states.values() for container in state.list_containers(name)
    )
    obstacles = {
        Obstacle("is a job"): name in bundle.find_awaited(JOB_CONDITION),
        Obstacle("publishes a fixed port", "its `ports:` on a proxy, unless it is one"): service.ports,
        Obstacle("has a fixed address", "no `ipv4_address` or `ipv6_address`"): service.has_fixed_address,
        Obstacle("has its namespace or its volumes", subject="another service"): name in bundle.owners,
        Obstacle("has an anonymous volume", naming): anonymous,
        PRIVATE_MOUNT: has_private_mount,
    }
    return [*service.update.obstacles, *(obstacle for obstacle, holds in obstacles.items() if holds)]


def list_data_obstacles(kept: Sequence[KeptData]) -> Iterator[Obstacle]:
    """Yield why a service that keeps all this stops first, unless it has an `order`. Two containers would
    destroy a database, so there is no remedy for what looks like one."""
    if mounted := [data for data in kept if data.kind != LAYER]:
        places = " and ".join(dict.fromkeys(data.target for data in mounted if data.target)) or "its data"
        sharing = f"two containers may write to {places} at once (never for a database)"
        yield Obstacle("has data", condition="" if any(map(_looks_like_database, mounted)) else sharing)
    for data in kept:
        if data.kind == LAYER:
            predicate = f"keeps what it has written, such as {data.target}"
            yield Obstacle(predicate, condition="it can do without the files in its container")


def _looks_like_database(data: KeptData) -> bool:
    return is_data_folder(data.target) or posixpath.basename(data.target) in ("data", "db")


def _list_doubts(service: Service, states: States, name: str, kept: Sequence[KeptData]) -> list[Obstacle]:
    """Return why a service without an `order` stops first."""
    update = service.update
    is_checked = update.has_health_check
    if is_checked is None:
        containers = (container for state in states.values() for container in state.list_containers(name))
        is_checked = any("health" in container.status for container in containers if container.is_running)
    has_range = update.port_ranges and _has_spare_ports(service)
    doubts = {
        Obstacle("publishes a range of ports", condition=OTHER_PORTS): has_range,
        Obstacle("has a device", condition="two containers may share its devices"): update.has_devices,
        HAS_NO_CHECK: not is_checked,
        HAS_NO_PORT: not any(name in state.listening for state in states.values()),
    }
    return [*list_data_obstacles(kept), *(doubt for doubt, holds in doubts.items() if holds)]


def _has_spare_ports(service: Service) -> bool:
    """Return whether each range of ports has room for the containers that would start first."""
    further = min(service.update.parallelism or service.replicas, service.replicas)
    return all(ports.size >= service.replicas + further for ports in service.update.port_ranges)


def describe_shifting_ports(bundle: Bundle, updated: Iterable[str]) -> Iterator[str]:
    """Yield the notes on the services whose new containers may get other ports. Docker hands a range out in
    turn, so even one that stops first keeps its port only if no other is free."""
    for name in sorted(updated):
        service = bundle.services[name]
        for ports in service.update.port_ranges:
            if ports.size > service.replicas:
                yield (
                    f"{name} may get other ports of {ports.first}-{ports.last}; it keeps them if the range "
                    "has one port for each replica"
                )


def choose_strategy(
    bundle: Bundle, states: States, name: str, kept_data: KeptByService, *, is_member: bool = False
) -> Strategy:
    """Return how a running service is updated."""
    service, kept = bundle.services[name], list_own(kept_data, name)
    order, firm = service.update.order, _list_firm_obstacles(bundle, states, name, kept)
    strategy = Strategy(START_FIRST, forbids_second=bool(firm)).add_obstacles(firm)
    if is_member:
        edit = "list it under `except` in the inventory's `members:`" if order == START_FIRST else ""
        strategy = strategy.add_obstacles([Obstacle("is a member, and keeps its address", edit)])
    if order == STOP_FIRST:
        return strategy.add_obstacles([SAYS_SO])
    if not _has_spare_ports(service):
        condition = "" if order else OTHER_PORTS
        narrow = Obstacle("has none to spare", "a wider range of ports", condition, "its range of ports")
        strategy = strategy.add_obstacles([narrow])
    if order or is_member:
        return strategy
    return strategy.add_obstacles(_list_doubts(service, states, name, kept))


def choose_move_strategy(bundle: Bundle, states: States, name: str) -> Strategy:
    """Return how a running service without data changes its host. Its other reasons to stop first, such as a
    fixed port, only concern two containers on one host."""
    if order := bundle.services[name].update.order:
        return Strategy(order, () if order == START_FIRST else (SAYS_SO,))
    # It may be a scheduler, and has no caller who would gain from an overlap.
    if not any(name in state.listening for state in states.values()):
        return Strategy(STOP_FIRST, (Obstacle(HAS_NO_PORT.predicate),))
    return Strategy(START_FIRST)
