"""Engines that restart or are upgraded one after the other."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.engine_versions import version as version_of
from overweave.core.errors import UsageError, refuse
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    AwaitLeader,
    JoinGossip,
    PassGate,
    Plan,
    RestartEngine,
    Stage,
    UpgradeEngine,
    is_version,
    make_plan,
)

from .interface.lookup import backend_of
from .network import users_containers
from .restarts import deleted, restart
from .session import Session


def make_rolling_restart(session: Session, facts: FleetFacts) -> list[Plan]:
    """One plan for each host: restart the engine, and join the gossip again. The store's hosts or the
    managers come last."""
    return _in_turn(
        facts, {n: restart(n, "it was asked for", host.engine) for n, host in facts.hosts.items()}
    )


def make_rolling_upgrade(session: Session, facts: FleetFacts, command: str, version: str) -> list[Plan]:
    """As `make_rolling_restart`, for hosts whose engine has another version than ``version``, which
    ``command`` installs.

    Raises `UsageError` if ``version`` is not valid, and `Refused` if such an engine can't use the fleet's
    backend.
    """
    if not version_of(version):
        raise UsageError(f"--to {version}: this is not a version of Docker", hint="for example --to 20.10.24")
    refuse(backend_of(session.fleet).refuse_version(version))
    steps = {}
    for name, host in facts.hosts.items():
        engine = host.engine
        if not isinstance(engine, Engine) or not is_version(engine.version, version):
            why = "its engine is another one"
            steps[name] = UpgradeEngine(
                name, why, command, version, users_containers(engine), deleted(engine)
            )
    return _in_turn(facts, steps)


def _in_turn(facts: FleetFacts, steps: Mapping[str, RestartEngine | UpgradeEngine]) -> list[Plan]:
    """One plan around the step of each host."""
    fleet = facts.fleet
    last, gossip = fleet.control_plane, backend_of(fleet).gossip_to_join(facts)
    plans = []
    for name in sorted((name for name in fleet.names if name in steps), key=lambda name: name in last):
        first = steps[name]
        waits = name in fleet.servers and fleet.store.in_engine
        leader = [AwaitLeader(name, "the store restarts with its engine")] if waits else []
        joins = [JoinGossip("", "an engine restarted", gossip)] if gossip else []
        # The containers of one host must run again before those of the next one stop.
        gate = PassGate("", "its engine restarts", (name,), {}, {}, {name: first.stops})
        engine = Stage("engine", (first, *leader))
        plans.append(make_plan(engine, Stage("gossip", tuple(joins)), Stage("gate", (gate,))))
    return plans
