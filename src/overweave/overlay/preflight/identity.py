"""Is every host itself, and not a clone of another?"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.core.findings import Finding, warning
from overweave.core.grouping import group_by_key
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts


def check_unique_host_names(facts: FleetFacts) -> Iterator[Finding]:
    fleet = facts.fleet
    by_name = group_by_key((facts.hosts[name].identity.hostname, name) for name in fleet.names)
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


def check_unique_machine_ids(facts: FleetFacts) -> Iterator[Finding]:
    return _report_duplicate_ids(
        {name: facts.hosts[name].identity.machine_id for name in facts.fleet.names},
        "identity.machine-id",
        "machine-id",
        "one is a clone of the other: DHCP may give both the same address (moby/moby#19301)",
        "`rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` on it, and reboot",
    )


def check_unique_engine_ids(facts: FleetFacts) -> Iterator[Finding]:
    return _report_duplicate_ids(
        {name: facts.engines[name].id for name in facts.fleet.names if name in facts.engines},
        "identity.engine-id",
        "engine ID",
        "/etc/docker/key.json was copied from one to the other (moby/moby#19301, docker/classicswarm#1573)",
        "`rm /etc/docker/key.json && systemctl restart docker` on it",
    )


def _report_duplicate_ids(
    ids: Mapping[str, str], check: str, id_kind: str, matters: str, fix: str
) -> Iterator[Finding]:
    """Yield a warning for each host that has the same ID as an earlier one."""
    first_host_by_id: dict[str, str] = {}
    for name, id_ in ids.items():
        if id_ and (first := first_host_by_id.setdefault(id_, name)) != name:
            yield warning(check, f"it has the {id_kind} of {first}", matters=matters, fix=fix, host=name)
