"""Gives listed overlays an anchor on each host, where the engines need one (see `overlay.anchor`). Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from overweave.core.declared_networks import LABEL, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.model import ANCHOR_LABEL, ANCHOR_PREFIX
from overweave.overlay import anchor
from overweave.overlay.images import provide_images
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import Plan, RemoveContainer, RemoveNetwork, RunContainer, Step, some

from .network_changes import NetworkChanges


def anchored(wanted: Mapping[str, WantedNetwork], networks: NetworkChanges) -> dict[str, WantedNetwork]:
    """The overlays that need anchors. Somebody else's network gets none."""
    if not backend_of(networks.facts.fleet).needs_anchors:
        return {}
    ours = {step.name for step in networks.create}
    ours |= {fact.name for _, fact in networks.existing() if LABEL in fact.labels}
    return {name: network for name, network in wanted.items() if network.everywhere and name in ours}


def remove(wanted: Mapping[str, WantedNetwork], networks: NetworkChanges, why: str) -> Iterator[Step]:
    """Remove the anchors of networks that are replaced, not wanted, or gone already."""
    replaced = {step.name: step.why for step in networks.remove.values()}
    staying = anchored(wanted, networks).keys() - replaced.keys()
    for host in networks.facts.fleet.names:
        for container in anchor.of_listed_networks(networks.facts.hosts[host]):
            if (network := container.labels[ANCHOR_LABEL]) not in staying:
                yield RemoveContainer(host, replaced.get(network, why), container.name)


def run(wanted: Mapping[str, WantedNetwork], networks: NetworkChanges) -> Iterator[Step]:
    """Start the anchors that are missing, stopped or outdated, on the hosts that take part in overlays."""
    fleet = networks.facts.fleet
    members = [name for name in fleet.names if backend_of(fleet).is_member(networks.facts.hosts[name])]
    images = {name: provide_images(fleet, networks.facts.hosts[name]) for name in members}
    for name, network in anchored(wanted, networks).items():
        facts = networks.facts.with_fleet(fleet.with_network(name))
        gone = any(step.name == name for step in networks.remove.values())
        anew = any(step.name == name for step in networks.create)
        addresses = _highest_free(network, networks.on_hosts)
        for step in anchor.anchors(facts, gone=gone, anew=anew):
            if step.host in members:
                yield from images.pop(step.host, ())
                yield _listed(step, name, next(addresses, "")) if isinstance(step, RunContainer) else step


def _listed(step: RunContainer, network: str, address: str) -> RunContainer:
    endpoint = {"IPAMConfig": {"IPv4Address": address}} if address else {}
    labels = {**step.spec["Labels"], LABEL: network}
    spec = {**step.spec, "Labels": labels, "NetworkingConfig": {"EndpointsConfig": {network: endpoint}}}
    return replace(step, spec=spec)


def _highest_free(network: WantedNetwork, on_hosts: Mapping[str, HostNetworks]) -> Iterator[str]:
    """An engine would hand out the lowest addresses, which users like to fix for their own containers. It
    accepts a fixed address only in a subnet that was configured."""
    taken = {joining.address for joining in network.containers}
    taken |= {address for _, address in _endpoints(network.name, on_hosts)}
    for host in on_hosts.values():
        # A stopped container keeps its fixed address.
        taken |= {e.fixed for c in host.containers or () for e in c.endpoints if e.network == network.name}
    for subnet in network.subnets:
        taken |= {str(address) for address in (subnet.gateway, *subnet.reserved.values())}
        downwards = (str(subnet.subnet[index]) for index in range(subnet.subnet.num_addresses - 2, 0, -1))
        yield from (address for address in downwards if address not in taken)


def _endpoints(network: str, on_hosts: Mapping[str, HostNetworks]) -> set[tuple[str, str]]:
    """Names and addresses. With a cluster store, each engine lists those of all hosts."""
    seen = (n for host in on_hosts.values() for n in host.networks or () if n.fact.name == network)
    return {(plug.name, plug.address.partition("/")[0]) for one in seen for plug in one.plugs}


def harmed(networks: NetworkChanges) -> tuple[str, ...]:
    """The hosts that have a container on an overlay that is removed."""
    facts = networks.facts
    overlays = {f.name for _, f in networks.existing() if f.id in networks.remove and f.scope != "local"}
    names = facts.fleet.names if backend_of(facts.fleet).needs_anchors else ()
    return tuple(name for name in names if any(anchor.is_held(facts.hosts[name], o) for o in overlays))


def refuse_unnamed_hosts(
    plan: Plan, facts: FleetFacts, on_hosts: Mapping[str, HostNetworks]
) -> Iterator[Refused]:
    """The plan can't remove their anchors, which would go on running without a network."""
    for step in (step for step in plan.steps if isinstance(step, RemoveNetwork)):
        named = {anchor.name(facts.fleet.with_network(step.name), host) for host in facts.fleet.names}
        named |= {c.name for host in facts.hosts.values() for c in host.containers}
        names = {name for name, _ in _endpoints(step.name, on_hosts)} - named
        if others := sorted(name for name in names if name.startswith(ANCHOR_PREFIX)):
            yield Refused(
                f"network {step.name} can't be removed: hosts that were not named have {some(others)} on it",
                hint="name all hosts; `fab remove-host HOST --dead` removes one that is gone for good",
            )
