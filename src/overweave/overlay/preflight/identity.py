"""Is every host itself, and not a clone of another?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.core.findings import Finding, warning
from overweave.core.grouping import grouped
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts


def host_names(facts: FleetFacts) -> Iterator[Finding]:
    fleet = facts.fleet
    by_name = grouped((facts.hosts[name].identity.hostname, name) for name in fleet.names)
    severity, matters = backend_of(fleet).checks.same_host_name
    for hostname, names in by_name.items():
        if len(names) > 1:
            both = "both" if len(names) == 2 else "all"
            yield Finding(
                "identity.host-name",
                severity,
                f"{' and '.join(names)} {both} have the host name '{hostname}'",
                matters=matters,
                fix="give each its own name: `hostnamectl set-hostname NAME` (docker/classicswarm#1573)",
            )


def machine_ids(facts: FleetFacts) -> Iterator[Finding]:
    return _clones(
        {name: facts.hosts[name].identity.machine_id for name in facts.fleet.names},
        "identity.machine-id",
        "machine-id",
        "one is a clone of the other: DHCP may give both the same address (moby/moby#19301)",
        "`rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` on it, and reboot",
    )


def engine_ids(facts: FleetFacts) -> Iterator[Finding]:
    return _clones(
        {name: facts.engines[name].id for name in facts.fleet.names if name in facts.engines},
        "identity.engine-id",
        "engine ID",
        "/etc/docker/key.json was copied from one to the other (moby/moby#19301, docker/classicswarm#1573)",
        "`rm /etc/docker/key.json && systemctl restart docker` on it",
    )


def _clones(ids: Mapping[str, str], check: str, what: str, matters: str, fix: str) -> Iterator[Finding]:
    """A warning for each host that has the same ID as an earlier one."""
    firsts: dict[str, str] = {}
    for name, id_ in ids.items():
        if id_ and (first := firsts.setdefault(id_, name)) != name:
            yield warning(check, f"it has the {what} of {first}", matters=matters, fix=fix, host=name)
