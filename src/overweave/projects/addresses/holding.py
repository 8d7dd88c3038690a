"""Begins the holds around a stop, and ends each when its service answers again.

    describe -> keep the names -> hold -> let requests finish -> stop ... start -> answers -> lift

A thread looks at the held services, since steps that wait for something else must keep no caller waiting.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import field, replace
from typing import NamedTuple

from overweave.agent.model.addresses import Grants, Question
from overweave.agent.model.holds import (
    ANSWERS,
    AWAY,
    BROKEN,
    DECLINES,
    HOLD_SECONDS,
    LEASE_SECONDS,
    LISTENS,
    LOADING,
    OTHER_PORTS,
    SOME_PORTS,
    STALL_SECONDS,
    STARTING,
    UNANSWERED,
    UNCHECKED,
    Look,
    Server,
)
from overweave.agent.project.addresses.holders import NameKeeper, keep_names
from overweave.agent.project.addresses.requests import lift_holds
from overweave.agent.project.holds.quiet import await_quiet
from overweave.agent.project.holds.servers import describe_servers, examine_servers
from overweave.agent.project.holds.stalls import list_stalled_callers
from overweave.core.errors import OverweaveError
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.parallel import run_parallel
from overweave.core.protocols import Activity
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps.context import StepContext

from .decisions import AddressScope
from .holds import EndedHold, Hold, get_ledger
from .publish import publish_addresses

PATIENCE = {ANSWERS: 0, LISTENS: 0.3, OTHER_PORTS: 3, SOME_PORTS: 10, UNCHECKED: 10, DECLINES: 10}
"""After how many seconds in each state a hold ends. In any other, its callers would only get errors."""
NEEDY, NEEDY_SECONDS = (SOME_PORTS, UNCHECKED, UNANSWERED, DECLINES, BROKEN), 3
"""A service that listens and does not serve may need a call, as from an unsealer or its first worker. After
so long in one of these states, the containers that are no proxies get through."""
BOOTING = (STARTING, LOADING, *PATIENCE.keys() - {DECLINES})
COMING = (*BOOTING, UNANSWERED, DECLINES)
"""The states of a service that is likely to answer by itself, and of one that may need another for that."""
POLL_SECONDS, VISIT_PAUSE_SECONDS, STALL_PAUSE_SECONDS = 0.15, 0.5, 1
BATCH_SERVICES = 5
"""A host stops so many held services at once, so that each one's wait does not grow with the project."""
LONGEST_DRAIN_SECONDS = 20
"""The callers who wait meanwhile would give up."""
SPARE_SECONDS = 3
"""By so much the keeper of a name outlasts its hold."""


class HeldService(NamedTuple):
    """A service that stops in order to start again on the ``targets``. With ``holds_ports``, the callers of
    its published ports wait, too."""

    name: str
    targets: Sequence[str]
    holds_ports: bool


@frozen
class HoldOrder:
    """The ``services`` whose callers wait when a step stops them. Open requests get ``drain`` seconds."""

    services: Sequence[HeldService] = ()
    drain: float = 0
    scope: AddressScope = field(default_factory=AddressScope)

    def keep_only(self, names: Collection[str]) -> HoldOrder:
        return replace(self, services=[held for held in self.services if held.name in names])


def split_into_batches(services: Sequence[str]) -> list[Sequence[str]]:
    """Return the groups in which a host stops some held services."""
    return [services[first : first + BATCH_SERVICES] for first in range(0, len(services), BATCH_SERVICES)]


def _open_for_needy(holds: Sequence[Hold]) -> bool:
    """Open the holds of the services that may need a call. Return whether there were any."""
    now = time.time()
    closed = (hold for hold in holds if not hold.opened)
    needy = [hold for hold in closed if hold.look.state in NEEDY and now - hold.since >= NEEDY_SECONDS]
    for hold in needy:
        hold.opened = now
    return bool(needy)


class Holding:
    """Works on the holds of a project in the run that ``context`` belongs to."""

    def __init__(self, context: StepContext, project: RemoteProject) -> None:
        self._context, self.project = context, project
        self._ledger = get_ledger(context.cancel, project.name)

    def _publish(self) -> Grants:
        scope, self._ledger.renewed = self._ledger.scope or AddressScope(), time.time()
        return publish_addresses(self._context, self.project, scope, Question(claims=[], leaving=[]))

    @contextlib.contextmanager
    def hold_during(self, host: str, order: HoldOrder) -> Iterator[Callable[[Collection[str]], None]]:
        """Yield the function that holds the named ones of an order's services, for a block that stops them.
        Whatever runs of them after the block counts as their successor."""
        holds: list[Hold] = []
        try:
            yield lambda names: self._begin(host, order.keep_only(names), holds)
        finally:
            for hold in holds:
                hold.is_stopping = False
            self._ledger.last_start = time.time()

    def _begin(self, host: str, order: HoldOrder, holds: list[Hold]) -> None:
        """Hold services, add them to ``holds``, and wait until they may stop."""
        context, project, ledger = self._context, self.project, self._ledger
        if not order.services:
            return
        servers = project.call(context, host, describe_servers, [held.name for held in order.services])
        with ledger.lock:
            found = (self._note_hold(host, *pair) for pair in zip(order.services, servers, strict=True))
            holds += filter(None, found)
            ledger.scope, ledger.is_open = order.scope, ledger.is_open or bool(holds)
        if not (new := [hold for hold in holds if not hold.began]):
            if holds:
                self._publish()  # They may have let some callers through.
            return
        self._keep_names(host, new)
        for hold in new:
            hold.began = hold.since = time.time()
        self._publish()
        self._start_watching()
        # A call that has waited for another hold is repeated after at most as long again.
        lag = max((0, *(ended.time + ended.seconds - time.time() for ended in ledger.ended)))
        longest = min(order.drain + lag, LONGEST_DRAIN_SECONDS)
        ports = {hold.service: hold.server["ports"] for hold in new}
        project.call(context, host, await_quiet, ports, order.drain, longest)

    def _note_hold(self, host: str, held: HeldService, server: Server) -> Hold | None:
        """Return the hold for a service that is about to stop; None if nobody can call it. One that stands,
        as for a release that is being undone, goes on."""
        for hold in self._ledger.standing:
            if hold.service == held.name and host in hold.hosts and not hold.is_stopping:
                hold.server["starts"].update(server["starts"])
                hold.targets, hold.is_stopping = [*{*hold.targets, *held.targets}], True
                hold.opened, hold.since, hold.is_awaited = 0, time.time(), True
                return hold
        if not server["ports"]:
            return None
        hold = Hold(held.name, host, held.targets, server, held.holds_ports)
        self._ledger.standing.append(hold)
        return hold

    def _keep_names(self, host: str, holds: Sequence[Hold]) -> None:
        """Have idle containers answer to the names of some services. Docker forgets those at the stop."""
        grants = self._publish() if any(hold.server["names"] for hold in holds) else {}
        keepers = [
            NameKeeper(network=network, pin=pin, names=hold.server["names"][network])
            for hold in holds
            for network, pin in grants.get(hold.keeper, {}).items()
        ]
        if keepers:
            self.project.call(self._context, host, keep_names, keepers, HOLD_SECONDS + SPARE_SECONDS)

    def _start_watching(self) -> None:
        with self._ledger.lock:
            if not self._ledger.is_watched:
                self._ledger.is_watched = True
                threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        """Look until no hold is left. A failure, or Ctrl-C, also gets to the run's own steps."""
        ledger = self._ledger
        while True:
            with contextlib.suppress(OverweaveError):
                self._look()
            with ledger.lock:
                if not ledger.standing:
                    ledger.is_watched = False
                    return
            time.sleep(POLL_SECONDS)

    def _look(self) -> None:
        """Ask the hosts about the held services, lift the holds that are over, and renew the others."""
        with self._ledger.lock:
            holds = [hold for hold in self._ledger.standing if hold.began]
            self._examine([hold for hold in holds if hold.next_look <= time.time()])
            now = time.time()
            due = [h for h in holds if now - h.since >= PATIENCE.get(h.look.state, float("inf"))]
            over = [hold for hold in holds if hold in due or hold.ends <= now]
            lasting = [hold for hold in holds if hold not in over]
            has_news = _open_for_needy(lasting) | self._spare_stalled(lasting)
            if over or has_news or (holds and now - self._ledger.renewed > LEASE_SECONDS / 4):
                self._note_ends(over, [hold for hold in due if hold.look.state != DECLINES])
                self._publish()
                self._ledger.is_open = bool(self._ledger.standing)

    def _spare_stalled(self, holds: Sequence[Hold]) -> bool:
        """Take the callers whose other work stands still out of some holds. Return whether there were any."""
        ledger, now = self._ledger, time.time()
        old = [hold for hold in holds if now - hold.began > STALL_SECONDS]
        if not old or now < ledger.next_stall_look:
            return False
        clients, ports = ledger.clients, sorted({port for hold in old for port in hold.server["ports"]})
        answers = self._context.each(
            clients,
            lambda host: self.project.call(self._context, host, list_stalled_callers, clients[host], ports),
        )
        ledger.next_stall_look = time.time() + STALL_PAUSE_SECONDS
        for hold in holds:
            hold.stalled.update(*answers.values())
        return any(answers.values())

    def _examine(self, holds: Sequence[Hold]) -> None:
        by_host = group_by_key((host, hold) for hold in holds for host in hold.hosts)

        def examine_host(host: str) -> list[Look]:
            servers = [
                (hold.service, hold.server if hold.is_stopping else hold.server | {"starts": {}})
                for hold in by_host[host]
            ]
            return [Look(*row) for row in self.project.call(self._context, host, examine_servers, servers)]

        answers = self._context.each(by_host, examine_host)
        for hold in holds:
            looks = ((answers[host][by_host[host].index(hold)], host) for host in sorted(hold.hosts))
            look, host = min(looks, key=lambda pair: (pair[0].state == AWAY, pair[0].state not in PATIENCE))
            if look != hold.look:
                hold.look, hold.look_host, hold.since = look, host, time.time()
            if look.state in (UNANSWERED, DECLINES, BROKEN, UNCHECKED, LOADING):
                hold.next_look = time.time() + VISIT_PAUSE_SECONDS

    def _note_ends(self, holds: Collection[Hold], served: Collection[Hold] = ()) -> None:
        ledger = self._ledger
        for hold in holds:
            ledger.standing.remove(hold)
            if hold.began:
                end = min(time.time(), hold.ends)
                ledger.ended.append(EndedHold(hold.service, hold.host, end - hold.began, end, hold in served))
                ledger.freed[hold.service] = hold.opened or end

    def measure_freedom(self, service: str) -> float:
        """Return for how many seconds no hold has kept other containers from a service."""
        standing = (
            hold.opened or time.time() for hold in self._ledger.standing[:] if hold.service == service
        )
        return time.time() - max((self._ledger.freed.get(service, 0), *standing))

    def disregard_services(self, services: Collection[str]) -> None:
        """Let no later stop wait for the holds of some services, which may take long."""
        for hold in self._ledger.standing[:]:
            hold.is_awaited &= hold.service not in services

    def await_holds(
        self,
        states: Collection[str],
        seconds: float = HOLD_SECONDS,
        between: Callable[[Sequence[Hold]], None] = lambda holds: None,
        replaced: Collection[tuple[str, str]] = (),
    ) -> None:
        """Wait while a service that has been started again is in one of some states, for at most so many
        seconds. ``between`` gets those holds after each look. A service that is about to be ``replaced`` on a
        host, as in an undo, is not waited for."""
        began = time.monotonic()

        def list_started() -> list[Hold]:
            started = (hold for hold in self._ledger.standing[:] if hold.is_awaited and not hold.is_stopping)
            return [hold for hold in started if not any((hold.service, at) in replaced for at in hold.hosts)]

        for hold in list_started():
            hold.next_look = 0
        while list_started() and time.monotonic() - began < seconds:
            self._look()
            if not (awaited := [hold for hold in list_started() if hold.look.state in states]):
                return
            if time.monotonic() - began > 1:
                line = f"callers wait for {awaited[0].service}, which {awaited[0].look.state}"
                self._context.progress(awaited[0].look_host, Activity(line))
            between(awaited)
            self._context.cancel.pause(POLL_SECONDS)
        # The thread may be in the middle of lifting the last.
        with self._ledger.lock:
            pass

    def end_all(self) -> None:
        """Lift what still stands, on each host that answers. Nothing will start those services any more."""
        context, project = self._context, self.project
        with self._ledger.lock:
            if not self._ledger.is_open:
                return
            self._note_ends(self._ledger.standing[:])
            self._ledger.is_open = False
            lifted = run_parallel(
                context.writers, lambda host: project.call(context, host, lift_holds), cancel=context.cancel
            )
            if not lifted.errors:
                # The keepers of names would end by themselves, too.
                with contextlib.suppress(OverweaveError):
                    self._publish()
