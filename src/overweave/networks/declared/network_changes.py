"""Creates, replaces and removes networks, so that hosts have those that an inventory lists. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.core.declared_networks import LABEL, Joining, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.model import Fleet
from overweave.overlay.backend import backend_of
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.engine import Engine, NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import CreateNetwork, LeaveNetwork, RemoveNetwork, some

from .connections import LISTED, Connection, is_on
from .spec import Difference, body, differences, scope_of


@dataclass(frozen=True)
class Drift:
    """A network that differs from the listed one. ``ours``: it was made because an inventory lists it."""

    host: str
    network: str
    differences: tuple[Difference, ...]
    ours: bool

    def __str__(self) -> str:
        return f"network {self.network} differs: {'; '.join(map(str, self.differences))}"


@dataclass(frozen=True)
class NetworkChanges:
    """``remove`` has the ids of networks, since all hosts show an overlay and one removes it. ``disconnect``
    are containers that we connected to those networks."""

    create: tuple[CreateNetwork, ...] = ()
    remove: Mapping[str, RemoveNetwork] = field(default_factory=dict)
    disconnect: Mapping[Connection, LeaveNetwork] = field(default_factory=dict)
    drift: tuple[Drift, ...] = ()
    refused: tuple[Refused, ...] = ()


def join_changes(parts: Iterable[NetworkChanges]) -> NetworkChanges:
    parts = tuple(parts)
    return NetworkChanges(
        create=tuple(step for part in parts for step in part.create),
        remove={id_: step for part in parts for id_, step in part.remove.items()},
        disconnect={connection: step for part in parts for connection, step in part.disconnect.items()},
        drift=tuple(drift for part in parts for drift in part.drift),
        refused=tuple(refusal for part in parts for refusal in part.refused),
    )


def change_listed(
    network: WantedNetwork, facts: FleetFacts, on_hosts: Mapping[str, HostNetworks], *, replace: bool
) -> NetworkChanges:
    """Create a listed network where it is missing. One that differs is refused, or replaced on demand."""
    existing = {
        host: fact
        for host in facts.fleet.names
        for fact in _listed_networks(on_hosts[host])
        if fact.name == network.name
    }
    refused = tuple(_refuse_equal_names(network, facts.fleet))
    hosts = _hosts_to_change(network, existing, facts)
    if not hosts and network.everywhere:
        no_maker = Refused(
            f"no engine here can create the overlay {network.name}",
            hint="`fab deploy-overlay` gives them a cluster store or a swarm first",
        )
        return NetworkChanges(refused=(*refused, no_maker))
    changes = [
        _change_on_host(
            network,
            host,
            existing.get(host),
            facts,
            on_hosts,
            replace=replace,
            creates=not network.everywhere or host == hosts[0],
        )
        for host in hosts
    ]
    return join_changes([NetworkChanges(refused=refused), *changes])


def _hosts_to_change(
    network: WantedNetwork, existing: Mapping[str, NetworkFact], facts: FleetFacts
) -> list[str]:
    """The hosts of a local network. Of an overlay, the one that creates it, then those where another network
    has its name; empty where no engine can create it."""
    if not network.everywhere:
        return [host for host in network.hosts if host in facts.fleet.names]
    scope = scope_of(network, facts.fleet)
    # A worker of a swarm knows a network only while a container of its own is on it.
    makers = _overlay_makers(facts)
    knowing = [host for host in makers if host in existing and existing[host].scope == scope]
    in_the_way = [host for host in network.hosts if host in existing and existing[host].scope != scope]
    return list(dict.fromkeys([*(knowing or makers)[:1], *in_the_way])) if makers else []


def _overlay_makers(facts: FleetFacts) -> list[str]:
    """Hosts whose engines can make an overlay: those of the cluster store, or the swarm's managers."""
    can = backend_of(facts.fleet).creates_networks
    hosts = (facts.hosts[name] for name in facts.fleet.names)
    return [host.name for host in hosts if isinstance(host.engine, Engine) and can(host)]


def _change_on_host(
    network: WantedNetwork,
    host: str,
    existing: NetworkFact | None,
    facts: FleetFacts,
    on_hosts: Mapping[str, HostNetworks],
    *,
    replace: bool,
    creates: bool,
) -> NetworkChanges:
    """``creates``: a network that is replaced is created anew on this host, not on another one."""
    spec = body(network, host, facts)
    if existing is None:
        return NetworkChanges(create=(CreateNetwork(host, LISTED, network.name, spec),))
    differing = differences(spec, scope_of(network, facts.fleet), existing, shim=network.shim)
    if not differing:
        return NetworkChanges()
    drift = Drift(host, network.name, differing, ours=LABEL in existing.labels)
    if not drift.ours or not replace:
        return NetworkChanges(drift=(drift,), refused=(_refuse_drift(drift),))
    why = "; ".join(map(str, differing))
    removal = _remove(existing, host, why, facts, on_hosts, listed=network.containers)
    create = (CreateNetwork(host, why, network.name, spec),) if removal.remove and creates else ()
    return join_changes([NetworkChanges(create=create, drift=(drift,)), removal])


def _refuse_drift(drift: Drift) -> Refused:
    if drift.ours:
        return Refused(
            str(drift),
            host=drift.host,
            hint="list it as it is, or use --replace, which disconnects its containers for a moment",
        )
    return Refused(
        f"{drift}; and it was not made by apply-networks",
        host=drift.host,
        hint=f"list it as it is or by another name, or `docker network rm {drift.network}` there",
    )


def _refuse_equal_names(network: WantedNetwork, fleet: Fleet) -> Iterator[Refused]:
    """On an overlay of a cluster store, a container name can exist only once."""
    if not network.everywhere or not backend_of(fleet).unique_names:
        return
    first_host: dict[str, str] = {}
    for joining in network.containers:
        if joining.container in first_host:
            yield Refused(
                f"{joining.container} of {first_host[joining.container]} and {joining.container} of "
                f"{joining.host} can't both be on the overlay {network.name}: with a cluster store, each "
                "name can be there only once",
                hint="give one of the containers another name: `docker rename`",
            )
        first_host.setdefault(joining.container, joining.host)


def remove_unlisted(
    wanted: Mapping[str, WantedNetwork],
    facts: FleetFacts,
    on_hosts: Mapping[str, HostNetworks],
    *,
    why: str,
    decided: Collection[str] = (),
) -> NetworkChanges:
    """Remove networks that were made for an inventory and are not ``wanted`` on their host any more.
    ``decided``: ids of networks that are removed already."""
    makers = _overlay_makers(facts)
    first_host: dict[str, tuple[str, NetworkFact]] = {}
    for host in facts.fleet.names:
        for fact in _listed_networks(on_hosts[host]):
            network = wanted.get(fact.name)
            listed = network is not None and (network.everywhere or host in network.hosts)
            can_remove = fact.scope != "swarm" or host in makers
            if LABEL in fact.labels and not listed and can_remove and fact.id not in decided:
                first_host.setdefault(fact.id, (host, fact))
    return join_changes(_remove(fact, host, why, facts, on_hosts) for host, fact in first_host.values())


def _remove(
    fact: NetworkFact,
    host: str,
    why: str,
    facts: FleetFacts,
    on_hosts: Mapping[str, HostNetworks],
    *,
    listed: Collection[Joining] = (),
) -> NetworkChanges:
    """Remove a network after its containers have left it. It stays if one is on it that is neither ``listed``
    nor noted as connected by us."""
    ours = {(joining.host, joining.container) for joining in listed}
    disconnect: dict[Connection, LeaveNetwork] = {}
    strangers = []
    for name in [host] if fact.scope == "local" else on_hosts:
        noted = facts.hosts[name].notes.connected.get(fact.name, {})
        for container in _containers_on(on_hosts[name], fact):
            if (name, container.name) in ours or noted.get(container.name) == container.id:
                step = LeaveNetwork(name, why, container.name, fact.id, fact.name)
                disconnect[name, fact.name, container.name] = step
            else:
                strangers.append(f"{container.name} on {name}{'' if container.running else ' (stopped)'}")
    if not strangers:
        return NetworkChanges(remove={fact.id: RemoveNetwork(host, why, fact.name)}, disconnect=disconnect)
    refusal = Refused(
        f"network {fact.name} can't be removed: on it are {some(strangers)}, which apply-networks did not "
        "connect",
        host=host,
        hint=f"list them under `containers:`, or `docker network disconnect {fact.name} CONTAINER`",
    )
    return NetworkChanges(disconnect=disconnect, refused=(refusal,))


def _listed_networks(host_networks: HostNetworks) -> tuple[NetworkFact, ...]:
    return tuple(network.fact for network in host_networks.networks or ())


def _containers_on(host_networks: HostNetworks, fact: NetworkFact) -> Iterator[ContainerFact]:
    """Containers on a network, stopped ones too, but none that shares another container's network stack."""
    for container in host_networks.containers or ():
        if container.shares:
            continue
        for endpoint in container.endpoints:
            same = endpoint.network_id == fact.id if endpoint.network_id else endpoint.network == fact.name
            if same and is_on(container, endpoint):
                yield container
