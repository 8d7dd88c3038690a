"""Is there another network with the name of the wanted one?"""

from __future__ import annotations

from collections.abc import Sequence

from overweave.core.findings import Finding, error
from overweave.overlay.addresses import addresses
from overweave.overlay.network import network_differences
from overweave.overlay.occupied import refusals
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts


def attributes(facts: FleetFacts) -> list[Finding]:
    if addresses(facts)[1]:
        return []
    findings = []
    # All hosts list the same network, and what is wanted of it depends on all of them.
    compared: dict[str, Sequence[str]] = {}
    for host in facts.hosts.values():
        network = host.engine.network(facts.fleet.network.name) if isinstance(host.engine, Engine) else None
        if network is None:
            continue
        if (seen := repr(network)) not in compared:
            compared[seen] = network_differences(facts, network)
        if differences := compared[seen]:
            findings.append(
                error(
                    "network.attributes",
                    f"network {network.name} exists with other attributes: {'; '.join(differences)}",
                    host=host.name,
                    fix="ask for it as it is, choose another name with --network, or replace it with "
                    "--replace-network",
                )
            )
    return findings


def in_use(facts: FleetFacts) -> list[Finding]:
    """Users of a network that is to be replaced: they keep it from going."""
    if addresses(facts)[1]:
        return []
    name = facts.fleet.network.name
    networks = [host.engine.network(name) for host in facts.hosts.values() if isinstance(host.engine, Engine)]
    if not any(network_differences(facts, network) for network in networks if network):
        return []
    return [
        error(
            "network.in-use",
            f"network {name} can't be replaced: {refusal.message}",
            host=refusal.host,
            fix=refusal.hint,
        )
        for refusal in refusals(facts)
    ]
