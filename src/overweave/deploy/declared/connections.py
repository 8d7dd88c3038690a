"""Connects containers of a host to the networks of an inventory, and disconnects them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.core.declared_networks import WantedAttachment, WantedNetwork
from overweave.core.errors import Refused
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import ConnectContainer, LeaveNetwork

LISTED_REASON = "the inventory lists it"
UNLISTED_REASON = "the inventory does not list it any more"
UNCONNECTABLE_MODES = ("host", "none")
"""Network modes of containers that no engine connects to anything."""

Connection = tuple[str, str, str]
"""A host, a network and a container there, by name."""


@dataclass
class ConnectionChanges:
    """The planned steps that connect one host's containers to networks, or disconnect them.

    - ``ours``: the IDs of the containers that are connected because an inventory lists them, by network and
      then by container name.
    - ``waiting``: the containers that the inventory lists but that don't exist yet.
    - ``refused``: the errors that prevent the changes.
    """

    connect: list[ConnectContainer] = field(default_factory=list)
    disconnect: list[LeaveNetwork] = field(default_factory=list)
    ours: dict[str, dict[str, str]] = field(default_factory=dict)
    waiting: list[WantedAttachment] = field(default_factory=list)
    refused: list[Refused] = field(default_factory=list)


def plan_connection_changes(
    host: HostFacts,
    host_networks: HostNetworks,
    wanted: Iterable[WantedNetwork],
    *,
    leaving: Collection[Connection],
    why: str,
) -> ConnectionChanges:
    """Plan connecting a host's containers to networks as the inventory lists them, and disconnecting those
    that it no longer lists.

    ``why`` is the reason shown for the latter. ``leaving`` are connections that already end because their
    network is removed.
    """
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
        elif container.mode in UNCONNECTABLE_MODES or container.shares:
            changes.refused.append(_refuse_network_mode(host.name, network, container))
        else:
            steps = list(_plan_connect(host, network, joining, container, leaving))
            changes.connect += (step for step in steps if isinstance(step, ConnectContainer))
            changes.disconnect += (step for step in steps if isinstance(step, LeaveNetwork))
            if steps or _is_managed_connection(host, network, container):
                changes.ours.setdefault(network, {})[name] = container.id
    changes.disconnect += _plan_unlisted_disconnects(host, containers, listed, leaving, why)
    return changes


def is_attached(container: ContainerFact, endpoint: ContainerEndpoint) -> bool:
    """Return whether the container is on the endpoint's network, or will be when it starts.

    This is false for a running container whose endpoint has no ID: Docker still lists the network's name
    after a failed connect.
    """
    return bool(endpoint.id) or not container.running


def _find_endpoint(container: ContainerFact, network: str) -> ContainerEndpoint | None:
    endpoints = (e for e in container.endpoints if e.network == network and is_attached(container, e))
    return next(endpoints, None)


def _is_managed_connection(host: HostFacts, network: str, container: ContainerFact) -> bool:
    """Return whether the container was connected because an inventory listed it."""
    return host.notes.connected.get(network, {}).get(container.name) == container.id


def _refuse_network_mode(host: str, network: str, container: ContainerFact) -> Refused:
    """Return the error for a container that can't join a network, because its network mode is host, none or
    another container's."""
    return Refused(
        f"{container.name} can't join {network}: it was made with --network {container.mode}",
        host=host,
        hint=f"take it out of `networks.{network}.containers`, or make it without that",
    )


def _plan_connect(
    host: HostFacts,
    network: str,
    joining: WantedAttachment,
    container: ContainerFact,
    leaving: Collection[Connection],
) -> Iterator[ConnectContainer | LeaveNetwork]:
    """Yield the steps that connect a container as its inventory entry ``joining`` says, after a disconnect if
    its aliases or address differ.

    ``leaving`` are connections that the plan already ends.
    """
    endpoint = _find_endpoint(container, network)
    if endpoint is not None and (host.name, network, container.name) not in leaving:
        differences = _diff_connection(
            joining, container, endpoint, is_managed=_is_managed_connection(host, network, container)
        )
        if not differences:
            return
        yield _make_disconnect_step(host, container, endpoint, "; ".join(differences))
    yield ConnectContainer(
        host.name, LISTED_REASON, container.name, network, joining.aliases, joining.address
    )


def _diff_connection(
    joining: WantedAttachment, container: ContainerFact, endpoint: ContainerEndpoint, *, is_managed: bool
) -> list[str]:
    """Describe how a container's aliases and address on a network differ from its inventory entry
    ``joining``.

    Extra aliases count only if Overweave made the connection (``is_managed``); a user's own may stay.
    """
    differences = []
    # Engines add the short id themselves, and newer ones the name.
    aliases = {a for a in endpoint.aliases if not container.id.startswith(a) and a != container.name}
    missing = {*joining.aliases} - aliases - {container.name}
    extra = aliases - {*joining.aliases}
    if missing or (is_managed and extra):
        existing = ", ".join(sorted(aliases)) or "none"
        differences.append(f"aliases {existing}, wanted {', '.join(joining.aliases) or 'none'}")
    # A swarm shows an address that it chose as one that was asked for.
    if joining.address and endpoint.fixed != joining.address:
        differences.append(f"address {endpoint.fixed or 'any'}, wanted {joining.address}")
    return differences


def _make_disconnect_step(
    host: HostFacts, container: ContainerFact, endpoint: ContainerEndpoint, why: str
) -> LeaveNetwork:
    network = endpoint.network_id or endpoint.network
    return LeaveNetwork(host.name, why, container.name, network, endpoint.network)


def _plan_unlisted_disconnects(
    host: HostFacts,
    containers: Mapping[str, ContainerFact],
    listed: Collection[tuple[str, str]],
    leaving: Collection[Connection],
    why: str,
) -> Iterator[LeaveNetwork]:
    """Yield the steps that disconnect containers which Overweave once connected and the inventory no
    longer lists.

    ``listed`` has the inventory's (network, container name) pairs. Connections in ``leaving`` are skipped,
    because the plan already ends them. ``why`` is the reason that the plan shows.
    """
    for network, ids in host.notes.connected.items():
        for name, id_ in ids.items():
            container = containers.get(name)
            # Another container may have the name by now, and it's a user's who connected that one.
            if container is None or container.id != id_ or (network, name) in listed:
                continue
            endpoint = _find_endpoint(container, network)
            if endpoint is not None and (host.name, network, name) not in leaving:
                yield _make_disconnect_step(host, container, endpoint, why)
