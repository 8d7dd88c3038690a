"""Engines that restart or are upgraded one after the other."""

from __future__ import annotations

from collections.abc import Callable, Collection

from overweave.core.engine_versions import version as version_of
from overweave.core.errors import UsageError, refuse
from overweave.remote.facts.absent import Absent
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

from .backend import backend_of
from .restarts import restart, upgrade
from .session import Session


def make_rolling_restart(session: Session, facts: FleetFacts) -> list[Plan]:
    """One plan for each host: restart the engine, and join the gossip again. The store's hosts or the
    managers come last."""
    return _in_turn(facts, lambda name, engine: restart(name, "it was asked for", engine), facts.hosts)


def make_rolling_upgrade(session: Session, facts: FleetFacts, command: str, version: str) -> list[Plan]:
    """As `make_rolling_restart`, for hosts whose engine has another version than ``version``, which
    ``command`` installs.

    Raises `UsageError` if ``version`` is not valid, and `Refused` if such an engine can't use the fleet's
    backend.
    """
    fleet = session.fleet
    if not version_of(version):
        raise UsageError(f"--to {version}: this is not a version of Docker", hint="for example --to 20.10.24")
    refuse(backend_of(fleet).refuse_version(version))
    outdated = [
        name
        for name in fleet.names
        if not isinstance(engine := facts.hosts[name].engine, Engine)
        or not is_version(engine.version, version)
    ]
    return _in_turn(
        facts,
        lambda name, engine: upgrade(name, "its engine is another one", command, version, engine),
        outdated,
    )


def _in_turn(
    facts: FleetFacts,
    step: Callable[[str, Engine | Absent], RestartEngine | UpgradeEngine],
    names: Collection[str],
) -> list[Plan]:
    """One plan for each of these hosts. ``step`` makes the step for its engine."""
    fleet = facts.fleet
    last, gossip = fleet.control_plane, backend_of(fleet).gossip_to_join(facts)
    plans = []
    for name in [*(name for name in fleet.names if name not in last), *last]:
        if name not in names:
            continue
        first = step(name, facts.hosts[name].engine)
        waits = name in fleet.servers and fleet.store.in_engine
        leader = [AwaitLeader(name, "the store restarts with its engine")] if waits else []
        joins = [JoinGossip("", "an engine restarted", gossip)] if gossip else []
        # The containers of one host must run again before those of the next one stop.
        gate = PassGate("", "its engine restarts", (name,), {}, {}, {name: first.stops})
        plans.append(
            make_plan(
                Stage("engine", (first, *leader)), Stage("gossip", tuple(joins)), Stage("gate", (gate,))
            )
        )
    return plans
