"""Known faults of the engines' versions, and what an upgrade changes: templates/advisories.txt."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping
from functools import cache

from overweave.core.engine_versions import version
from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED, VXLAN_PORT
from overweave.core.render import script
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.firewall.remedy import OF_FIREWALLD

Version = tuple[int, ...]
UPGRADE = "upgrade"
LATEST = (sys.maxsize,)


@frozen
class Advisory:
    """``versions`` are ranges: the first that has it, and the first without. It does harm only ``where`` all
    of some conditions hold: `CONDITIONS`, or the backend's. ``seen`` continues "Docker 1.2.3 …"."""

    versions: tuple[tuple[Version, Version], ...]
    where: frozenset[str]
    severity: Severity
    seen: str
    sources: str
    fix: str

    def covers(self, engine: Version) -> bool:
        return bool(engine) and any(first <= engine < fixed for first, fixed in self.versions)

    def may_cover(self, begin: Version) -> bool:
        """Whether it covers any version that begins so."""
        return any(first <= begin + LATEST and (*begin, 0, 0)[:3] < fixed for first, fixed in self.versions)

    def harms(self, facts: FleetFacts, host: str, given: str = "") -> bool:
        """``given`` is a condition that is taken to hold."""
        left = self.where - {given} - backend_of(facts.fleet).checks.conditions(facts.fleet)
        return all(name in CONDITIONS and CONDITIONS[name](facts, host, self) for name in left)

    def finding(self, engine: str, host: str = "") -> Finding:
        check = "engine.encryption" if ENCRYPTED in self.where else "engine.advisory"
        return Finding(check, self.severity, f"Docker {engine} {self.seen}", self.sources, self.fix, host)


def _beside_others(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    return any(not advisory.covers(version(engine.version)) for _, engine in _engines(facts))


def _under_firewalld(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    """Whether firewalld removes the rules of others when it reloads. It does so with iptables, with direct
    rules, and up to 1.x also with nftables."""
    if not (machine := facts.machines.get(host)):
        return False
    chains = [name for table in machine.firewall.tables for name in table.chains]
    is_old = "filter_INPUT_ZONES" in chains and not machine.reload.backported
    return is_old or machine.reload.direct or any(map(OF_FIREWALLD.fullmatch, chains))


def _locks(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    wanted = facts.fleet.swarm.autolock
    return bool(facts.swarm and facts.swarm.cluster.autolock) if wanted is None else wanted


def _has_aliases(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    contents = facts.swarm.contents if facts.swarm else None
    return contents is not None and any(service.aliases for service in contents.services)


CONDITIONS: Mapping[str, Callable[[FleetFacts, str, Advisory], bool]] = {
    "any": lambda *_: True,
    "mixed": _beside_others,
    "port": lambda facts, *_: vxlan_port(facts) != VXLAN_PORT,
    "firewalld": _under_firewalld,
    "autolock": _locks,
    "aliases": _has_aliases,
    UPGRADE: lambda *_: False,
}


@cache
def table() -> tuple[Advisory, ...]:
    lines = script("advisories.txt").splitlines()
    return tuple(_parse(line) for line in lines if line.strip() and not line.startswith("#"))


def _parse(line: str) -> Advisory:
    versions, where, severity, seen, sources, fix = (cell.strip() for cell in line.split("|"))
    ends = (word.split("..") for word in versions.split())
    ranges = tuple((version(first), version(fixed) or LATEST) for first, fixed in ends)
    return Advisory(ranges, frozenset(where.split()), Severity(severity), seen, sources, fix)


def engines(facts: FleetFacts, given: str = "") -> list[Finding]:
    """What is known to harm this fleet's overlay; with ``given``, what would under this condition."""
    return [
        advisory.finding(engine.version, name)
        for advisory in table()
        if not given or given in advisory.where
        for name, engine in _engines(facts)
        if advisory.covers(version(engine.version)) and advisory.harms(facts, name, given)
    ]


def of_upgrade(facts: FleetFacts, to: str) -> list[Finding]:
    """What some host would get with a version, and does not have now. The end of ``to`` may be left out."""
    wanted = version(to)
    findings = []
    for advisory in table():
        new = (name for name, engine in _engines(facts) if not advisory.covers(version(engine.version)))
        if advisory.may_cover(wanted) and any(advisory.harms(facts, name, UPGRADE) for name in new):
            is_sure = advisory.covers((*wanted, 0, 0)[:3]) and advisory.covers(wanted + LATEST)
            findings.append(advisory.finding(to if is_sure else f"{to}, in some releases,"))
    return findings


def _engines(facts: FleetFacts) -> Iterator[tuple[str, Engine]]:
    return ((name, facts.engines[name]) for name in facts.fleet.names if name in facts.engines)
