"""If the store is to run as a service: is Consul installed, and do the versions of all hosts fit?"""

from __future__ import annotations

import re
from collections.abc import Iterator

from overweave.core.findings import Finding, error, warning
from overweave.core.store_versions import unfit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import some

MOST = 2
"""How many minor versions apart the agents of one store may be, by Consul's upgrade instructions."""


def programs(facts: FleetFacts) -> list[Finding]:
    if facts.fleet.store.in_engine:
        return []
    return [*_not_installed(facts), *_too_old(facts), *_versions(facts)]


def _not_installed(facts: FleetFacts) -> Iterator[Finding]:
    for name in facts.fleet.agents:
        if not facts.hosts[name].service.program:
            yield error(
                "store.program",
                "Consul is not installed, and the store is to run as a service",
                host=name,
                fix="`apt-get install consul`, or remove `run_as: service` from the inventory",
            )


def _too_old(facts: FleetFacts) -> Iterator[Finding]:
    for name, version in facts.programs.items():
        if refused := unfit(facts.fleet.store.kind, version):
            yield error("store.version", refused.message, host=name, fix=refused.hint)


def _versions(facts: FleetFacts) -> Iterator[Finding]:
    by_version: dict[str, list[str]] = {}
    for name, version in facts.programs.items():
        if version:
            by_version.setdefault(version, []).append(name)
    known = sorted(by_version, key=_numbers)
    if len({_numbers(version)[:2] for version in known}) < 2:
        return
    old, new = _numbers(known[0]), _numbers(known[-1])
    seen = "hosts have Consul " + ", ".join(f"{version} ({some(by_version[version])})" for version in known)
    fix = "install the same version on all of them"
    if old[0] != new[0] or new[1] - old[1] > MOST:
        matters = "agents of such different versions don't understand each other"
        yield error("store.versions", seen, matters=matters, fix=fix)
    else:
        matters = "a store may have several versions only during an upgrade"
        yield warning("store.versions", seen, matters=matters, fix=fix)


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
