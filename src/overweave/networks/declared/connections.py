"""Connects containers of a host to the networks of an inventory, and disconnects them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.core.declared_networks import Joining, WantedNetwork
from overweave.core.errors import Refused
from overweave.remote.facts.containers import ContainerFact, Endpoint
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import ConnectContainer, LeaveNetwork

LISTED = "the inventory lists it"
UNLISTED = "the inventory does not list it any more"
NEVER_JOIN = ("host", "none")
"""Network modes of containers that no engine connects to anything."""

Connection = tuple[str, str, str]
"""A host, a network and a container there, by name."""


@dataclass
class ConnectionChanges:
    """On one host. ``ours``: ids of the containers that are connected because an inventory lists them, by
    network and name. ``waiting`` are listed and don't exist yet."""

    connect: list[ConnectContainer] = field(default_factory=list)
    disconnect: list[LeaveNetwork] = field(default_factory=list)
    ours: dict[str, dict[str, str]] = field(default_factory=dict)
    waiting: list[Joining] = field(default_factory=list)
    refused: list[Refused] = field(default_factory=list)


def change_connections(
    host: HostFacts,
    host_networks: HostNetworks,
    wanted: Iterable[WantedNetwork],
    *,
    leaving: Collection[Connection],
    why: str,
) -> ConnectionChanges:
    """Connect the listed containers of a host, and disconnect those that are not listed any more, which is
    the reason ``why``. ``leaving`` are connections that end because their network is removed."""
    containers = {container.name: container for container in host_networks.containers or ()}
    listed = {
        (network.name, joining.container): joining
        for network in wanted
        for joining in network.containers
        if joining.host == host.name
    }
    changes = ConnectionChanges()
    for (network, name), joining in listed.items():
        if (container := containers.get(name)) is None:
            changes.waiting.append(joining)
        elif container.mode in NEVER_JOIN or container.shares:
            changes.refused.append(_refuse_to_join(host.name, network, container))
        else:
            steps = list(_join(host, network, joining, container, leaving))
            changes.connect += (step for step in steps if isinstance(step, ConnectContainer))
            changes.disconnect += (step for step in steps if isinstance(step, LeaveNetwork))
            if steps or _is_ours(host, network, container):
                changes.ours.setdefault(network, {})[name] = container.id
    changes.disconnect += _disconnect_unlisted(host, containers, listed, leaving, why)
    return changes


def is_on(container: ContainerFact, endpoint: Endpoint) -> bool:
    """Whether the container is on the endpoint's network, or will be when it starts. One that runs without an
    endpoint's id failed to connect: its engine shows the network's name alone."""
    return bool(endpoint.id) or not container.running


def _endpoint_on(container: ContainerFact, network: str) -> Endpoint | None:
    endpoints = (e for e in container.endpoints if e.network == network and is_on(container, e))
    return next(endpoints, None)


def _is_ours(host: HostFacts, network: str, container: ContainerFact) -> bool:
    """Whether it was connected because an inventory listed it."""
    return host.notes.connected.get(network, {}).get(container.name) == container.id


def _refuse_to_join(host: str, network: str, container: ContainerFact) -> Refused:
    return Refused(
        f"{container.name} can't join {network}: it was made with --network {container.mode}",
        host=host,
        hint=f"take it out of `networks.{network}.containers`, or make it without that",
    )


def _join(
    host: HostFacts, network: str, joining: Joining, container: ContainerFact, leaving: Collection[Connection]
) -> Iterator[ConnectContainer | LeaveNetwork]:
    endpoint = _endpoint_on(container, network)
    if endpoint is not None and (host.name, network, container.name) not in leaving:
        wrong = _differences(joining, container, endpoint, ours=_is_ours(host, network, container))
        if not wrong:
            return
        yield _disconnect(host, container, endpoint, "; ".join(wrong))
    yield ConnectContainer(host.name, LISTED, container.name, network, joining.aliases, joining.address)


def _differences(joining: Joining, container: ContainerFact, endpoint: Endpoint, *, ours: bool) -> list[str]:
    """Aliases that a user has given beside the listed ones may stay on a connection that is not ``ours``."""
    differences = []
    # Engines add the short id themselves, and newer ones the name.
    aliases = {a for a in endpoint.aliases if not container.id.startswith(a) and a != container.name}
    missing = {*joining.aliases} - aliases - {container.name}
    extra = aliases - {*joining.aliases}
    if missing or (ours and extra):
        existing = ", ".join(sorted(aliases)) or "none"
        differences.append(f"aliases {existing}, wanted {', '.join(joining.aliases) or 'none'}")
    # A swarm shows an address that it chose as one that was asked for.
    if joining.address and endpoint.fixed != joining.address:
        differences.append(f"address {endpoint.fixed or 'any'}, wanted {joining.address}")
    return differences


def _disconnect(host: HostFacts, container: ContainerFact, endpoint: Endpoint, why: str) -> LeaveNetwork:
    network = endpoint.network_id or endpoint.network
    return LeaveNetwork(host.name, why, container.name, network, endpoint.network)


def _disconnect_unlisted(
    host: HostFacts,
    containers: Mapping[str, ContainerFact],
    listed: Collection[tuple[str, str]],
    leaving: Collection[Connection],
    why: str,
) -> Iterator[LeaveNetwork]:
    for network, ids in host.notes.connected.items():
        for name, id_ in ids.items():
            container = containers.get(name)
            # Another container may have the name by now, and it's a user's who connected that one.
            if container is None or container.id != id_ or (network, name) in listed:
                continue
            endpoint = _endpoint_on(container, network)
            if endpoint is not None and (host.name, network, name) not in leaving:
                yield _disconnect(host, container, endpoint, why)
