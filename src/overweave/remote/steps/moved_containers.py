"""Steps that stop containers before their network is replaced, and start them on its successor."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import NamedTuple

from overweave.core.command import change, change_script
from overweave.core.errors import DeadlineExceeded, EngineError, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.protocols import Json, Wait, call_ignoring_404
from overweave.remote.undo import UndoRecord, format_recorded_container

from .base import HostStep, MeshStep, abbreviate_names, no_undo
from .containers import StartContainers
from .context import StepContext
from .proxy_reload import reload_proxy

HEALTH_SECONDS = 120
"""For so long a container waits for one that it needs healthy. Then it starts in any case."""
STEADY_SECONDS = 2
"""A proxy that does not find its server ends within that time."""
SETTLE_SECONDS = 60
BRIEF_SETTLE_SECONDS = 6
"""For those that are left to `up`."""
_START_ON_HOST = 'sh "${0%/*}/take-back" start'
_START_FAILED_AGAIN = """\
for try in 1 2 3 4 5; do
  sleep {seconds}
  failed=$(docker inspect -f '{{{{if and .State.ExitCode (not .State.Running)}}}}{{{{.Name}}}}{{{{end}}}}' \\
    {names} 2> /dev/null | tr -d /)
  [ -n "$failed" ] || break
  docker start $failed > /dev/null 2>&1
done
"""
_END_CONNECTIONS = """\
pid=$1; shift
for address; do
  nsenter -t "$pid" -n ss -K -tu state connected src "[$address]" > /dev/null 2>&1
  nsenter -t "$pid" -n ss -Htun state established src "[$address]" 2>&1 || echo failed
done
"""
"""It prints what is left. A kernel may lack the means, and ss does not say so."""


class Restart(NamedTuple):
    """A container that restarts.

    - ``is_awaited``: later ones need it healthy.
    - ``has_fixed_address``: it runs until its turn, since Docker may give a stopped one's address to another.
    - ``is_worker``: nobody calls or needs it. It stops first, so that visitors don't wait for its last job.
    - ``is_left_to_up``: `up` goes on to start it, perhaps with the server or the files that it lacks now.
    - ``replaced_id``: its ID, if it is a worker that stays stopped until `up` starts its successor.
    - ``proxy``: its program, if it only reloads, and runs on until `up` starts its successor.
    - ``owner``: the container whose namespace it shares. It can start only while that runs.
    """

    host: str
    name: str
    is_paused: bool = False
    is_awaited: bool = False
    has_fixed_address: bool = False
    is_worker: bool = False
    is_left_to_up: bool = False
    owner: str = ""
    replaced_id: str = ""
    proxy: str = ""


Waves = Sequence[Sequence[Restart]]
"""Containers in the order of their starts. Those of one wave start together."""
States = Mapping[tuple[str, str], Json]
"""What the engines say of containers, by host and name."""


def _order_stops(waves: Waves) -> Waves:
    workers = [restart for wave in waves for restart in wave if restart.is_worker]
    return [workers, *([restart for restart in wave if not restart.is_worker] for wave in reversed(waves))]


def _render_stop(waves: Waves) -> str:
    names = (shlex.join(r.name for r in wave if not r.has_fixed_address) for wave in _order_stops(waves))
    return "".join(f"docker stop {words} > /dev/null 2>&1\n" for words in names if words)


def _render_start(wave: Sequence[Restart]) -> str:
    fixed = shlex.join(restart.name for restart in wave if restart.has_fixed_address)
    first = f"docker restart {fixed} > /dev/null 2>&1\n" if fixed else ""
    return f"{first}{_START_ON_HOST} {shlex.join(r.name for r in wave if not r.owner)}\n"


def leave_out_replaced(waves: Waves) -> Waves:
    starting = (tuple(restart for restart in wave if not restart.replaced_id) for wave in waves)
    return tuple(wave for wave in starting if wave)


def _select_host(waves: Waves, host: str) -> Waves:
    own = ([restart for restart in wave if restart.host == host] for wave in waves)
    return [wave for wave in own if wave]


@frozen
class StopMovedContainers(HostStep):
    """Stop a host's containers, the clients first, while they still reach each other. A rollback restarts
    those of ``undone``, which also has the ones that run on."""

    waves: Waves = field(repr=False)
    undone: Waves = field(default=(), repr=False)

    def __str__(self) -> str:
        if self.restarts:
            return f"stop {', '.join(self.restarts)} for a moment"
        names = (restart.name for wave in _select_host(self.undone, self.host) for restart in wave)
        return f"let {', '.join(names)} run on, unless the host rolls back"

    @property
    def _stops(self) -> Waves:
        waves = _order_stops(_select_host(self.waves, self.host))
        return [[restart for restart in wave if not restart.proxy] for wave in waves]

    @property
    def restarts(self) -> tuple[str, ...]:
        return tuple(restart.name for wave in self._stops for restart in wave)

    def run(self, context: StepContext) -> None:
        engine = context.engine(self.host)
        for wave in self._stops:
            names = (restart.name for restart in wave if not restart.has_fixed_address)
            context.each(names, lambda name: call_ignoring_404(engine.stop_container, name))

    def undo(self) -> UndoRecord:
        """Return the script that restarts the containers, which are back on their former network by then.

        It stops them first: after a power loss, the engine has started some before they were back.
        """
        waves = _select_host(self.undone or self.waves, self.host)
        restarts = [restart for wave in waves for restart in wave]
        names = shlex.join(restart.name for restart in restarts if not restart.owner)
        sidecars = shlex.join(restart.name for restart in restarts if restart.owner)
        paused = [format_recorded_container(r.name, paused=True) for r in restarts if r.is_paused]
        return UndoRecord(
            "engine",
            _render_stop(waves)
            + "".join(map(_render_start, waves))
            + _START_FAILED_AGAIN.format(seconds=STEADY_SECONDS, names=names)
            + (f"{_START_ON_HOST} {sidecars}\n" if sidecars else "")
            + f"{_START_ON_HOST} {shlex.join(paused)}\n",
        )


@frozen
class EndLostConnections(HostStep):
    """End the connections that a moved container has at its former ``addresses``, so that it makes new ones.

    One with ``started_at``, the time of its start, is spared a restart because the run is going to replace
    it. It gets that now if its connections stay.
    """

    container: str
    addresses: Sequence[str] = field(repr=False)
    started_at: str = field(default="", repr=False)

    undo = no_undo("the connections were dead")

    def __str__(self) -> str:
        return f"end the former connections of {self.container}"

    def run(self, context: StepContext) -> None:
        if pid := _read_state(context, Restart(self.host, self.container)).get("Pid"):
            left = context.do(self.host, change_script(_END_CONNECTIONS, str(pid), *self.addresses)).stdout
            if left.strip() and self.started_at:
                context.progress(
                    self.host, f"{self.container} restarts, because its connections can't be ended"
                )
                call_ignoring_404(context.engine(self.host).restart_container, self.container)


@frozen
class RestartMovedContainer(HostStep):
    """Start or restart a container that has waited for its successor in vain."""

    container: str

    undo = no_undo("it runs again at once")

    def __str__(self) -> str:
        return f"restart {self.container}"

    @property
    def restarts(self) -> tuple[str, ...]:
        return (self.container,)

    def run(self, context: StepContext) -> None:
        call_ignoring_404(context.engine(self.host).restart_container, self.container)


@frozen
class StartMovedContainers(MeshStep):
    """Start or reload the containers of all hosts, wave by wave, and see that they keep running."""

    waves: Waves = field(repr=False)

    def __str__(self) -> str:
        groups = (", ".join(dict.fromkeys(r.name for r in wave if not r.proxy)) for wave in self.waves)
        started = ", then ".join(filter(None, groups))
        reloaded = ", ".join(dict.fromkeys(restart.name for restart in self._all if restart.proxy))
        parts = (started and f"start {started} again", reloaded and f"reload {reloaded}")
        return ", and ".join(filter(None, parts))

    @property
    def _all(self) -> list[Restart]:
        return [restart for wave in self.waves for restart in wave]

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(restart.host for restart in self._all))

    def run(self, context: StepContext) -> None:
        for wave in self.waves:
            context.each(
                (restart for restart in wave if restart.has_fixed_address),
                lambda r: call_ignoring_404(context.engine(r.host).restart_container, r.name),
            )
            self._start(context, wave)
            for restart in (restart for restart in wave if restart.is_awaited):
                _await_health(context, restart)
        self._start_failed_again(context)
        for restart in (restart for restart in self._all if restart.is_paused):
            if _read_state(context, restart).get("Status") == "running":
                pause = change("docker", "-H", "unix:///var/run/docker.sock", "pause", restart.name)
                context.do(restart.host, pause)

    def _start(self, context: StepContext, restarts: Sequence[Restart]) -> None:
        def start_container(restart: Restart) -> None:
            if restart.proxy and (pid := _read_state(context, restart).get("Pid")):
                reload_proxy(context, restart.host, restart.name, restart.proxy, pid)
                return
            if not restart.owner:
                StartContainers(restart.host, self.why, (restart.name,)).run(context)
                return
            # Its owner may have ended. Then both get another try.
            with contextlib.suppress(EngineError):
                context.engine(restart.host).restart_container(restart.name)

        context.each(restarts, start_container)

    def _read_states(self, context: StepContext) -> States:
        states = context.each(self._all, lambda restart: _read_state(context, restart))
        return {(restart.host, restart.name): state for restart, state in states.items()}

    def _start_failed_again(self, context: StepContext) -> None:
        """Start the containers that end, as those do which need a later one without saying so. Raises
        `OverweaveError` if one keeps ending."""
        began = context.clock.monotonic()
        while True:
            before = self._read_states(context)
            context.clock.pause(STEADY_SECONDS)
            after = self._read_states(context)
            seconds = context.clock.monotonic() - began
            due = (r for r in self._all if seconds < BRIEF_SETTLE_SECONDS or not r.is_left_to_up)
            if not (failed := [r for r in due if _has_failed(r, before, after)]):
                return
            if seconds > SETTLE_SECONDS:
                raise _make_failure(failed)
            # Docker itself retries those with a restart policy.
            self._start(context, [r for r in failed if not (r.owner or after[r.host, r.name]["Running"])])
            now = self._read_states(context)
            self._start(context, [restart for restart in self._all if _needs_namespace(restart, now)])

    def undo_on(self, host: str) -> tuple[UndoRecord, ...]:
        return (UndoRecord("engine", f"{_render_stop(_select_host(self.waves, host))}true\n"),)


def _read_state(context: StepContext, restart: Restart) -> Json:
    """Return a container's state; nothing if it is gone."""
    return (call_ignoring_404(context.engine(restart.host).container, restart.name) or {}).get("State") or {}


def _needs_namespace(restart: Restart, states: States) -> bool:
    """Return whether a container has yet to start in the present namespace of its owner."""
    own, owner = states[restart.host, restart.name], states.get((restart.host, restart.owner))
    if not (own and owner):
        return False
    return bool(own["StartedAt"] < owner["StartedAt"] or (own["ExitCode"] and not own["Running"]))


def _has_failed(restart: Restart, before: States, after: States) -> bool:
    former, state = before[restart.host, restart.name], after[restart.host, restart.name]
    if _needs_namespace(restart, after):
        return True
    if not state.get("Running"):
        return bool(state.get("ExitCode"))
    return bool(state.get("Restarting")) or former.get("StartedAt") != state.get("StartedAt")


def _await_health(context: StepContext, restart: Restart) -> None:
    def has_verdict() -> bool:
        state = _read_state(context, restart)
        return not state.get("Running") or (state.get("Health") or {}).get("Status") != "starting"

    context.progress(restart.host, Wait(f"waiting until {restart.name} is healthy"))
    with contextlib.suppress(DeadlineExceeded):
        context.wait(has_verdict, HEALTH_SECONDS, interval=0.2, longest=0.5)


def _make_failure(failed: Sequence[Restart]) -> OverweaveError:
    first = failed[0]
    names = [restart.name for restart in failed if restart.host == first.host]
    return OverweaveError(
        f"{abbreviate_names(names)} kept ending after the restart on the new network",
        host=first.host,
        hint=f"`docker logs {shlex.quote(first.name)}` there says why. A proxy needs all its servers to run: "
        f"start those, then `docker start {shlex.join(names)}`, and run the same command again",
    )
