"""What helps an engine that has died. All tasks give the same remedy."""

from __future__ import annotations

import re
import shlex

from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE, version
from overweave.core.findings import Finding, error, warning
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.docker_unit import STORE_FLAG, Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.journal import DOCKER_20_10_AGAIN, RAFT_DAMAGED, START_AGAIN, causes


def last_words(host: HostFacts) -> str:
    return host.engine.last_words if isinstance(host.engine, Engine) else ""


def remedy(facts: FleetFacts, name: str, *, then: str = "`fab repair`") -> str:
    """The remedy for a host whose engine has died, else "". ``then`` follows once the engine is up."""
    host = facts.hosts[name]
    if not (line := last_words(host)):
        return ""
    if re.search(RAFT_DAMAGED, line):
        return _for_raft_log(facts, host, then)
    if upgraded := after_an_upgrade(facts, host):
        return upgraded
    known = causes(line)
    first = known[0].remedy if known else "correct what that line names"
    return first if "systemctl start docker" in first else f"{first}; then `{START_AGAIN}`"


def lacks_a_store(engine: Engine) -> bool:
    return version(engine.version) >= FIRST_WITHOUT_A_STORE


def after_an_upgrade(facts: FleetFacts, host: HostFacts) -> str:
    """The remedy for an engine that has no cluster store but still gets the flags for one, and so does not
    start. "" for any other engine."""
    if not (isinstance(host.engine, Engine) and lacks_a_store(host.engine) and STORE_FLAG in host.drop_in):
        return ""
    engines = facts.engines.values()
    if not backend_of(facts.fleet).checks.can_migrate(facts.fleet) or all(map(lacks_a_store, engines)):
        anew = "`fab destroy-overlay`, then `fab deploy-overlay --backend swarm`"
        return f"{DOCKER_20_10_AGAIN}; if you can't, recreate the overlay in a swarm: {anew}"
    return (
        f"{DOCKER_20_10_AGAIN}; if you can't, and it runs no Consul server: delete "
        "/etc/systemd/system/docker.service.d/*-overweave.conf there, `systemctl daemon-reload`, start the "
        f"engine as above, `fab migrate` the other hosts with -H, then `fab add-host {host.name}`"
    )


def _for_raft_log(facts: FleetFacts, host: HostFacts, then: str) -> str:
    if facts.led_swarm is None:
        return (
            "keep its raft log, because no other manager of this run has a leader. Name or "
            "start the other managers, and run this again; if most of them are lost for good, "
            "`fab runbook.recover-lost-swarm --from HOST` goes on with one whose engine runs"
        )
    folder = shlex.quote(f"{_data_root(host)}/swarm")
    return (
        "the other managers have a leader, so it can get their raft log. On the host: `systemctl stop "
        f"docker.socket docker; mv {folder} {folder}.broken-$(date +%s); {START_AGAIN}`; then {then}"
    )


def _data_root(host: HostFacts) -> str:
    flag = re.search(r"--data-root[= ](/\S+)", host.unit.exec_start) if isinstance(host.unit, Unit) else None
    return flag[1] if flag else str(host.daemon_json.settings.get("data-root") or "/var/lib/docker")


def findings(facts: FleetFacts) -> list[Finding]:
    """A deployment starts engines that are down, with its own flags, and the cause may be gone by now. So
    this is an error only where a start is known not to help."""
    return [
        (error if re.search(RAFT_DAMAGED, line) else warning)(
            "engine.died", f"the engine died with `{line}`", fix=remedy(facts, name), host=name
        )
        for name in facts.fleet.names
        if (line := last_words(facts.hosts[name]))
    ]
