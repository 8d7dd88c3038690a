"""Starts the containers again that ran before an engine restarted, whatever their restart policy."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator

from overweave.core.command import change_script
from overweave.core.errors import DeadlineExceeded, EngineError, FleetError, OverweaveError
from overweave.core.protocols import Json, Progress, Writer, unless_gone
from overweave.remote.facts.engine import MANAGED_LABELS
from overweave.remote.steps.containers import NAME_TAKEN

from .fleet_context import RunningContainer, StepContext

SECONDS = 20.0
"""How long a container may wait for another one that it needs, such as a log service."""
_PAUSE = 'docker -H unix:///var/run/docker.sock pause "$1" > /dev/null'


def running(writer: Writer, known: Collection[str]) -> tuple[RunningContainer, ...]:
    """The users' containers that run now, in the order in which they were started: later ones may need
    earlier ones. ``known`` are those that ran when the plan was made; they are returned if the engine does
    not answer."""
    engine = writer.engine
    found = []
    try:
        for listed in engine.containers():
            if listed.get("State") not in ("running", "paused"):
                continue
            if MANAGED_LABELS & (listed.get("Labels") or {}).keys():
                continue
            name = str((listed.get("Names") or ["/"])[0]).lstrip("/")
            state = (unless_gone(engine.container, name) or {}).get("State") or {}
            started = str(state.get("StartedAt") or "")
            found.append(RunningContainer(name, started, paused=listed["State"] == "paused"))
    except EngineError:
        return tuple(map(RunningContainer, known))
    return tuple(sorted(found, key=lambda ran: ran.started))


def start_again(host: str, ran: Iterable[RunningContainer], context: StepContext) -> dict[str, str]:
    """Start the containers that the engine has not started. Returns those that still don't run, with the
    engine's reasons.

    Failed starts are repeated: a container that uses another one's network can start only after that one.
    """
    left = dict.fromkeys(ran, "")

    def all_run() -> bool:
        for container, why in tuple(left.items()):
            try:
                _start(container, host, context, again=bool(why))
                del left[container]
            except EngineError as e:
                left[container] = e.message.removeprefix(f"starting container {container.name}: ")
        return not left

    with contextlib.suppress(DeadlineExceeded):
        context.wait(all_run, SECONDS, interval=0.2)
    return {container.name: why for container, why in left.items()}


def _start(ran: RunningContainer, host: str, context: StepContext, *, again: bool) -> None:
    writer = context.writers[host]
    container = unless_gone(writer.engine.container, ran.name)
    if container is None:  # it removed itself when it stopped
        return
    state: Json = container.get("State") or {}
    if not state.get("Running"):
        if ran.started and state.get("StartedAt") != ran.started:  # it has run since, and ended by itself
            return
        if not again:
            context.progress(host, f"start container {ran.name}, which ran before")
        writer.engine.start_container(ran.name)
    if ran.paused and not state.get("Paused"):
        writer.do(change_script(_PAUSE, ran.name))


def not_started(host: str, reasons: dict[str, str]) -> OverweaveError:
    """The error for containers that don't run, with the reason for each."""
    lines = "".join(f"\n    {name}: {why}" for name, why in reasons.items())
    stale = any(NAME_TAKEN in why for why in reasons.values())
    first = "remove the stale endpoint with `fab repair`" if stale else "fix what the engine reports"
    return DeadlineExceeded(
        f"these containers ran before the engine restarted, and don't run now:{lines}",
        host=host,
        hint=f"{first}, then run `docker start {' '.join(reasons)}` on the host",
    )


@contextlib.contextmanager
def named_at_the_end(unstarted: list[OverweaveError], progress: Progress) -> Iterator[None]:
    """However a task ends, its last words name the containers that did not start again."""
    try:
        yield
    except OverweaveError as e:
        e.also += [f"and: {error}" for error in unstarted]
        raise
    except BaseException:
        for error in unstarted:
            progress("", f"warning: {error}")
        raise
    if unstarted:
        raise unstarted[0] if len(unstarted) == 1 else FleetError(unstarted)
