"""The health gate after engines restarted: does every host work again?"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping

from overweave.core.command import query
from overweave.core.errors import ConnectionProblem, DeadlineExceeded, EngineError, StoreError
from overweave.core.parallel import each
from overweave.core.waiting import wait_until
from overweave.remote.facts.docker_unit import UNIT
from overweave.remote.facts.parsing import properties
from overweave.remote.steps import PassGate
from overweave.remote.stores.consul import NODES

from .gossip import join_gossip
from .ran import not_started, start_again
from .world import Ran, World

REGISTERED_SECONDS = 20.0
STEADY_SECONDS = 5.0
"""How long an engine must run after systemd has restarted it: one that keeps dying answers for a moment each
time. Its unit waits 2 s between starts, and gives up after the third in 60 s."""
UP_SECONDS = 30.0
_SHOW = query("systemctl", "show", "-p", "ActiveState,NRestarts,MainPID", UNIT)


def pass_gate(step: PassGate, world: World, ran: Mapping[str, Iterable[Ran]]) -> list[tuple[str, ...]]:
    """Wait until all hosts of a gate work. Returns the groups into which the gossip was split. ``ran`` has
    the containers that ran on each host when its engine restarted: they are started again.

    Raises an `OverweaveError`, such as `DeadlineExceeded`, that names the hosts that don't work.
    """
    each(step.hosts, lambda host: _engine_answers(host, world), cancel=world.cancel).all()
    if step.nodes:
        _registered(step, world)
    islands = join_gossip(step.gossip, world) if step.gossip else []
    each(step.hosts, lambda h: _containers_back(h, step, world, ran.get(h, ())), cancel=world.cancel).all()
    if step.prove:
        world.prove(step.hosts)
    each(step.hosts, lambda host: _stays_up(host, world), cancel=world.cancel).all()
    return islands


def _engine_answers(host: str, world: World) -> None:
    engine = world.writers[host].engine

    def answers() -> bool:
        try:
            engine.version()
        except EngineError:
            engine.hang_up()
            return False
        return True

    wait_until(
        answers,
        what="the engine does not answer",
        seconds=REGISTERED_SECONDS,
        clock=world.clock,
        host=host,
        hint="see `journalctl -u docker` on the host",
    )


def _registered(step: PassGate, world: World) -> None:
    missing = list(step.nodes)

    def all_there() -> bool:
        # A store that has just restarted may not answer yet.
        with contextlib.suppress(StoreError, ConnectionProblem):
            nodes = {key.removeprefix(NODES) for key in world.store.keys(NODES)}
            missing[:] = [host for host, node in step.nodes.items() if node not in nodes]
        return not missing

    try:
        # All hosts wait for it, and asking takes 3 ms.
        wait_until(all_there, what="", seconds=REGISTERED_SECONDS, clock=world.clock, longest=0.2)
    except DeadlineExceeded as e:
        who = ", ".join(missing)
        e.message = f"{who}: the engine is not registered in the store after {REGISTERED_SECONDS:g} s"
        e.hint = f"is the store's port open from {who}? `fab preflight` tests it"
        raise


def _containers_back(host: str, step: PassGate, world: World, ran: Iterable[Ran]) -> None:
    left = start_again(host, ran, world)
    if left and step.started:
        world.unstarted.append(not_started(host, left))
    elif left:
        raise not_started(host, left)


def _stays_up(host: str, world: World) -> None:
    runs = ""
    since = world.clock.monotonic()
    restarts = "0"

    def steady() -> bool:
        nonlocal runs, since, restarts
        (shown,) = world.writers[host].ask(_SHOW)
        state = properties(shown.stdout)
        restarts = state.get("NRestarts", "0")
        if state.get("ActiveState") != "active":
            runs = ""
            return False
        if state.get("MainPID", "") != runs:
            runs, since = state.get("MainPID", ""), world.clock.monotonic()
        return restarts in ("", "0") or world.clock.monotonic() - since >= STEADY_SECONDS

    try:
        wait_until(steady, what="", seconds=UP_SECONDS, clock=world.clock)
    except DeadlineExceeded as e:
        e.host = host
        e.message = f"the engine does not stay up; systemd has restarted it {restarts} times"
        e.hint = "see `journalctl -u docker` on the host"
        raise
