"""Can each engine use a cluster store, and would our flags conflict with its other settings?"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from posixpath import basename

from overweave.checks.preflight.engine import format_swarm_leave_hint
from overweave.checks.preflight.no_engine import check_missing_engine
from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, parse_docker_version
from overweave.core.errors import Refused
from overweave.core.findings import Finding, error
from overweave.core.printable import to_safe_line
from overweave.network.engines.dead_engine import lacks_cluster_store_support, suggest_upgrade_remedy
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.docker_unit import DROP_IN, DockerUnit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

USE_SWARM_HINT = "use the engines' own swarm instead: `--backend swarm`"


def check_store_support(facts: FleetFacts) -> list[Finding]:
    """Return an error for each host whose engine can't use the wanted kind of cluster store."""
    return [
        finding
        for name in facts.fleet.names
        for finding in _check_host_store_support(facts, facts.hosts[name])
    ]


def require_version_with_store(version: str) -> None:
    """Raise `Refused` if engines that are upgraded to this version could no longer use a cluster store."""
    if parse_docker_version(version) >= FIRST_WITHOUT_A_STORE:
        raise Refused(
            f"Docker {version} has no cluster store, and would not start with the flags for it",
            hint="`overweave runbook.leave-cluster-store` moves the fleet to a swarm first",
        )


def _check_host_store_support(facts: FleetFacts, host: HostFacts) -> Iterator[Finding]:
    """Yield an error if a host's Docker is missing, too new for a cluster store, built without it, or in
    swarm mode."""
    store, engine = facts.fleet.store, host.engine
    offer = facts.docker_offers.get(host.name)
    if offer and offer.version and parse_docker_version(offer.version) >= FIRST_WITHOUT_A_STORE:
        message = f"{host.package_manager} would install Docker {offer.version}, which has no cluster store"
        fix = f"install Docker 20.10 yourself, or {USE_SWARM_HINT}"
        yield error("engine.version", message, matters="it was removed after 20.10", fix=fix, host=host.name)
    elif isinstance(engine, Absent) or isinstance(host.unit, Absent):
        yield from check_missing_engine(facts, host)
    elif lacks_cluster_store_support(engine):
        message = f"Docker {engine.version} has no cluster store"
        fix = suggest_upgrade_remedy(facts, host) or USE_SWARM_HINT
        yield error("engine.version", message, matters="it was removed after 20.10", fix=fix, host=host.name)
    elif not engine.speaks(store.kind):
        example = "" if store.is_etcd else ", as Debian 12's is"
        message = f"this Docker {engine.version} was built without {store.title}{example}"
        etcd_or_swarm_hint = (
            "use etcd or the engines' own swarm instead: `--backend etcd` or `--backend swarm`"
        )
        fix = etcd_or_swarm_hint if engine.speaks_etcd else USE_SWARM_HINT
        yield error(f"engine.{store.kind}", message, fix=fix, host=host.name)
    elif engine.swarm:
        message = "the engine is in swarm mode, which forbids a cluster store"
        fix = f"use it: `--backend swarm`; or, {format_swarm_leave_hint(host)}"
        yield error("engine.swarm", message, fix=fix, host=host.name)


CLUSTER_KEYS = ("cluster-store", "cluster-advertise", "cluster-store-opts")
MERGED_KEY = "runtimes"
"""The key that an engine merges if it is given both as a flag and in daemon.json (docker/docker,
skipDuplicates in daemon/config)."""
SHORT_FLAG_NAMES = {
    "-H": "host",
    "-D": "debug",
    "-l": "log-level",
    "-s": "storage-driver",
    "-G": "group",
    "-p": "pidfile",
    "-b": "bridge",
    "-g": "graph",
}
REPEATABLE_FLAG_KEYS = {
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


def check_engine_configs(facts: FleetFacts) -> list[Finding]:
    """Return an error for each setting in daemon.json or docker.service that conflicts with the cluster flags
    or would prevent a restart."""
    return [
        replace(finding, host=name)
        for name in facts.fleet.names
        for finding in _check_config_conflicts(facts.hosts[name])
    ]


def _check_config_conflicts(host: HostFacts) -> Iterator[Finding]:
    """Yield an error for each setting in a host's daemon.json or docker.service that would defeat the cluster
    flags or a restart."""
    unit, settings = host.unit, host.daemon_json.settings
    if isinstance(unit, Absent):
        return
    if host.daemon_json.error:
        fix = "correct the file before the engine restarts: it would not start"
        yield error("configuration.daemon-json", host.daemon_json.error, fix=fix)
        return
    for key in (key for key in CLUSTER_KEYS if key in settings):
        yield error(
            "configuration.daemon-json",
            f"{key} is set in /etc/docker/daemon.json",
            matters="Overweave gives it as a flag, and with both the engine does not start",
            fix=f"remove {key} from /etc/docker/daemon.json",
        )
    for key in sorted((settings.keys() & parse_exec_start_flags(unit)) - {*CLUSTER_KEYS, MERGED_KEY}):
        yield error(
            "configuration.conflict",
            f"{to_safe_line(key, 60)} is given both as a flag and in /etc/docker/daemon.json",
            matters="the engine would not start again (moby/moby#25471)",
            fix=f"remove it from one of them: see `systemctl cat docker` and {to_safe_line(key, 60)} in "
            "/etc/docker/daemon.json",
        )
    if "--cluster-" in unit.exec_start or any(
        key.startswith("cluster-") for key in parse_exec_start_flags(unit)
    ):
        message = "docker.service or its environment file sets --cluster- flags that Overweave did not write"
        fix = "remove them: see `systemctl cat docker` and /etc/default/docker"
        yield error("configuration.flags", message, fix=fix)
    if not unit.exec_start:
        yield error("configuration.unit", "docker.service has no ExecStart", fix="see `systemctl cat docker`")
    if unit.always_overridden:
        message = f"{unit.overridden_by} sets ExecStart, and overrides Overweave's drop-in"
        yield error(
            "configuration.unit", message, fix=f"give it a name that sorts before {basename(DROP_IN)}"
        )


def parse_exec_start_flags(unit: DockerUnit) -> set[str]:
    """Return the flags of ExecStart, named like the keys of daemon.json."""
    variables = {}
    for line in unit.environment.splitlines():
        key, _, value = line.strip().partition("=")
        variables[key] = " ".join(_split_words(value))
    keys = set()
    for word in _split_words(unit.exec_start)[1:]:
        variable_match = re.fullmatch(r"\$\{?(\w+)\}?", word)
        for flag in _split_words(variables.get(variable_match[1], "")) if variable_match else [word]:
            is_long = flag.startswith("--")
            if key := flag[2:].partition("=")[0] if is_long else SHORT_FLAG_NAMES.get(flag[:2], ""):
                keys |= {key, REPEATABLE_FLAG_KEYS.get(key, key)}
    return keys


def _split_words(text: str) -> list[str]:
    """Split text as a shell would, or at whitespace if its quoting is broken."""
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()
