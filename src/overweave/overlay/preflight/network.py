"""Is there another network with the name of the wanted one?"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from overweave.core.findings import Finding, error
from overweave.overlay.addresses import addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.network import network_differences
from overweave.overlay.occupied import refusals
from overweave.remote.facts.fleet import FleetFacts


def routed(facts: FleetFacts) -> Iterator[Finding]:
    """Report wanted features that the backend's data path lacks."""
    yield from backend_of(facts.fleet).data_path.check_wanted_features(facts.fleet)


def attributes(facts: FleetFacts) -> Iterator[Finding]:
    if addresses(facts)[1]:
        return
    # All hosts list the same network, and what is wanted of it depends on all of them.
    compared: dict[str, Sequence[str]] = {}
    for host in facts.hosts.values():
        if (network := host.network(facts.fleet.network.name)) is None:
            continue
        if (seen := repr(network)) not in compared:
            compared[seen] = network_differences(facts, network)
        if differences := compared[seen]:
            yield error(
                "network.attributes",
                f"network {network.name} exists with other attributes: {'; '.join(differences)}",
                host=host.name,
                fix="ask for it as it is, choose another name with --network, or replace it with "
                "--replace-network",
            )


def in_use(facts: FleetFacts) -> Iterator[Finding]:
    """Users of a network that is to be replaced: they prevent its removal."""
    if addresses(facts)[1] or backend_of(facts.fleet).reconnects_containers:
        return
    name = facts.fleet.network.name
    networks = (host.network(name) for host in facts.hosts.values())
    if not any(network_differences(facts, network) for network in networks if network):
        return
    for refusal in refusals(facts):
        seen = f"network {name} can't be replaced: {refusal.message}"
        yield error("network.in-use", seen, fix=refusal.hint, host=refusal.host)
