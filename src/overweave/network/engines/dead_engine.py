"""What helps an engine that has died. All tasks give the same remedy."""

from __future__ import annotations

import re
import shlex

from overweave.agent.model.docker_insides import DATA_ROOT, SWARM_FOLDER
from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, parse_docker_version
from overweave.core.findings import Finding, error, warning
from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.docker.docker_unit import STORE_FLAG, DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.journal import (
    RAFT_DAMAGED,
    REINSTALL_DOCKER_20_10,
    START_ENGINE_COMMAND,
    find_logged_causes,
)

from .needs import get_lack


def get_fatal_log_line(host: HostFacts) -> str:
    """Return the log line with which a host's engine died, or "" if there is none."""
    return host.engine.last_words if isinstance(host.engine, Engine) else ""


def suggest_engine_remedy(facts: FleetFacts, name: str, *, next_step: str = "`overweave repair`") -> str:
    """Return the remedy for a host whose engine has died or lacks what it needs to start, else "".
    ``next_step`` is what to do once the engine is up."""
    host = facts.hosts[name]
    if (lack := get_lack(host)) and not (host.running or lack.is_of_disk):
        return lack.fix
    if not (line := get_fatal_log_line(host)):
        return ""
    if re.search(RAFT_DAMAGED, line):
        return _suggest_raft_log_remedy(facts, host, next_step)
    if upgraded := suggest_upgrade_remedy(facts, host):
        return upgraded
    known_causes = find_logged_causes(line)
    first_step = known_causes[0].remedy if known_causes else "correct what that line names"
    return (
        first_step
        if "systemctl start docker" in first_step
        else f"{first_step}; then `{START_ENGINE_COMMAND}`"
    )


def lacks_cluster_store_support(engine: Engine) -> bool:
    return parse_docker_version(engine.version) >= FIRST_WITHOUT_A_STORE


def suggest_upgrade_remedy(facts: FleetFacts, host: HostFacts) -> str:
    """Return the remedy for an upgraded engine that supports no cluster store but still gets the flags for
    one, and so does not start. Return "" for any other engine."""
    if not (
        isinstance(host.engine, Engine)
        and lacks_cluster_store_support(host.engine)
        and STORE_FLAG in host.drop_in
    ):
        return ""
    engines = facts.engines.values()
    if not backend_of(facts.fleet).checks.can_migrate(facts.fleet) or all(
        map(lacks_cluster_store_support, engines)
    ):
        recreate_commands = "`overweave destroy-overlay`, then `overweave deploy-overlay --backend swarm`"
        return f"{REINSTALL_DOCKER_20_10}; if you can't, recreate the overlay in a swarm: {recreate_commands}"
    return (
        f"{REINSTALL_DOCKER_20_10}; if you can't, and it runs no Consul server: delete "
        "/etc/systemd/system/docker.service.d/*-overweave.conf there, `systemctl daemon-reload`, start the "
        f"engine as above, `overweave migrate` the other hosts with -H, then `overweave add-host {host.name}`"
    )


def _suggest_raft_log_remedy(facts: FleetFacts, host: HostFacts, next_step: str) -> str:
    """Return advice for a Swarm manager whose engine died of a damaged Raft log. ``next_step`` is what to do
    once it runs."""
    if facts.led_swarm is None:
        return (
            "keep its raft log, because no other manager of this run has a leader. Name or "
            "start the other managers, and run this again; if most of them are lost for good, "
            "`overweave runbook.recover-lost-swarm --from HOST` goes on with one whose engine runs"
        )
    folder = shlex.quote(f"{_find_data_root(host)}/{SWARM_FOLDER}")
    return (
        "the other managers have a leader, so it can get their raft log. On the host: `systemctl stop "
        f"docker.socket docker; mv {folder} {folder}.broken-$(date +%s); {START_ENGINE_COMMAND}`; "
        f"then {next_step}"
    )


def _find_data_root(host: HostFacts) -> str:
    flag = (
        re.search(r"--data-root[= ](/\S+)", host.unit.exec_start)
        if isinstance(host.unit, DockerUnit)
        else None
    )
    return flag[1] if flag else str(host.daemon_json.settings.get("data-root") or DATA_ROOT)


def check_dead_engines(facts: FleetFacts) -> list[Finding]:
    """Report the Docker daemons that exited with a fatal log line.

    A damaged Raft log is an error, because a restart can't help. Any other cause is a warning: a
    deployment starts the daemon with Overweave's flags, and the cause may be gone by then.
    """
    return [
        (error if re.search(RAFT_DAMAGED, line) else warning)(
            "engine.died", f"the engine died with `{line}`", fix=suggest_engine_remedy(facts, name), host=name
        )
        for name in facts.fleet.names
        if (line := get_fatal_log_line(facts.hosts[name]))
    ]
