"""Can each engine have a cluster store?"""

from __future__ import annotations

from overweave.backends.swarm.preflight.swarm_nodes import how_to_leave
from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, version
from overweave.core.findings import Finding, error
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.docker_unit import STORE_FLAG
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.journal import DOCKER_20_10_AGAIN, OTHER_WAYS_OUT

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


def lacks_a_store(engine: Engine) -> bool:
    return version(engine.version) >= FIRST_WITHOUT_A_STORE


def after_an_upgrade(facts: FleetFacts, host: HostFacts) -> str:
    """The ways out for an engine that has no cluster store but still gets the flags for one, and so does not
    start. "" for any other engine."""
    if not isinstance(host.engine, Engine) or isinstance(host.unit, Absent):
        return ""
    if not lacks_a_store(host.engine) or STORE_FLAG not in host.unit.drop_in:
        return ""
    engines = [other.engine for other in facts.hosts.values() if isinstance(other.engine, Engine)]
    if facts.fleet.store.in_etcd or all(map(lacks_a_store, engines)):
        anew = "`fab destroy-overlay`, then `fab deploy-overlay --backend swarm`"
        return f"{DOCKER_20_10_AGAIN}; if you can't, make the overlay anew in a swarm: {anew}"
    return f"{DOCKER_20_10_AGAIN}; {OTHER_WAYS_OUT}"


def missing(host: HostFacts) -> list[Finding]:
    """Docker is not installed, or something other than docker.service runs it."""
    if isinstance(host.engine, Absent):
        return [
            error(
                "engine.installed",
                host.engine.why,
                host=host.name,
                fix="install Docker; on Debian: `apt-get install docker.io`",
            )
        ]
    if isinstance(host.unit, Absent):
        return [
            error(
                "engine.unit",
                f"docker.service does not run Docker: {host.unit.why}",
                host=host.name,
                fix="install Docker from a package that has that unit; the one of snap has none",
            )
        ]
    return []
