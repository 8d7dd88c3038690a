"""Plans new keys for the monitors and for a backend's agents."""

from __future__ import annotations

import secrets
from collections.abc import Mapping

from overweave.agent.runtime.fleet_keys import SPARE_KEYS_SUFFIX
from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.fleet.interface.lookup import describe_control_plane
from overweave.network.units import monitor
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.monitor import KEY as MONITOR_KEY
from overweave.remote.steps import Plan, RemoveFile, Stage, WriteSecret, abbreviate_names, make_plan


def plan_new_keys(facts: FleetFacts, agent_keys: Mapping[str, Secret]) -> Plan:
    """Plan to rotate the shared signing keys of the monitors, and the ``agent_keys`` by file path; empty if
    there are none. Raises `Refused` unless this run includes all hosts that hold them."""
    names, keys, monitor_update = facts.fleet.names, agent_keys, Plan()
    wanted = monitor.get_wanted_monitor(facts)
    if wanted and wanted.key and any(facts.hosts[name].monitor.there for name in names):
        # Monitors of an earlier version read their key only when they start.
        keys, monitor_update = {**keys, MONITOR_KEY: wanted.key}, monitor.plan_monitor_update(facts)
    if unnamed_hosts := _find_unnamed_holders(facts, keys):
        raise Refused(
            f"new keys would lock out hosts that were not named: {abbreviate_names(unnamed_hosts)}",
            hint=NAME_ALL_HOSTS,
        )
    new_keys = {path: Secret(secrets.token_hex(32)) for path in keys}
    old_and_new = {path: Secret(f"{keys[path].reveal()}\n{new_keys[path].reveal()}") for path in keys}
    files = [(name, path) for name in names for path in keys]
    accept = (
        WriteSecret(name, "it accepts both keys", path + SPARE_KEYS_SUFFIX, old_and_new[path])
        for name, path in files
    )
    use = (
        WriteSecret(name, "it signs with the new key", path, new_keys[path], there=True)
        for name, path in files
    )
    retire = (RemoveFile(name, "it refuses the old key", path + SPARE_KEYS_SUFFIX) for name, path in files)
    return make_plan(
        *monitor_update.stages,
        Stage("both keys", tuple(accept), guarded=True),
        Stage("new keys", tuple(use), guarded=True),
        Stage("old keys", tuple(retire), guarded=True),
    )


def _find_unnamed_holders(facts: FleetFacts, keys: Mapping[str, Secret]) -> list[str]:
    """List the hosts that hold one of these shared keys, but are not in this run's host list.

    Swarm nodes that never had a monitor don't count as holders of the monitors' key.
    """
    if keys.keys() - {MONITOR_KEY}:
        return list(describe_control_plane(facts).unnamed_engines)
    return monitor.list_unnamed_monitors(facts) if keys else []
