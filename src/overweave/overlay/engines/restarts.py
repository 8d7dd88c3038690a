"""Describes what an engine's restart, or the end of its swarm, does to its containers. Pure."""

from __future__ import annotations

import shlex

from overweave.core.declared_networks import BRIDGE
from overweave.core.model import OWN_LABELS
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import LeaveSwarm, Plan, RestartEngine, UpgradeEngine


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


def describe_lost_names(facts: FleetFacts, plan: Plan) -> list[str]:
    """Return a sentence for each host that leaves its swarm while containers run on its own bridges.

    The engine then forgets the names of all containers, on any network (moby#45144).
    """
    restarted = {step.host for step in plan.steps if isinstance(step, RestartEngine)}
    leaving = {step.host for step in plan.steps if isinstance(step, LeaveSwarm)} - restarted
    sentences = []
    for host in (host for host in facts.hosts.values() if host.name in leaving):
        # The default bridge has no names.
        bridges = {network.name for network in host.networks if network.driver == BRIDGE} - {BRIDGE}
        attached = {container.name for container in host.containers if bridges & {*container.networks}}
        if names := [name for name in list_user_containers(host.engine) if name in attached]:
            command = shlex.join(("docker", "restart", *names))
            sentences.append(
                f"{host.name} forgets the names of your containers as it leaves the swarm, so they can't "
                f"find each other: afterwards, run `{command}` there"
            )
    return sentences


def list_user_containers(engine: Engine | Absent) -> tuple[str, ...]:
    """List the names of the running and paused containers that Overweave did not create."""
    alive = (c for c in engine.containers if c.running or c.paused) if isinstance(engine, Engine) else ()
    return tuple(sorted(c.name for c in alive if OWN_LABELS.isdisjoint(c.labels)))
