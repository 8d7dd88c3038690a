"""Can each engine use a cluster store, and would our flags conflict with its other settings?"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from posixpath import basename

from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, version
from overweave.core.findings import Finding, error
from overweave.core.printable import one_line
from overweave.overlay.dead_engine import after_an_upgrade, lacks_a_store
from overweave.overlay.preflight.engine import how_to_leave
from overweave.overlay.preflight.no_engine import missing
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.docker_unit import DROP_IN, Unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

SWARM_INSTEAD = "use the engines' own swarm instead: `--backend swarm`"


def store_support(facts: FleetFacts) -> list[Finding]:
    return [finding for name in facts.fleet.names for finding in _store_support(facts, facts.hosts[name])]


def _store_support(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    store, engine = facts.fleet.store, host.engine
    offer = facts.docker_offers.get(host.name)
    if offer and offer.version and version(offer.version) >= FIRST_WITHOUT_A_STORE:
        seen = f"{host.package_manager} would install Docker {offer.version}, which has no cluster store"
        fix = f"install Docker 20.10 yourself, or {SWARM_INSTEAD}"
        yield error("engine.version", seen, matters="it was removed after 20.10", fix=fix, host=host.name)
    elif isinstance(engine, Absent) or isinstance(host.unit, Absent):
        yield from missing(facts, host)
    elif lacks_a_store(engine):
        seen = f"Docker {engine.version} has no cluster store"
        fix = after_an_upgrade(facts, host) or SWARM_INSTEAD
        yield error("engine.version", seen, matters="it was removed after 20.10", fix=fix, host=host.name)
    elif not engine.speaks(store.kind):
        example = "" if store.in_etcd else ", as Debian 12's is"
        seen = f"this Docker {engine.version} was built without {store.title}{example}"
        either = "use etcd or the engines' own swarm instead: `--backend etcd` or `--backend swarm`"
        fix = either if engine.speaks_etcd else SWARM_INSTEAD
        yield error(f"engine.{store.kind}", seen, fix=fix, host=host.name)
    elif engine.swarm:
        seen = "the engine is in swarm mode, which forbids a cluster store"
        fix = f"use it: `--backend swarm`; or, {how_to_leave(host)}"
        yield error("engine.swarm", seen, fix=fix, host=host.name)


KEYS = ("cluster-store", "cluster-advertise", "cluster-store-opts")
MERGED = "runtimes"
"""An engine merges this one if it is given in both places (docker/docker, skipDuplicates in
daemon/config)."""
SHORT = {
    "-H": "host",
    "-D": "debug",
    "-l": "log-level",
    "-s": "storage-driver",
    "-G": "group",
    "-p": "pidfile",
    "-b": "bridge",
    "-g": "graph",
}
LISTED = {
    "add-runtime": "runtimes",
    "authorization-plugin": "authorization-plugins",
    "cluster-store-opt": "cluster-store-opts",
    "default-address-pool": "default-address-pools",
    "default-ulimit": "default-ulimits",
    "dns-opt": "dns-opts",
    "exec-opt": "exec-opts",
    "graph": "data-root",
    "host": "hosts",
    "insecure-registry": "insecure-registries",
    "label": "labels",
    "log-opt": "log-opts",
    "node-generic-resource": "node-generic-resources",
    "registry-mirror": "registry-mirrors",
    "storage-opt": "storage-opts",
}
"""Flags that may be given several times, with the key of daemon.json that holds all of their values."""


def configurations(facts: FleetFacts) -> list[Finding]:
    return [
        replace(found, host=name) for name in facts.fleet.names for found in _conflicts(facts.hosts[name])
    ]


def _conflicts(host: HostFacts) -> Iterator[Finding]:
    unit, settings = host.unit, host.daemon_json.settings
    if isinstance(unit, Absent):
        return
    if host.daemon_json.error:
        fix = "correct the file before the engine restarts: it would not start"
        yield error("configuration.daemon-json", host.daemon_json.error, fix=fix)
        return
    for key in (key for key in KEYS if key in settings):
        yield error(
            "configuration.daemon-json",
            f"{key} is set in /etc/docker/daemon.json",
            matters="Overweave gives it as a flag, and with both the engine does not start",
            fix=f"remove {key} from /etc/docker/daemon.json",
        )
    for key in sorted((settings.keys() & flags(unit)) - {*KEYS, MERGED}):
        yield error(
            "configuration.conflict",
            f"{one_line(key, 60)} is given both as a flag and in /etc/docker/daemon.json",
            matters="the engine would not start again (moby/moby#25471)",
            fix=f"remove it from one of them: see `systemctl cat docker` and {one_line(key, 60)} in "
            "/etc/docker/daemon.json",
        )
    if "--cluster-" in unit.exec_start or any(key.startswith("cluster-") for key in flags(unit)):
        seen = "docker.service or its environment file sets --cluster- flags that Overweave did not write"
        fix = "remove them: see `systemctl cat docker` and /etc/default/docker"
        yield error("configuration.flags", seen, fix=fix)
    if not unit.exec_start:
        yield error("configuration.unit", "docker.service has no ExecStart", fix="see `systemctl cat docker`")
    if unit.always_overridden:
        seen = f"{unit.overridden_by} sets ExecStart, and overrides Overweave's drop-in"
        yield error("configuration.unit", seen, fix=f"give it a name that sorts before {basename(DROP_IN)}")


def flags(unit: Unit) -> set[str]:
    """The flags of ExecStart, named like the keys of daemon.json."""
    variables = {}
    for line in unit.environment.splitlines():
        key, _, value = line.strip().partition("=")
        variables[key] = " ".join(_split_words(value))
    keys = set()
    for word in _split_words(unit.exec_start)[1:]:
        name = re.fullmatch(r"\$\{?(\w+)\}?", word)
        for flag in _split_words(variables.get(name[1], "")) if name else [word]:
            long = flag.startswith("--")
            if key := flag[2:].partition("=")[0] if long else SHORT.get(flag[:2], ""):
                keys |= {key, LISTED.get(key, key)}
    return keys


def _split_words(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()
