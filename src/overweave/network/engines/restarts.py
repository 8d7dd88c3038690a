"""Describes what an engine's restart does to its containers. Pure."""

from __future__ import annotations

from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.model import OWN_LABELS
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.steps import Plan, RestartEngine, UpgradeEngine

RESTART_BY_HAND = f"`{RESTART_COMMAND}`"
RESTART_BY_REPAIR = "`overweave repair` restarts the engine, after asking"


def make_restart_step(host: str, why: str, engine: Engine | Absent, *, same: bool = False) -> RestartEngine:
    """Return the step that restarts a Docker engine. It lists the users' containers that restart with the
    engine, and those that are lost because they run with --rm. ``same`` says that the engine's configuration
    is unchanged."""
    return RestartEngine(
        host, why, list_user_containers(engine), same, deletes=list_auto_remove_containers(engine)
    )


def list_auto_remove_containers(engine: Engine | Absent) -> tuple[str, ...]:
    """List the users' containers that remove themselves when they stop (``--rm``)."""
    containers = engine.containers if isinstance(engine, Engine) else ()
    return tuple(sorted(c.name for c in containers if c.removes_itself))


def describe_deleted(plan: Plan) -> list[str]:
    """Return a sentence that names the containers which a plan's restarts delete, if there are any."""
    steps = [step for step in plan.steps if isinstance(step, RestartEngine | UpgradeEngine)]
    gone = [f"{name} on {s.host}" for s in steps for name in s.deletes]
    return [f"The restart DELETES these, because they run with --rm: {', '.join(gone)}."] if gone else []


def list_user_containers(engine: Engine | Absent) -> tuple[str, ...]:
    """List the names of the running and paused containers that Overweave did not create."""
    alive = (c for c in engine.containers if c.running or c.paused) if isinstance(engine, Engine) else ()
    return tuple(sorted(c.name for c in alive if OWN_LABELS.isdisjoint(c.labels)))
