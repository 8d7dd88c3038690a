"""Engines whose encryption of overlay networks can't be trusted, by version."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from overweave.core.engine_versions import version
from overweave.core.findings import Finding, Severity
from overweave.core.model import ENCRYPTED, VXLAN_PORT
from overweave.overlay.addresses import vxlan_port
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.firewall.remedy import OF_FIREWALLD

Version = tuple[int, ...]


def _everywhere(facts: FleetFacts, host: str, versions: Versions) -> bool:
    return True


def _beside_others(facts: FleetFacts, host: str, versions: Versions) -> bool:
    """Whether another host has an engine of other versions."""
    return any(not _within(version(engine.version), versions) for _, engine in _engines(facts))


def _at_another_port(facts: FleetFacts, host: str, versions: Versions) -> bool:
    return vxlan_port(facts) != VXLAN_PORT


def _under_firewalld(facts: FleetFacts, host: str, versions: Versions) -> bool:
    """Whether firewalld removes the rules of others when it reloads. It does so with iptables, and up to 1.x
    also with nftables."""
    machine = facts.machines.get(host)
    tables = machine.firewall.tables if machine else ()
    chains = [name for table in tables for name in table.chains]
    return "filter_INPUT_ZONES" in chains or any(map(OF_FIREWALLD.fullmatch, chains))


Versions = tuple[tuple[Version, Version], ...]
"""Ranges: the first version that has a fault, and the first one without it."""


@dataclass(frozen=True)
class Advisory:
    """A fault of some ``versions``. ``seen`` continues "Docker 1.2.3 …", and ``sources`` are public. It does
    harm only where ``harms`` says so."""

    versions: Versions
    seen: str
    sources: str
    fix: str
    severity: Severity = Severity.ERROR
    harms: Callable[[FleetFacts, str, Versions], bool] = _everywhere


ADVISORIES = (
    Advisory(
        (((0,), (20, 10, 24)), ((23, 0), (23, 0, 3))),
        "may send and accept clear packets on an encrypted network",
        "CVE-2023-28840, CVE-2023-28841, CVE-2023-28842",
        "upgrade to 20.10.24, 23.0.3 or later",
    ),
    Advisory(
        (((25, 0, 13), (25, 0, 15)), ((28, 2, 2), (28, 2, 3)), ((29, 0), (29, 2, 1))),
        "can't exchange encrypted packets with the other versions in this fleet",
        "moby/moby#51951",
        "upgrade all hosts to the same version, 29.2.1 or later",
        harms=_beside_others,
    ),
    Advisory(
        (((0,), (23, 0, 7)), ((24, 0), (24, 0, 3))),
        f"encrypts only if the port of VXLAN is {VXLAN_PORT}",
        "moby/moby#45635",
        "upgrade to 24.0.3 or later, or remove `swarm: port:` before the swarm is created",
        harms=_at_another_port,
    ),
    Advisory(
        (((0,), (29, 9, 3)),),
        "sends the packets of encrypted networks in clear after firewalld has reloaded",
        "CVE-2026-115538",
        "upgrade to 29.9.3 or later. Until then, run `systemctl restart docker` after each reload",
        Severity.WARNING,
        _under_firewalld,
    ),
    Advisory(
        (((0,), (25, 0, 19)), ((26, 0), (29, 8, 2))),
        "lets all users of the host put packets into an encrypted network",
        "CVE-2026-92542",
        "upgrade to 25.0.19, 29.8.2 or later",
        Severity.NOTE,
    ),
)
"""All known ones. To add one, write it here."""


def engines(facts: FleetFacts) -> list[Finding]:
    """Whether each engine encrypts all packets, if the fleet's network is to be encrypted."""
    return of_encrypted(facts) if ENCRYPTED in facts.fleet.network.options else []


def of_encrypted(facts: FleetFacts) -> list[Finding]:
    """What is wrong with encrypted networks on these hosts."""
    return [
        Finding(
            "engine.encryption",
            advisory.severity,
            f"Docker {engine.version} {advisory.seen}",
            advisory.sources,
            advisory.fix,
            name,
        )
        for advisory in ADVISORIES
        for name, engine in _engines(facts)
        if _within(version(engine.version), advisory.versions)
        and advisory.harms(facts, name, advisory.versions)
    ]


def _engines(facts: FleetFacts) -> Iterable[tuple[str, Engine]]:
    hosts = ((name, facts.hosts[name].engine) for name in facts.fleet.names)
    return ((name, engine) for name, engine in hosts if isinstance(engine, Engine))


def _within(wanted: Version, versions: Versions) -> bool:
    return any(first <= wanted < mended for first, mended in versions)
