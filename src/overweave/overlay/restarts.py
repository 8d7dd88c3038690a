"""What the restart of an engine does to its containers, and the question that we ask before it. Pure."""

from __future__ import annotations

from overweave.remote.facts.absent import Absent
from overweave.remote.facts.engine import Engine
from overweave.remote.steps import Plan, RestartEngine, UpgradeEngine

from .network import users_containers


def restart(host: str, why: str, engine: Engine | Absent, *, same: bool = False) -> RestartEngine:
    """The step, with the users' containers that stop and start again, and those that the restart deletes."""
    return RestartEngine(host, why, users_containers(engine), same, deletes=deleted(engine))


def deleted(engine: Engine | Absent) -> tuple[str, ...]:
    """Users' containers that remove themselves when they stop (``--rm``)."""
    containers = engine.containers if isinstance(engine, Engine) else ()
    return tuple(sorted(c.name for c in containers if c.removes_itself))


def question(plan: Plan) -> str:
    """What to ask before the engines of a plan restart; "" if no container of a user stops."""
    steps = [step for step in plan.steps if isinstance(step, RestartEngine | UpgradeEngine)]
    back = [f"{name} on {s.host}" for s in steps for name in s.stops if name not in s.deletes]
    if len(back) > 30:
        back[30:] = [f"and {len(back) - 30} more (--verbose shows all in the plan)"]
    parts = [f"Engines restart, and these containers with them: {', '.join(back)}."] if back else []
    return " ".join([*parts, *describe_deleted(plan)])


def describe_deleted(plan: Plan) -> list[str]:
    """A sentence with the containers that the restarts of a plan delete; none if there are none."""
    steps = [step for step in plan.steps if isinstance(step, RestartEngine | UpgradeEngine)]
    gone = [f"{name} on {s.host}" for s in steps for name in s.deletes]
    return [f"The restart DELETES these, because they run with --rm: {', '.join(gone)}."] if gone else []
