"""Is every host itself, and not a clone of another?"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping

from overweave.agent.model.docker_insides import DATA_ROOT, ENGINE_ID_FILE, KEY_FILE
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.engine_versions import FIRST_WITH_ENGINE_ID_FILE, parse_docker_version
from overweave.core.findings import Finding, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts


def check_unique_host_names(facts: FleetFacts) -> Iterator[Finding]:
    fleet = facts.fleet
    by_name = group_by_key((facts.hosts[name].identity.hostname, name) for name in fleet.names)
    severity, matters = backend_of(fleet).traits.same_host_name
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
        lambda _: (
            "`rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` on it, and reboot"
        ),
    )


def check_unique_engine_ids(facts: FleetFacts) -> Iterator[Finding]:
    return _report_duplicate_ids(
        {name: facts.engines[name].id for name in facts.fleet.names if name in facts.engines},
        "identity.engine-id",
        "engine ID",
        "the file with the ID was copied from one to the other (moby/moby#19301, docker/classicswarm#1573)",
        lambda name: _format_engine_id_fix(facts.engines[name]),
    )


def _format_engine_id_fix(engine: Engine) -> str:
    """Return the remedy that makes an engine generate a new ID."""
    # New engines must lose the key too: Docker 23 restores a missing engine-id from it (moby/moby#43555).
    files = [KEY_FILE]
    if parse_docker_version(engine.version) >= FIRST_WITH_ENGINE_ID_FILE:
        files.insert(0, f"{to_safe_line(engine.root, 300) or DATA_ROOT}/{ENGINE_ID_FILE}")
    return f"`rm -f {shlex.join(files)} && {RESTART_COMMAND}` on it"


def _report_duplicate_ids(
    ids: Mapping[str, str], check: str, id_kind: str, matters: str, format_fix: Callable[[str], str]
) -> Iterator[Finding]:
    """Yield a warning named ``check`` for each host in ``ids`` that has the same ID as an earlier one.
    ``matters`` describes the impact, and ``format_fix`` returns the remedy for a host name."""
    first_host_by_id: dict[str, str] = {}
    for name, id_ in ids.items():
        if id_ and (first := first_host_by_id.setdefault(id_, name)) != name:
            yield warning(
                check, f"it has the {id_kind} of {first}", matters=matters, fix=format_fix(name), host=name
            )
