"""Networks and endpoints of one host, from its engine's list, or else from its containers. Pure."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.docker.networks import HostNetworks, NetworkEndpoint
from overweave.remote.facts.net import namespaces
from overweave.remote.facts.net.namespaces import Namespace

UNKNOWN = ""
"""Driver and scope of a network that its engine does not list."""
RESERVED_NAME_DRIVERS = {"bridge": "bridge", "host": "host", "none": "null"}
"""Drivers of the networks with reserved names."""


@frozen
class LocalEndpoint:
    """A Docker network endpoint on one host, with its owner.

    - ``plug``: the endpoint itself.
    - ``container``: the container that owns it; None if the engine itself owns it, or if nobody does.
    - ``holder``: the owner's name; empty if nobody owns the endpoint.
    """

    plug: NetworkEndpoint
    container: ContainerFact | None
    holder: str


@frozen
class NetworkRecord:
    """A Docker network as one host knows it.

    - ``fact``: the network's name, driver and settings.
    - ``listed``: false if only containers mention the network, and the engine does not list it.
    - ``space``: an overlay's network namespace; None if the network has none on this host.
    - ``attached``: the network's endpoints on this host.
    - ``foreign``: its endpoints on other hosts.
    - ``without``: a fault message for each running container that lacks its endpoint.
    - ``waiting``: the stopped containers of the network.
    """

    fact: NetworkFact
    listed: bool
    space: Namespace | None
    attached: tuple[LocalEndpoint, ...]
    foreign: tuple[NetworkEndpoint, ...]
    without: tuple[str, ...]
    waiting: tuple[str, ...]

    @property
    def vnis(self) -> tuple[int, ...]:
        """The VNIs that the engine reports, and those of the vxlan devices."""
        devices = self.space.vxlans() if self.space else ()
        return tuple(dict.fromkeys([*self.fact.vnis, *(v.vni for v in devices)]))

    @property
    def flags(self) -> tuple[str, ...]:
        """Which of "internal", "attachable", "encrypted" and "ingress" apply to the network."""
        fact = self.fact
        words = {
            "internal": fact.internal,
            "attachable": fact.attachable,
            "encrypted": ENCRYPTED in fact.options,
            "ingress": fact.ingress,
        }
        return tuple(word for word, is_set in words.items() if is_set)

    @property
    def wrong(self) -> tuple[str, ...]:
        """Messages about the network's endpoints without a container, and about running containers without
        their endpoint."""
        return (
            *(describe_stale_endpoint(one.plug) for one in self.attached if not one.holder),
            *self.without,
        )


def describe_stale_endpoint(endpoint: NetworkEndpoint) -> str:
    return f"endpoint {endpoint.id[:12]} ({endpoint.name}): no container has it"


def build_network_records(host: HostNetworks) -> tuple[NetworkRecord, ...]:
    """Return all networks of a host: those that its engine lists, and others that its containers are on."""
    containers = host.containers or ()
    facts = {n.fact.id: (n.fact, True, n.plugs) for n in host.networks or ()}
    for container in containers:
        for endpoint in container.endpoints:
            if endpoint.network_id and endpoint.network_id not in facts:
                facts[endpoint.network_id] = (
                    _infer_unlisted_network(host, endpoint.network, endpoint.network_id),
                    False,
                    (),
                )
    return tuple(_build_record(host, fact, plugs, listed=listed) for fact, listed, plugs in facts.values())


def _infer_unlisted_network(host: HostNetworks, name: str, id: str) -> NetworkFact:
    """Infer the facts of a network that the engine does not list now. A network with its own namespace is an
    overlay."""
    overlay = namespaces.find_newest_namespace(host.namespaces, id) is not None
    driver = "overlay" if overlay else RESERVED_NAME_DRIVERS.get(name, UNKNOWN)
    return NetworkFact(id, name, driver, "local" if name in RESERVED_NAME_DRIVERS else UNKNOWN, (), {})


def _build_record(
    host: HostNetworks, fact: NetworkFact, network_endpoints: tuple[NetworkEndpoint, ...], *, listed: bool
) -> NetworkRecord:
    """Match a network's endpoints with one host's containers. ``listed`` is false if only containers mention
    the network, and the engine does not list it."""
    by_id = {c.id: c for c in host.containers or ()}
    by_endpoint: dict[str, LocalEndpoint] = {}
    lacking_endpoint: list[str] = []
    waiting: list[str] = []
    for container in by_id.values():
        if container.shares:
            continue
        for endpoint in container.endpoints:
            # A container that never started has only the network's name.
            if endpoint.network_id != fact.id and (endpoint.network_id or endpoint.network != fact.name):
                continue
            if endpoint.id:
                address = f"{endpoint.address}/{endpoint.prefix}" if endpoint.address else ""
                network_endpoint = NetworkEndpoint(
                    endpoint.id, container.name, container.id, address, endpoint.mac
                )
                by_endpoint[endpoint.id] = LocalEndpoint(network_endpoint, container, container.name)
            else:
                # A container that restarts over and over counts as running, but has no process in between.
                (lacking_endpoint if container.pid else waiting).append(container.name)
    foreign = []
    for network_endpoint in network_endpoints:
        if network_endpoint.id in by_endpoint:
            continue
        if network_endpoint.holder:
            holder = by_id.get(network_endpoint.holder)
            by_endpoint[network_endpoint.id] = LocalEndpoint(
                network_endpoint, holder, holder.name if holder else network_endpoint.holder
            )
        elif fact.scope == "local":
            by_endpoint[network_endpoint.id] = LocalEndpoint(network_endpoint, None, "")
        else:
            foreign.append(network_endpoint)
    return NetworkRecord(
        fact=fact,
        listed=listed,
        space=namespaces.find_newest_namespace(host.namespaces, fact.id)
        if fact.driver == "overlay"
        else None,
        attached=tuple(sorted(by_endpoint.values(), key=lambda a: (a.holder, a.plug.name, a.plug.id))),
        foreign=tuple(foreign),
        without=tuple(f"{name} runs and has no endpoint on {fact.name}" for name in sorted(lacking_endpoint)),
        waiting=tuple(sorted(waiting)),
    )
