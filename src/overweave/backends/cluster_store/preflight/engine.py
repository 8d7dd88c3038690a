"""Can each engine use a cluster store, and would our flags conflict with its other settings?"""

from __future__ import annotations

import re
import shlex
from posixpath import basename

from overweave.core.findings import Finding, error
from overweave.core.printable import one_line
from overweave.overlay.dead_engine import after_an_upgrade, lacks_a_store
from overweave.overlay.preflight.engine import how_to_leave, missing
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.docker_unit import DROP_IN, Unit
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
    return [finding for name in facts.fleet.names for finding in _conflicting_settings(facts.hosts[name])]


def _conflicting_settings(host: HostFacts) -> list[Finding]:
    if isinstance(host.unit, Absent):
        return []
    if host.daemon_json.error:
        return [
            error(
                "configuration.daemon-json",
                host.daemon_json.error,
                host=host.name,
                fix="correct the file before the engine restarts: it would not start",
            )
        ]
    findings = [
        error(
            "configuration.daemon-json",
            f"{key} is set in /etc/docker/daemon.json",
            matters="Overweave gives it as a flag, and with both the engine does not start",
            host=host.name,
            fix=f"remove {key} from /etc/docker/daemon.json",
        )
        for key in KEYS
        if key in host.daemon_json.settings
    ]
    findings += [
        error(
            "configuration.conflict",
            f"{one_line(key, 60)} is given both as a flag and in /etc/docker/daemon.json",
            matters="the engine would not start again (moby/moby#25471)",
            fix=f"remove it from one of them: see `systemctl cat docker` and {one_line(key, 60)} in "
            "/etc/docker/daemon.json",
            host=host.name,
        )
        for key in sorted(host.daemon_json.settings.keys() & flags(host.unit))
        if key not in KEYS and key != MERGED
    ]
    if "--cluster-" in host.unit.exec_start or any(key.startswith("cluster-") for key in flags(host.unit)):
        findings.append(
            error(
                "configuration.flags",
                "docker.service or its environment file sets --cluster- flags that Overweave did not write",
                host=host.name,
                fix="remove them: see `systemctl cat docker` and /etc/default/docker",
            )
        )
    if not host.unit.exec_start:
        findings.append(
            error(
                "configuration.unit",
                "docker.service has no ExecStart",
                host=host.name,
                fix="see `systemctl cat docker`",
            )
        )
    if host.unit.always_overridden:
        findings.append(
            error(
                "configuration.unit",
                f"{host.unit.overridden_by} sets ExecStart, and overrides Overweave's drop-in",
                host=host.name,
                fix=f"give it a name that sorts before {basename(DROP_IN)}",
            )
        )
    return findings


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
