"""The health gate after engines restarted: does every host work again?"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from overweave.core.command import query
from overweave.core.errors import DeadlineExceeded, EngineError
from overweave.remote.facts.docker_unit import UNIT
from overweave.remote.facts.parsing import properties
from overweave.remote.steps import PassGate
from overweave.remote.steps.store_restore import await_registered
from overweave.remote.stores.consul import NODES

from .containers import not_started, start_again
from .fleet_context import RunningContainer, StepContext
from .gossip import join_gossip

REGISTERED_SECONDS = 20.0
STEADY_SECONDS = 5.0
"""How long an engine must run after systemd has restarted it: one that keeps dying answers for a moment each
time. Its unit waits 2 s between starts, and gives up after the third in 60 s."""
UP_SECONDS = 30.0
JOURNAL = "see `journalctl -u docker` on the host"
_SHOW = query("systemctl", "show", "-p", "ActiveState,NRestarts,MainPID", UNIT)


def pass_gate(
    step: PassGate, context: StepContext, ran: Mapping[str, Iterable[RunningContainer]]
) -> list[tuple[str, ...]]:
    """Wait until all hosts of a gate work. Returns the groups into which the gossip was split. ``ran`` has
    the containers that ran on each host when its engine restarted: they are started again.

    Raises an `OverweaveError`, such as `DeadlineExceeded`, that names the hosts that don't work.
    """

    def start_containers(host: str) -> None:
        if left := start_again(host, ran.get(host, ()), context):
            if not step.started:
                raise not_started(host, left)
            context.unstarted.append(not_started(host, left))

    context.each(step.hosts, lambda host: _engine_answers(host, context))
    if step.nodes:
        missing = await_registered(step.nodes, lambda: context.store.keys(NODES), context, REGISTERED_SECONDS)
        if who := ", ".join(missing):
            raise DeadlineExceeded(
                f"{who}: the engine is not registered in the store after {REGISTERED_SECONDS:g} s",
                hint=f"is the store's port open from {who}? `fab preflight` tests it",
            )
    islands = join_gossip(step.gossip, context) if step.gossip else []
    context.each(step.hosts, start_containers)
    if step.prove:
        context.prove(step.hosts)
    context.each(step.hosts, lambda host: _stays_up(host, context))
    return islands


def _engine_answers(host: str, context: StepContext) -> None:
    engine = context.writers[host].engine

    def answers() -> bool:
        try:
            engine.version()
        except EngineError:
            engine.hang_up()
            return False
        return True

    context.wait(answers, REGISTERED_SECONDS, "the engine does not answer", hint=JOURNAL)


def _stays_up(host: str, context: StepContext) -> None:
    runs = ""
    since = context.clock.monotonic()

    def problem() -> str:
        nonlocal runs, since
        (shown,) = context.writers[host].ask(_SHOW)
        state = properties(shown.stdout)
        restarts, active = state.get("NRestarts", "0"), state.get("ActiveState") == "active"
        if (pid := state.get("MainPID", "") if active else "") != runs:
            runs, since = pid, context.clock.monotonic()
        steady = active and (restarts in ("", "0") or context.clock.monotonic() - since >= STEADY_SECONDS)
        return "" if steady else f"the engine does not stay up; systemd has restarted it {restarts} times"

    context.wait_out(problem, UP_SECONDS, JOURNAL)
