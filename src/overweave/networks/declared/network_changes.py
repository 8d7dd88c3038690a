"""Creates, replaces and removes networks, so that hosts have those that an inventory lists. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from overweave.core.declared_networks import DECLARED_NETWORK_LABEL, WantedAttachment, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay.engines.engine_defaults import get_default_option_keys
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.planning import anchor
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, LeaveNetwork, RemoveNetwork, abbreviate_names

from .connections import LISTED_REASON, Connection, is_attached
from .spec import (
    AttributeDifference,
    build_create_body,
    diff_network,
    get_network_scope,
    strip_engine_defaults,
)


@frozen
class NetworkDrift:
    """An existing Docker network whose settings differ from the inventory's. ``ours``: Overweave created
    it."""

    host: str
    network: str
    differences: tuple[AttributeDifference, ...]
    ours: bool

    def __str__(self) -> str:
        return f"network {self.network} differs: {'; '.join(map(str, self.differences))}"


class NetworkChanges:
    """The planned creations and removals of Docker networks.

    - ``on_hosts``: each host's existing networks and containers.
    - ``remove``: the removal steps. They are keyed by network ID, because all hosts show an overlay and only
      one removes it.
    - ``disconnect``: the steps that disconnect the containers which Overweave connected to the networks being
      removed.
    - ``drift``: the differences found between existing networks and the inventory.
    - ``refused``: the errors that prevent the changes.
    """

    def __init__(self, facts: FleetFacts, on_hosts: Mapping[str, HostNetworks]) -> None:
        self.facts, self.on_hosts = facts, on_hosts
        self.create: list[CreateNetwork] = []
        self.remove: dict[str, RemoveNetwork] = {}
        self.disconnect: dict[Connection, LeaveNetwork] = {}
        self.drift: list[NetworkDrift] = []
        self.refused: list[Refused] = []

    def add_listed(self, network: WantedNetwork, *, replace: bool) -> None:
        """Plan creating a network of the inventory where it is missing. An existing network with other
        settings is refused, unless Overweave created it and ``replace`` is set."""
        existing = {host: fact for host, fact in self.iter_existing_networks() if fact.name == network.name}
        self.refused += _refuse_duplicate_names(network, self.facts.fleet)
        hosts = _select_hosts_to_change(network, existing, self.facts)
        if not hosts and network.is_fleet_wide:
            hint = backend_of(self.facts.fleet).data_path.no_overlay_hint
            self.refused.append(Refused(f"no engine here can create the overlay {network.name}", hint=hint))
        for host in hosts:
            spec, scope = (
                build_create_body(network, host, self.facts),
                get_network_scope(network, self.facts.fleet),
            )
            if (fact := existing.get(host)) is None:
                self.create.append(CreateNetwork(host, LISTED_REASON, network.name, spec))
                continue
            defaults = get_default_option_keys(self.facts.hosts[host], network.driver)
            without_defaults = strip_engine_defaults(fact, spec, defaults)
            if differing := diff_network(spec, scope, without_defaults, shim=network.shim):
                drift = NetworkDrift(
                    host, network.name, differing, ours=DECLARED_NETWORK_LABEL in fact.labels
                )
                self.drift.append(drift)
                why = "; ".join(map(str, differing))
                creates = not network.is_fleet_wide or host == hosts[0]
                if not drift.ours or not replace:
                    self.refused.append(_refuse_drift(drift))
                elif self._plan_removal(fact, host, why, network.containers) and creates:
                    self.create.append(CreateNetwork(host, why, network.name, spec))

    def remove_unlisted(self, wanted: Mapping[str, WantedNetwork], why: str) -> None:
        """Plan removing the networks that Overweave created from an inventory and that are no longer
        ``wanted`` on their host. ``why`` is the reason that the plan shows."""
        creators, decided = _list_overlay_creators(self.facts), set(self.remove)
        for host, fact in self.iter_existing_networks():
            network = wanted.get(fact.name)
            listed = network is not None and (network.is_fleet_wide or host in network.hosts)
            can_remove = fact.scope != "swarm" or host in creators
            if DECLARED_NETWORK_LABEL in fact.labels and not listed and can_remove and fact.id not in decided:
                decided.add(fact.id)
                self._plan_removal(fact, host, why)

    def iter_existing_networks(self) -> Iterator[tuple[str, NetworkFact]]:
        """Yield (host name, network) for every network on every host."""
        for host in self.facts.fleet.names:
            yield from ((host, network.fact) for network in self.on_hosts[host].networks or ())

    def _plan_removal(
        self, fact: NetworkFact, host: str, why: str, listed: Collection[WantedAttachment] = ()
    ) -> bool:
        """Plan to disconnect a network's containers and remove it, and return whether that is allowed. It is
        refused if a container is neither ``listed`` nor recorded as connected by Overweave."""
        listed_containers = {(joining.host, joining.container) for joining in listed}
        unmanaged_containers = []
        for name in [host] if fact.scope == "local" else self.on_hosts:
            recorded = self.facts.hosts[name].notes.connected.get(fact.name, {})
            anchors = {c.name for c in anchor.find_listed_network_anchors(self.facts.hosts[name])}
            for container in _iter_attached_containers(self.on_hosts[name], fact):
                if container.name in anchors:
                    continue
                if (name, container.name) in listed_containers or recorded.get(
                    container.name
                ) == container.id:
                    step = LeaveNetwork(name, why, container.name, fact.id, fact.name)
                    self.disconnect[name, fact.name, container.name] = step
                else:
                    unmanaged_containers.append(
                        f"{container.name} on {name}{'' if container.running else ' (stopped)'}"
                    )
        if unmanaged_containers:
            self.refused.append(_refuse_removal(fact.name, host, unmanaged_containers))
        else:
            self.remove[fact.id] = RemoveNetwork(host, why, fact.name)
        return not unmanaged_containers


def _select_hosts_to_change(
    network: WantedNetwork, existing: Mapping[str, NetworkFact], facts: FleetFacts
) -> list[str]:
    """Return the hosts on which a network must be created, or compared with the inventory. ``existing``
    has each host's current network of that name.

    A host-local network needs all its hosts. An overlay needs one host that can create it, followed by the
    hosts whose network of that name has the wrong scope. The list is empty if no host can create the
    overlay.
    """
    if not network.is_fleet_wide:
        return [host for host in network.hosts if host in facts.fleet.names]
    scope = get_network_scope(network, facts.fleet)
    # A worker of a swarm knows a network only while a container of its own is on it.
    creators = _list_overlay_creators(facts)
    creators_with_network = [host for host in creators if host in existing and existing[host].scope == scope]
    conflicting = [host for host in network.hosts if host in existing and existing[host].scope != scope]
    return list(dict.fromkeys([*(creators_with_network or creators)[:1], *conflicting])) if creators else []


def _list_overlay_creators(facts: FleetFacts) -> list[str]:
    """Return the hosts whose engines can create an overlay: those that use the cluster store, or the swarm's
    managers."""
    can_create = backend_of(facts.fleet).creates_networks
    return [name for name in facts.fleet.names if name in facts.engines and can_create(facts.hosts[name])]


def _refuse_drift(drift: NetworkDrift) -> Refused:
    """Return the error for an existing network that differs from the inventory and may not be replaced."""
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


def _refuse_duplicate_names(network: WantedNetwork, fleet: Fleet) -> Iterator[Refused]:
    """Yield a refusal for each container name that the inventory lists twice on an overlay. With a cluster
    store, a name can be on an overlay only once."""
    if not network.is_fleet_wide or not backend_of(fleet).unique_names:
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


def _refuse_removal(network: str, host: str, unmanaged_containers: list[str]) -> Refused:
    """Return the error for a network that can't be removed, because it has containers that Overweave did not
    connect."""
    return Refused(
        f"network {network} can't be removed: on it are {abbreviate_names(unmanaged_containers)}, "
        "which apply-networks did not connect",
        host=host,
        hint=f"list them under `containers:`, or `docker network disconnect {network} CONTAINER`",
    )


def _iter_attached_containers(host_networks: HostNetworks, fact: NetworkFact) -> Iterator[ContainerFact]:
    """Yield the containers on a network, including stopped ones, except those that share another container's
    network stack."""
    for container in host_networks.containers or ():
        if container.shares:
            continue
        for endpoint in container.endpoints:
            is_same_network = (
                endpoint.network_id == fact.id if endpoint.network_id else endpoint.network == fact.name
            )
            if is_same_network and is_attached(container, endpoint):
                yield container
