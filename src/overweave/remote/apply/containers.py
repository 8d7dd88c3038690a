"""Starts the containers again that ran before an engine restarted, whatever their restart policy."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable

from overweave.core.command import change_script, query
from overweave.core.errors import DeadlineExceeded, EngineError, OverweaveError
from overweave.core.protocols import Activity, Json, Wait, Writer, call_ignoring_404
from overweave.remote.facts.base.parsing import parse_properties
from overweave.remote.facts.docker.containers import pick_primary_name
from overweave.remote.facts.docker.engine import MANAGED_LABELS
from overweave.remote.facts.installed import boot_unit
from overweave.remote.steps.containers import ENDPOINT_EXISTS_ERROR, start_container

from .fleet_context import RunningContainer, StepContext

RESTART_WAIT_SECONDS = 20.0
"""How long a container may wait for another one that it needs, such as a log service."""
BOOT_UNIT_SECONDS = 180.0
"""How long the boot unit may take to remove stale endpoints. It may restart the engine twice for that."""
STALE_ENDPOINT_ERRORS = (ENDPOINT_EXISTS_ERROR, "failed get network namespace")
"""What an engine reports if containers have stopped while their store did not answer."""
_PAUSE_SCRIPT = 'docker -H unix:///var/run/docker.sock pause "$1" > /dev/null'


def list_running_containers(writer: Writer, planned_names: Collection[str]) -> tuple[RunningContainer, ...]:
    """List the users' running containers in the order in which they were started: later ones may need earlier
    ones.

    ``planned_names`` are those that ran when the plan was made; they are returned if the engine does not
    answer.
    """
    engine = writer.engine
    found = []
    try:
        for listed in engine.containers():
            if listed.get("State") not in ("running", "paused"):
                continue
            if MANAGED_LABELS & (listed.get("Labels") or {}).keys():
                continue
            name = pick_primary_name(listed.get("Names"))
            state = (call_ignoring_404(engine.container, name) or {}).get("State") or {}
            started = str(state.get("StartedAt") or "")
            found.append(RunningContainer(name, started, paused=listed["State"] == "paused"))
    except EngineError:
        return tuple(map(RunningContainer, planned_names))
    return tuple(sorted(found, key=lambda container: container.started))


def start_stopped_containers(
    host: str, previously_running: Iterable[RunningContainer], context: StepContext
) -> dict[str, str]:
    """Start the containers that the engine has not started. Returns those that still don't run, with the
    engine's reasons.

    Failed starts are repeated: a container that uses another one's network can start only after that one.
    """
    pending = dict.fromkeys(previously_running, "")

    def has_stale_endpoints() -> bool:
        """Return whether any container failed to start because of a leftover network endpoint."""
        return any(error in why for why in pending.values() for error in STALE_ENDPOINT_ERRORS)

    def try_starting_all() -> bool:
        """Try once to start each pending container, keep the errors, and return whether none is left."""
        for container, why in tuple(pending.items()):
            try:
                _restore_container_state(container, host, context, is_retry=bool(why))
                del pending[container]
            except EngineError as e:
                pending[container] = e.message.removeprefix(f"starting container {container.name}: ")
        return not pending

    with contextlib.suppress(DeadlineExceeded):
        context.wait(lambda: try_starting_all() or has_stale_endpoints(), RESTART_WAIT_SECONDS, interval=0.2)
        if pending:
            _wait_for_boot_unit(host, context)
            context.wait(try_starting_all, RESTART_WAIT_SECONDS, interval=0.2)
    return {container.name: why for container, why in pending.items()}


def _wait_for_boot_unit(host: str, context: StepContext) -> None:
    """Wait until overweave-boot.service has finished removing stale endpoints on a host, including the Docker
    restarts that it makes for that."""
    writer = context.writers[host]
    state_query = query("systemctl", "show", "-p", "ActiveState,Job", boot_unit.UNIT)

    def has_ended() -> bool:
        """Return whether overweave-boot.service has stopped, with no further start queued."""
        state = parse_properties(writer.ask(state_query)[0].stdout)
        # While the engine restarts, the unit is inactive, but its next start is queued as a job.
        is_queued = state.get("Job", "") not in ("", "0")
        return state.get("ActiveState") in ("inactive", "failed") and not is_queued

    context.progress(
        host, Wait(f"containers have stale endpoints: waiting for {boot_unit.UNIT} to remove them")
    )
    with contextlib.suppress(DeadlineExceeded):
        context.wait(has_ended, BOOT_UNIT_SECONDS, interval=1.0)
    writer.engine.hang_up()


def _restore_container_state(
    previous: RunningContainer, host: str, context: StepContext, *, is_retry: bool
) -> None:
    """Start a container that ran before the engine restarted, and pause it again if it was paused.

    Do nothing if the container is gone, or has run and exited since. ``is_retry`` suppresses the progress
    message.
    """
    writer = context.writers[host]
    container = call_ignoring_404(writer.engine.container, previous.name)
    if container is None:  # it removed itself when it stopped
        return
    state: Json = container.get("State") or {}
    if not state.get("Running"):
        has_run_since = previous.started and state.get("StartedAt") != previous.started
        # With an error, it did not end by itself: its restart for another address failed.
        if has_run_since and not state.get("Error"):
            return
        if not is_retry:
            context.progress(host, Activity(f"start container {previous.name}, which ran before"))
        start_container(writer.engine, previous.name)
    if previous.paused and not state.get("Paused"):
        writer.do(change_script(_PAUSE_SCRIPT, previous.name))


def make_not_started_error(host: str, reasons: dict[str, str]) -> OverweaveError:
    """Build the error for containers that did not start again, with the reason for each."""
    lines = "".join(f"\n    {name}: {why}" for name, why in reasons.items())
    stale = any(ENDPOINT_EXISTS_ERROR in why for why in reasons.values())
    first_action = (
        "remove the stale endpoint with `overweave repair`" if stale else "fix what the engine reports"
    )
    return DeadlineExceeded(
        f"these containers ran before the engine restarted, and don't run now:{lines}",
        host=host,
        hint=f"{first_action}, then run `docker start {' '.join(reasons)}` on the host",
    )
