"""Engines that restart or are upgraded one after the other."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from overweave.core.engine_versions import parse_docker_version
from overweave.core.errors import UsageError
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import require_advertise_addresses
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    AwaitLeader,
    JoinGossip,
    PassGate,
    Plan,
    RestartEngine,
    Stage,
    UpgradeEngine,
    make_plan,
    matches_version,
)

from .restarts import list_auto_remove_containers, list_user_containers, make_restart_step


def make_rolling_restart(session: Session, facts: FleetFacts) -> list[Plan]:
    """Return one plan for each host, which restarts its engine and rejoins the gossip. The store's hosts or
    the managers come last."""
    return plan_restarts(facts, facts.hosts, "it was asked for")


def plan_restarts(facts: FleetFacts, names: Iterable[str], why: str) -> list[Plan]:
    """Return the plans of `make_rolling_restart` for some hosts."""
    return _plan_host_by_host(facts, {n: make_restart_step(n, why, facts.hosts[n].engine) for n in names})


def make_rolling_upgrade(session: Session, facts: FleetFacts, command: str, version: str) -> list[Plan]:
    """Return one upgrade plan for each host whose engine is not at ``version``, in the order of
    `make_rolling_restart`.

    ``command`` installs that version. Raises `UsageError` if ``version`` is not valid.
    """
    if not parse_docker_version(version):
        raise UsageError(f"--to {version}: this is not a version of Docker", hint="for example --to 20.10.24")
    steps = {}
    for name, host in facts.hosts.items():
        engine = host.engine
        if not isinstance(engine, Engine) or not matches_version(engine.version, version):
            why = "its engine is another one"
            steps[name] = UpgradeEngine(
                name, why, command, version, list_user_containers(engine), list_auto_remove_containers(engine)
            )
    return _plan_host_by_host(facts, steps)


def _plan_host_by_host(facts: FleetFacts, steps: Mapping[str, RestartEngine | UpgradeEngine]) -> list[Plan]:
    """Wrap each host's step in a plan that waits for the host to recover. The control plane's hosts come
    last."""
    fleet = facts.fleet
    registered = require_advertise_addresses(facts) if backend_of(fleet).traits.engines_register else {}
    control_hosts, gossip = fleet.control_plane, {name: own.address for name, own in registered.items()}
    plans = []
    for name in sorted(
        (name for name in fleet.names if name in steps), key=lambda name: name in control_hosts
    ):
        engine_step = steps[name]
        restarts_store = name in fleet.servers and fleet.store.runs_as_container
        leader = [AwaitLeader(name, "the store restarts with its engine")] if restarts_store else []
        joins = [JoinGossip("", "an engine restarted", gossip)] if gossip else []
        # The containers of one host must run again before those of the next one stop.
        gate = PassGate("", "its engine restarts", (name,), {}, {}, {name: engine_step.stops})
        engine = Stage("engine", (engine_step, *leader))
        plans.append(make_plan(engine, Stage("gossip", tuple(joins)), Stage("gate", (gate,))))
    return plans
