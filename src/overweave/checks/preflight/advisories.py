"""Known faults of the engines' versions, and what an upgrade changes: checks/preflight/advisories.txt."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping
from functools import cache

from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.core.engine_versions import NEWEST_TESTED, parse_docker_version
from overweave.core.findings import Finding, Severity, note
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED, VXLAN_PORT
from overweave.core.render import read_bundled_script
from overweave.fleet.interface.lookup import list_needs
from overweave.network.underlay.addresses import get_vxlan_port
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.firewall.remedy import FIREWALLD_DISPATCH_CHAIN

Version = tuple[int, ...]
UPGRADE_CONDITION = "upgrade"
MAX_VERSION = (sys.maxsize,)


@frozen
class Advisory:
    """A known fault or change of behaviour in some Docker versions.

    - ``versions``: the affected ranges, each as the first affected version and the first unaffected one.
    - ``where``: the names of the conditions that must all hold for the advisory to apply. They come from
      `CONDITIONS` or from the backend.
    - ``seen``: the text that follows "Docker 1.2.3" in the finding.
    """

    versions: tuple[tuple[Version, Version], ...]
    where: frozenset[str]
    severity: Severity
    seen: str
    sources: str
    fix: str

    def affects_version(self, engine: Version) -> bool:
        """Return whether this engine version is affected."""
        return bool(engine) and any(first <= engine < fixed for first, fixed in self.versions)

    def affects_version_prefix(self, prefix: Version) -> bool:
        """Return whether any version that starts with ``prefix`` is affected."""
        return any(
            first <= prefix + MAX_VERSION and (*prefix, 0, 0)[:3] < fixed for first, fixed in self.versions
        )

    def applies_to_host(self, facts: FleetFacts, host: str, assumed_condition: str = "") -> bool:
        """Return whether all conditions of the advisory hold on a host. ``assumed_condition`` is taken to
        hold."""
        remaining = self.where - {assumed_condition} - list_needs(facts).conditions
        return all(name in CONDITIONS and CONDITIONS[name](facts, host, self) for name in remaining)

    def finding(self, engine: str, host: str = "") -> Finding:
        """Build the finding that reports this advisory for an engine version."""
        check = "engine.encryption" if ENCRYPTED in self.where else "engine.advisory"
        return Finding(check, self.severity, f"Docker {engine} {self.seen}", self.sources, self.fix, host)


def _has_unaffected_engine(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    """Return whether any host in the fleet runs a Docker version that the advisory does not affect."""
    return any(
        not advisory.affects_version(parse_docker_version(engine.version))
        for _, engine in _iter_engines(facts)
    )


def _does_firewalld_flush_rules(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    """Return whether reloading firewalld on this host deletes other programs' rules, such as Docker's.
    That happens if firewalld uses its iptables backend, has direct rules, or is version 1.x or older."""
    if not (machine := facts.machines.get(host)):
        return False
    chains = [name for table in machine.firewall.tables for name in table.chains]
    is_old = "filter_INPUT_ZONES" in chains and not machine.reload.backported
    return is_old or machine.reload.direct or any(map(FIREWALLD_DISPATCH_CHAIN.fullmatch, chains))


def _is_autolock_enabled(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    """Return whether Swarm autolock is requested or, if the inventory does not say, already on."""
    wanted = facts.fleet.swarm.autolock
    return bool(facts.swarm and facts.swarm.cluster.autolock) if wanted is None else wanted


def _has_service_aliases(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    """Return whether any Swarm service has network aliases."""
    contents = facts.swarm.contents if facts.swarm else None
    return contents is not None and any(service.aliases for service in contents.services)


def _has_encrypted_further_network(facts: FleetFacts, host: str, advisory: Advisory) -> bool:
    return any(
        ENCRYPTED in n.options and DECLARED_NETWORK_LABEL in n.labels for n in facts.hosts[host].networks
    )


CONDITIONS: Mapping[str, Callable[[FleetFacts, str, Advisory], bool]] = {
    "any": lambda *_: True,
    "mixed": _has_unaffected_engine,
    "port": lambda facts, *_: get_vxlan_port(facts) != VXLAN_PORT,
    "firewalld": _does_firewalld_flush_rules,
    "autolock": _is_autolock_enabled,
    ENCRYPTED: _has_encrypted_further_network,
    "aliases": _has_service_aliases,
    UPGRADE_CONDITION: lambda *_: False,
}


@cache
def load_advisories() -> tuple[Advisory, ...]:
    """Load the known faults of Docker versions from the bundled advisories.txt."""
    lines = read_bundled_script("checks/preflight/advisories.txt").splitlines()
    return tuple(_parse_advisory(line) for line in lines if line.strip() and not line.startswith("#"))


def _parse_advisory(line: str) -> Advisory:
    versions, where, severity, seen, sources, fix = (cell.strip() for cell in line.split("|"))
    ends = (word.split("..") for word in versions.split())
    ranges = tuple(
        (parse_docker_version(first), parse_docker_version(fixed) or MAX_VERSION) for first, fixed in ends
    )
    return Advisory(ranges, frozenset(where.split()), Severity(severity), seen, sources, fix)


def check_engine_advisories(facts: FleetFacts, assumed_condition: str = "") -> list[Finding]:
    """Report the known faults of the engines' versions that affect this fleet's overlay.

    With ``assumed_condition``, report only those that would apply under that condition.
    """
    return [
        advisory.finding(engine.version, name)
        for advisory in load_advisories()
        if not assumed_condition or assumed_condition in advisory.where
        for name, engine in _iter_engines(facts)
        if advisory.affects_version(parse_docker_version(engine.version))
        and advisory.applies_to_host(facts, name, assumed_condition)
    ]


def check_engines_tested(facts: FleetFacts) -> Iterator[Finding]:
    """Note once for the whole fleet the versions of Docker that are newer than any that was tested."""
    versions = {engine.version for _, engine in _iter_engines(facts)}
    if newer := [version for version in versions if parse_docker_version(version)[:2] > NEWEST_TESTED]:
        yield note(
            "engine.untested",
            f"Docker {', '.join(sorted(newer, key=parse_docker_version))}: "
            f"this Overweave was tested up to {'.'.join(map(str, NEWEST_TESTED))}",
            matters="the proof still judges by packets, but `doctor` and `trace` may explain less",
            fix="look for a newer Overweave",
        )


def check_upgrade_advisories(facts: FleetFacts, target_version: str) -> list[Finding]:
    """Report the advisories that would newly affect some host after an upgrade. ``target_version`` may be a
    version prefix."""
    wanted = parse_docker_version(target_version)
    findings = []
    for advisory in load_advisories():
        unaffected_hosts = (
            name
            for name, engine in _iter_engines(facts)
            if not advisory.affects_version(parse_docker_version(engine.version))
        )
        if advisory.affects_version_prefix(wanted) and any(
            advisory.applies_to_host(facts, name, UPGRADE_CONDITION) for name in unaffected_hosts
        ):
            is_sure = advisory.affects_version((*wanted, 0, 0)[:3]) and advisory.affects_version(
                wanted + MAX_VERSION
            )
            findings.append(
                advisory.finding(target_version if is_sure else f"{target_version}, in some releases,")
            )
    return findings


def _iter_engines(facts: FleetFacts) -> Iterator[tuple[str, Engine]]:
    """Yield (host name, engine facts) for each host that has Docker, in the fleet's order."""
    return ((name, facts.engines[name]) for name in facts.fleet.names if name in facts.engines)
