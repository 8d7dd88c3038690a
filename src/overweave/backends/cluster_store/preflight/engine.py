"""Can each engine have a cluster store?"""

from __future__ import annotations

from overweave.core.findings import Finding, error
from overweave.overlay.dead_engine import after_an_upgrade, lacks_a_store
from overweave.overlay.preflight.engine import how_to_leave, missing
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

SWARM_INSTEAD = "use the engines' own swarm instead: `--backend swarm`"


def store_support(facts: FleetFacts) -> list[Finding]:
    return [finding for name in facts.fleet.names for finding in _store_support(facts, facts.hosts[name])]


def _store_support(facts: FleetFacts, host: HostFacts) -> list[Finding]:
    fleet, engine = facts.fleet, host.engine
    if isinstance(engine, Absent) or isinstance(host.unit, Absent):
        return missing(host)
    if lacks_a_store(engine):
        return [
            error(
                "engine.version",
                f"Docker {engine.version} has no cluster store",
                matters="it was removed after 20.10",
                host=host.name,
                fix=after_an_upgrade(facts, host) or SWARM_INSTEAD,
            )
        ]
    if not engine.speaks(fleet.store.kind):
        example = "" if fleet.store.in_etcd else ", as Debian 12's is"
        return [
            error(
                f"engine.{fleet.store.kind}",
                f"this Docker {engine.version} was built without {fleet.store.title}{example}",
                host=host.name,
                fix="use etcd or the engines' own swarm instead: `--backend etcd` or `--backend swarm`"
                if engine.speaks_etcd
                else SWARM_INSTEAD,
            )
        ]
    if engine.swarm:
        return [
            error(
                "engine.swarm",
                "the engine is in swarm mode, which forbids a cluster store",
                host=host.name,
                fix=f"use it: `--backend swarm`; or, {how_to_leave(host)}",
            )
        ]
    return []
