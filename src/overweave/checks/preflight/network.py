"""Is there another network with the name of the wanted one?"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from overweave.core.findings import Finding, error
from overweave.fleet.interface.lookup import backend_of
from overweave.network.driver.overhead import FIRST_WITH_ROOM_FOR_IPV6
from overweave.network.planning.network import list_hosts_with_larger_mtu, list_network_differences
from overweave.network.planning.network_in_use import check_network_unused
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

OTHER_ATTRIBUTES_HINT = (
    "ask for it as it is, choose another name with --network, or replace it with --replace-network"
)


def check_routed_only_features(facts: FleetFacts) -> Iterator[Finding]:
    """Report requested features that only the routed backend supports, if the fleet uses Docker's overlay
    driver."""
    yield from backend_of(facts.fleet).data_path.check_wanted_features(facts.fleet)


def check_network_attributes(facts: FleetFacts) -> Iterator[Finding]:
    """Report an existing network that has the wanted name but different attributes."""
    if choose_advertise_addresses(facts)[1]:
        return
    # All hosts list the same network, and what is wanted of it depends on all of them.
    compared: dict[str, Sequence[str]] = {}
    for host in facts.hosts.values():
        if (network := host.network(facts.fleet.network.name)) is None:
            continue
        if (cache_key := repr(network)) not in compared:
            compared[cache_key] = list_network_differences(facts, network)
        if differences := compared[cache_key]:
            fix = OTHER_ATTRIBUTES_HINT
            if (older := list_hosts_with_larger_mtu(facts)) and any(
                d.startswith("MTU ") for d in differences
            ):
                fix = f"upgrade {abbreviate_names(older)} to Docker {FIRST_WITH_ROOM_FOR_IPV6}; or {fix}"
            yield error(
                "network.attributes",
                f"network {network.name} exists with other attributes: {'; '.join(differences)}",
                host=host.name,
                fix=fix,
            )


def check_replaced_network_unused(facts: FleetFacts) -> Iterator[Finding]:
    """Report the users of a network that is to be replaced, since they prevent its removal.

    Only a backend without a control plane moves them. A new swarm or store comes up between the removal and
    the creation, and its docker_gwbridge may take the subnet that a rollback would need.
    """
    if choose_advertise_addresses(facts)[1] or backend_of(facts.fleet).traits.reconnects_containers:
        return
    name = facts.fleet.network.name
    networks = (host.network(name) for host in facts.hosts.values())
    if not any(list_network_differences(facts, network) for network in networks if network):
        return
    for refusal in check_network_unused(facts):
        seen = f"network {name} can't be replaced: {refusal.message}"
        yield error("network.in-use", seen, fix=refusal.hint, host=refusal.host)
