"""Is every host itself, and not a clone of another?"""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.findings import Finding, warning
from overweave.overlay.backend import backend_of
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts


def host_names(facts: FleetFacts) -> list[Finding]:
    fleet = facts.fleet
    by_name: dict[str, list[str]] = {}
    for name in fleet.names:
        by_name.setdefault(facts.hosts[name].identity.hostname, []).append(name)
    severity, matters = backend_of(fleet).checks.same_host_name
    return [
        Finding(
            "identity.host-name",
            severity,
            f"{' and '.join(names)} {'both' if len(names) == 2 else 'all'} have the host name '{hostname}'",
            matters=matters,
            fix="give each its own name: `hostnamectl set-hostname NAME` (docker/classicswarm#1573)",
        )
        for hostname, names in by_name.items()
        if len(names) > 1
    ]


def machine_ids(facts: FleetFacts) -> list[Finding]:
    return _clones(
        {name: facts.hosts[name].identity.machine_id for name in facts.fleet.names},
        "identity.machine-id",
        "machine-id",
        "one is a clone of the other: DHCP may give both the same address (moby/moby#19301)",
        "`rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` on it, and reboot",
    )


def engine_ids(facts: FleetFacts) -> list[Finding]:
    engines = {name: facts.hosts[name].engine for name in facts.fleet.names}
    return _clones(
        {name: engine.id for name, engine in engines.items() if isinstance(engine, Engine)},
        "identity.engine-id",
        "engine ID",
        "/etc/docker/key.json was copied from one to the other (moby/moby#19301, docker/classicswarm#1573)",
        "`rm /etc/docker/key.json && systemctl restart docker` on it",
    )


def _clones(ids: Mapping[str, str], check: str, what: str, matters: str, fix: str) -> list[Finding]:
    """A warning for each host that has the same ID as an earlier one."""
    firsts: dict[str, str] = {}
    findings = []
    for name, id_ in ids.items():
        if id_ and (first := firsts.setdefault(id_, name)) != name:
            findings.append(
                warning(check, f"it has the {what} of {first}", matters=matters, fix=fix, host=name)
            )
    return findings
