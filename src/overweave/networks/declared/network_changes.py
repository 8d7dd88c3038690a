"""Creates, replaces and removes networks, so that hosts have those that an inventory lists. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from overweave.core.declared_networks import LABEL, Joining, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay import anchor
from overweave.overlay.engine_defaults import default_option_keys
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import CreateNetwork, LeaveNetwork, RemoveNetwork, some

from .connections import LISTED, Connection, is_on
from .spec import Difference, body, differences, scope_of, without_engine_defaults


@frozen
class Drift:
    """A network that differs from the listed one. ``ours``: it was made because an inventory lists it."""

    host: str
    network: str
    differences: tuple[Difference, ...]
    ours: bool

    def __str__(self) -> str:
        return f"network {self.network} differs: {'; '.join(map(str, self.differences))}"


class NetworkChanges:
    """Collects the changes. ``remove`` has the ids of networks, since all hosts show an overlay and one
    removes it. ``disconnect`` are containers that we connected to those networks."""

    def __init__(self, facts: FleetFacts, on_hosts: Mapping[str, HostNetworks]) -> None:
        self.facts, self.on_hosts = facts, on_hosts
        self.create: list[CreateNetwork] = []
        self.remove: dict[str, RemoveNetwork] = {}
        self.disconnect: dict[Connection, LeaveNetwork] = {}
        self.drift: list[Drift] = []
        self.refused: list[Refused] = []

    def add_listed(self, network: WantedNetwork, *, replace: bool) -> None:
        """Create a listed network where it is missing. One that differs is refused, or replaced on demand."""
        existing = {host: fact for host, fact in self.existing() if fact.name == network.name}
        self.refused += _refuse_equal_names(network, self.facts.fleet)
        hosts = _hosts_to_change(network, existing, self.facts)
        if not hosts and network.everywhere:
            hint = backend_of(self.facts.fleet).data_path.no_overlay_hint
            self.refused.append(Refused(f"no engine here can create the overlay {network.name}", hint=hint))
        for host in hosts:
            spec, scope = body(network, host, self.facts), scope_of(network, self.facts.fleet)
            if (fact := existing.get(host)) is None:
                self.create.append(CreateNetwork(host, LISTED, network.name, spec))
                continue
            defaults = default_option_keys(self.facts.hosts[host], network.driver)
            as_asked = without_engine_defaults(fact, spec, defaults)
            if differing := differences(spec, scope, as_asked, shim=network.shim):
                drift = Drift(host, network.name, differing, ours=LABEL in fact.labels)
                self.drift.append(drift)
                why = "; ".join(map(str, differing))
                creates = not network.everywhere or host == hosts[0]
                if not drift.ours or not replace:
                    self.refused.append(_refuse_drift(drift))
                elif self._remove(fact, host, why, network.containers) and creates:
                    self.create.append(CreateNetwork(host, why, network.name, spec))

    def remove_unlisted(self, wanted: Mapping[str, WantedNetwork], why: str) -> None:
        """Remove networks that were made for an inventory and are not ``wanted`` on their host any more."""
        makers, decided = _overlay_makers(self.facts), set(self.remove)
        for host, fact in self.existing():
            network = wanted.get(fact.name)
            listed = network is not None and (network.everywhere or host in network.hosts)
            can_remove = fact.scope != "swarm" or host in makers
            if LABEL in fact.labels and not listed and can_remove and fact.id not in decided:
                decided.add(fact.id)
                self._remove(fact, host, why)

    def existing(self) -> Iterator[tuple[str, NetworkFact]]:
        for host in self.facts.fleet.names:
            yield from ((host, network.fact) for network in self.on_hosts[host].networks or ())

    def _remove(self, fact: NetworkFact, host: str, why: str, listed: Collection[Joining] = ()) -> bool:
        """Remove a network after its containers have left it. It stays if one is on it that is neither
        ``listed`` nor recorded as connected by us."""
        ours = {(joining.host, joining.container) for joining in listed}
        strangers = []
        for name in [host] if fact.scope == "local" else self.on_hosts:
            recorded = self.facts.hosts[name].notes.connected.get(fact.name, {})
            anchors = {c.name for c in anchor.of_listed_networks(self.facts.hosts[name])}
            for container in _containers_on(self.on_hosts[name], fact):
                if container.name in anchors:
                    continue
                if (name, container.name) in ours or recorded.get(container.name) == container.id:
                    step = LeaveNetwork(name, why, container.name, fact.id, fact.name)
                    self.disconnect[name, fact.name, container.name] = step
                else:
                    strangers.append(f"{container.name} on {name}{'' if container.running else ' (stopped)'}")
        if strangers:
            self.refused.append(_refuse_removal(fact.name, host, strangers))
        else:
            self.remove[fact.id] = RemoveNetwork(host, why, fact.name)
        return not strangers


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
    conflicting = [host for host in network.hosts if host in existing and existing[host].scope != scope]
    return list(dict.fromkeys([*(knowing or makers)[:1], *conflicting])) if makers else []


def _overlay_makers(facts: FleetFacts) -> list[str]:
    """Hosts whose engines can make an overlay: those of the cluster store, or the swarm's managers."""
    can = backend_of(facts.fleet).creates_networks
    return [name for name in facts.fleet.names if name in facts.engines and can(facts.hosts[name])]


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


def _refuse_removal(network: str, host: str, strangers: list[str]) -> Refused:
    return Refused(
        f"network {network} can't be removed: on it are {some(strangers)}, which apply-networks did not "
        "connect",
        host=host,
        hint=f"list them under `containers:`, or `docker network disconnect {network} CONTAINER`",
    )


def _containers_on(host_networks: HostNetworks, fact: NetworkFact) -> Iterator[ContainerFact]:
    """Containers on a network, stopped ones too, but none that shares another container's network stack."""
    for container in host_networks.containers or ():
        if container.shares:
            continue
        for endpoint in container.endpoints:
            same = endpoint.network_id == fact.id if endpoint.network_id else endpoint.network == fact.name
            if same and is_on(container, endpoint):
                yield container
