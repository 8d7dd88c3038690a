"""Plans new keys for the monitors and for a backend's agents."""

from __future__ import annotations

import secrets
from collections.abc import Mapping

from overweave.agent.fleet_keys import SPARE
from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.monitor import KEY as MONITOR_KEY
from overweave.remote.steps import Plan, RemoveFile, Stage, WriteSecret, make_plan, some

from . import monitor
from .interface.lookup import backend_of


def plan_new_keys(facts: FleetFacts) -> Plan:
    """Plan the rotation; empty if the fleet has no such key. Raises `Refused` unless all hosts are named."""
    backend, names = backend_of(facts.fleet), facts.fleet.names
    keys, first = backend.list_agent_keys(facts), Plan()
    wanted = monitor.wanted_monitor(facts)
    if wanted and wanted.key and any(facts.hosts[name].monitor.there for name in names):
        # Monitors of an earlier version read their key only when they start.
        keys, first = {**keys, MONITOR_KEY: wanted.key}, monitor.update(facts)
    if others := _find_unnamed_holders(facts, keys):
        raise Refused(
            f"new keys would lock out hosts that were not named: {some(others)}",
            hint="name all hosts; `fab remove-host NAME --dead` removes one that is gone",
        )
    new = {path: Secret(secrets.token_hex(32)) for path in keys}
    both = {path: Secret(f"{keys[path].reveal()}\n{new[path].reveal()}") for path in keys}
    files = [(name, path) for name in names for path in keys]
    accept = (WriteSecret(name, "it accepts both keys", path + SPARE, both[path]) for name, path in files)
    use = (
        WriteSecret(name, "it signs with the new key", path, new[path], there=True) for name, path in files
    )
    retire = (RemoveFile(name, "it refuses the old key", path + SPARE) for name, path in files)
    return make_plan(
        *first.stages,
        Stage("both keys", tuple(accept), guarded=True),
        Stage("new keys", tuple(use), guarded=True),
        Stage("old keys", tuple(retire), guarded=True),
    )


def _find_unnamed_holders(facts: FleetFacts, keys: Mapping[str, Secret]) -> list[str]:
    """A swarm may have further nodes that never had a monitor."""
    if keys.keys() - {MONITOR_KEY}:
        return list(backend_of(facts.fleet).checks.unnamed_engines(facts))
    return monitor.list_unnamed_monitors(facts) if keys else []
