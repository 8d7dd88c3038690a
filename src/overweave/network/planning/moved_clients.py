"""Decides which containers restart when their network is replaced, and in which order. Pure.

A program may remember the address of its server, or listen at its own, and a connection whose address has
gone hangs for a quarter of an hour. A restart cures all three, for containers of any origin. A server
that `up` is about to replace is spared it: its dead connections are ended, and it serves on until then. A
proxy also reloads, to look its servers up again. A worker stays stopped until then.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace
from shlex import quote
from typing import Any

from overweave.agent.model.addresses import OWN_NETWORK_STACKS
from overweave.agent.model.compose_insides import (
    PROJECT_LABEL,
    SERVICE_LABEL,
    is_one_off,
    name_label,
    parse_dependencies,
)
from overweave.agent.model.programs import RELOAD_SIGNALS
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.remote.facts.base.parsing import get_nested
from overweave.remote.facts.docker.containers import get_sandbox_owner
from overweave.remote.facts.docker.engine import MANAGED_LABELS, Container
from overweave.remote.facts.docker.sockets import SocketUse
from overweave.remote.steps.endpoints import DetachContainer
from overweave.remote.steps.moved_containers import EndLostConnections, Restart, Waves

HEALTHY, COMPLETED = "service_healthy", "service_completed_successfully"

Key = tuple[str, str]
"""The names of a host and of a container there."""


@frozen
class Mover:
    """A container on a network that is replaced, or one that shares the namespace of such a container.

    ``details`` is the engine's description, and ``use`` is None if it does not run or can't be read.
    """

    host: str
    container: Container
    details: Mapping[str, Any] = field(repr=False)
    use: SocketUse | None = None

    @property
    def key(self) -> Key:
        return self.host, self.container.name

    @property
    def service(self) -> tuple[str, str]:
        return self.container.labels.get(PROJECT_LABEL, ""), self.container.labels.get(SERVICE_LABEL, "")

    @property
    def runs(self) -> bool:
        return self.container.running or self.container.paused

    @property
    def is_users(self) -> bool:
        return MANAGED_LABELS.isdisjoint(self.container.labels)

    @property
    def is_one_off(self) -> bool:
        return is_one_off(self.container.labels)

    @property
    def obstacle(self) -> str:
        """Why it must not be stopped; "" if it may."""
        if self.is_one_off:
            return "its command would run twice"
        return "Docker would delete it (--rm)" if self.container.removes_itself else ""

    @property
    def _known_use(self) -> SocketUse | None:
        runtime = get_nested(self.details, "HostConfig", "Runtime") or ""
        return None if any(word in runtime for word in OWN_NETWORK_STACKS) else self.use

    @property
    def may_know_others(self) -> bool:
        """Whether it may have learnt an address: from a name server, from Docker, or in any other way."""
        use = self._known_use
        return not use or use.has_sent_datagrams or use.calls or bool(self.container.socket)

    @property
    def may_serve(self) -> bool:
        return self.may_listen or bool(get_nested(self.details, "Config", "ExposedPorts"))

    @property
    def may_listen(self) -> bool:
        use = self._known_use
        return not use or use.listens

    @property
    def can_serve_on(self) -> bool:
        """Whether callers are known to find it at a new address."""
        use = self._known_use
        return bool(use and use.listens and not use.is_bound and not self.container.paused)

    def needs_any(self, addresses: Collection[str]) -> bool:
        use = self._known_use
        return bool(addresses) and (not use or not use.needed.isdisjoint(addresses))

    def list_lost_addresses(self, step: DetachContainer) -> set[str]:
        endpoint = get_nested(self.details, "NetworkSettings", "Networks", step.network) or {}
        present = {endpoint.get(key) or "" for key in ("IPAddress", "GlobalIPv6Address")}
        return present - {"", *step.fixed_addresses}

    def shares_namespace_of(self, other: Mover) -> bool:
        owner = get_sandbox_owner(self.details)
        is_named = owner == other.container.name or other.container.id.startswith(owner)
        return bool(owner) and self.host == other.host and is_named

    def find_condition(self, other: Mover) -> str | None:
        """Return the condition of its `depends_on` for another container; None if it does not need that."""
        needed = parse_dependencies(self.container.labels.get(name_label("depends_on"), ""))
        project, service = other.service
        if self.service[0] == project and service in needed:
            return needed[service][0]
        return "" if self.shares_namespace_of(other) else None


class MovedClients:
    """``neighbourhoods`` has the steps that detach containers, in groups that could call each other. After
    the move, `up` starts the ``following`` pairs of a project and a service, and gives the ``replaced``
    containers successors. Those have the name of their program if they are proxies.

    ``outdated`` has the pairs of a host and a network that the other hosts have replaced already. Their
    servers are not among the movers, and may have other addresses by now.
    """

    def __init__(
        self,
        movers: Sequence[Mover],
        neighbourhoods: Sequence[Sequence[DetachContainer]],
        following: Collection[tuple[str, str]] = (),
        outdated: Collection[tuple[str, str]] = (),
        replaced: Mapping[Key, str] | None = None,
    ) -> None:
        self._outdated = outdated
        self._replaced = replaced or {}
        self._movers = {mover.key: mover for mover in movers if mover.is_users}
        self._left_to_up = {m.key for m in movers if m.service in following and not m.is_one_off}
        self._affected: set[Key] = set()
        self._missed: set[Key] = set()
        self._lost: dict[Key, set[str]] = {}
        moves = (step for steps in neighbourhoods for step in steps)
        self._fixed = {(s.host, s.container) for s in moves if s.fixed_addresses and s.pins is None}
        for steps in neighbourhoods:
            self._examine([step for step in steps if (step.host, step.container) in self._movers])
        candidates = (self._movers[key] for key in self._affected.intersection(self._replaced))
        self._waiting = {
            m.key for m in candidates if m.can_serve_on and not (m.obstacle or self._list_sidecars(m))
        }
        self._reloading = {key for key in self._waiting if self._replaced[key] in RELOAD_SIGNALS}

    def _examine(self, steps: Sequence[DetachContainer]) -> None:
        """Note the containers that may hold an address which changes, and the stopped ones that they may
        miss."""
        members = [(self._movers[step.host, step.container], step) for step in steps]
        running = [(mover, mover.list_lost_addresses(step)) for mover, step in members if mover.runs]
        for mover, lost in running:
            self._lost.setdefault(mover.key, set()).update(lost)
        servers = {mover.key for mover, lost in running if lost and mover.may_serve}
        clients = [mover for mover, _ in running if mover.may_know_others]
        for mover, step in members:
            is_job = mover.is_one_off or any(other.find_condition(mover) == COMPLETED for other, _ in members)
            if mover.runs or is_job or (step.fixed_addresses and not step.pinned_for):
                continue
            if mover.key in self._left_to_up:
                servers.add(mover.key)
            elif clients:
                self._missed.add(mover.key)
        self._affected.update(mover.key for mover, lost in running if mover.needs_any(lost))
        self._affected.update(client.key for client in clients if servers - {client.key})
        behind = {mover.key for mover, step in members if (step.host, step.network) in self._outdated}
        self._affected.update(client.key for client in clients if client.key in behind)

    def _list_sidecars(self, owner: Mover) -> list[Mover]:
        return [mover for mover in self._movers.values() if mover.runs and mover.shares_namespace_of(owner)]

    def _find_obstacle(self, mover: Mover) -> str:
        """Return why a container must not restart. Those that share its namespace would have to, as well."""
        bound = (f"{s.container.name} shares its network" for s in self._list_sidecars(mover) if s.obstacle)
        return mover.obstacle or next(bound, "")

    def _iter_restarting(self, keys: Collection[Key]) -> Iterator[Mover]:
        for mover in (self._movers[key] for key in sorted(keys)):
            if not self._find_obstacle(mover):
                yield from (mover, *self._list_sidecars(mover))

    def plan_resets(self) -> Iterator[EndLostConnections]:
        """Yield the steps for the containers that wait for their successors, and for the servers that run on:
        a database would keep the locks of a connection that nobody closes."""
        servers = [key for key in self._lost if key not in self._affected and self._movers[key].may_listen]
        for key in sorted((*self._waiting, *servers)) if self._waiting else ():
            is_owed = key in self._waiting - self._reloading
            started = get_nested(self._movers[key].details, "State", "StartedAt") if is_owed else ""
            if self._lost[key] or started:
                host, name = key
                yield EndLostConnections(
                    host, "they would hang", name, sorted(self._lost[key]), started or ""
                )

    def list_waves(self, *, with_waiting: bool = False) -> Waves:
        """Return the containers that restart or reload, each after those that it depends on. A rollback
        restarts them ``with_waiting``, since these then get no successors.

        Those with published ports come last, unless others need them: a proxy seldom names its servers, least
        of all those of other projects.
        """
        spared, reloading = (set(), set()) if with_waiting else (self._waiting, self._reloading)
        movers = [*self._iter_restarting(self._affected - spared | reloading)]
        needs = {
            mover.key: {
                other.key: condition
                for other in movers
                if other is not mover and (condition := mover.find_condition(other)) is not None
            }
            for mover in movers
        }
        needed = {key for own in needs.values() for key in own}
        awaited = {key for own in needs.values() for key, condition in own.items() if condition == HEALTHY}
        ranks = _rank_by_needs(needs)

        def choose_wave(mover: Mover) -> int:
            is_entrance = get_nested(mover.details, "HostConfig", "PortBindings") and mover.key not in needed
            return len(movers) if is_entrance else ranks[mover.key]

        def describe_restart(mover: Mover) -> Restart:
            is_worker = not (mover.may_listen or mover.key in needed)
            is_plain = not (
                mover.container.paused or mover.key in self._fixed or get_sandbox_owner(mover.details)
            )
            return Restart(
                *mover.key,
                is_paused=mover.container.paused,
                is_awaited=mover.key in awaited,
                has_fixed_address=mover.key in self._fixed - reloading,
                is_worker=is_worker,
                replaced_id=mover.container.id
                if is_worker and is_plain and mover.key in self._replaced
                else "",
                is_left_to_up=mover.key in self._left_to_up,
                proxy=self._replaced[mover.key] if mover.key in reloading else "",
                owner=next(
                    (other.container.name for other in movers if mover.shares_namespace_of(other)), ""
                ),
            )

        waves = group_by_key((choose_wave(mover), describe_restart(mover)) for mover in movers)
        return tuple(tuple(waves[number]) for number in sorted(waves))

    def describe_fate(self, step: DetachContainer) -> DetachContainer:
        """Return a step that says whether its container runs on, and what the user may have to do."""
        if not (mover := self._movers.get((step.host, step.container))):
            return step
        is_affected, warning = mover.key in self._affected - self._waiting, ""
        obstacle = self._find_obstacle(mover) if is_affected else ""
        if obstacle:
            warning = (
                f"{step.container} on {step.host} may remember addresses of the old network, and is not "
                f"restarted, because {obstacle}. If it fails afterwards, run it anew"
            )
        elif mover.key in self._missed:
            warning = (
                f"{step.container} on {step.host} does not run. A proxy that needs it may not start again, "
                f"or not find it later: if it is meant to run, first `docker start {quote(step.container)}` "
                "there"
            )
        return replace(step, runs_on=mover.runs and (bool(obstacle) or not is_affected), warning=warning)


def _rank_by_needs(
    needs: Mapping[Key, Collection[Key]],
) -> dict[Key, int]:
    """Return a number for each container that exceeds those of all that it needs. A cycle comes last."""
    ranks: dict[Key, int] = {}
    for rank in range(len(needs)):
        waiting = [key for key in needs if key not in ranks]
        ready = [key for key in waiting if all(other in ranks for other in needs[key])]
        ranks |= dict.fromkeys(ready or waiting, rank)
    return ranks
