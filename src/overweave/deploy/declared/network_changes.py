"""Creates, replaces and removes networks, so that hosts have those that an inventory lists. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from overweave.core.declared_networks import (
    BRIDGE,
    BRIDGE_NAME_OPTION,
    COMPOSE_LABEL,
    DECLARED_NETWORK_LABEL,
    EXTERNAL_LABEL,
    WantedAttachment,
    WantedNetwork,
)
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.fleet.interface.backend import PerHostNetworks
from overweave.fleet.interface.lookup import backend_of, find_data_path
from overweave.fleet.networks import find_outdated_networks
from overweave.network.planning import anchor, pins
from overweave.network.planning.network import build_existing_network_spec
from overweave.network.planning.network_diff import AttributeDifference
from overweave.network.planning.network_in_use import list_network_user_containers
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, LeaveNetwork, RemoveNetwork, abbreviate_names

from .adoption import is_adoptable_bridge
from .connections import LISTED_REASON, Connection, is_attached
from .spec import build_create_body, compare_network, get_network_scope

REPLACE_OPTIONS = "--replace-network (for apply-networks: --replace)"
MOVE_HINT = f"{REPLACE_OPTIONS} moves its containers to the fleet's network while they run"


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
    - ``moved``: the removals of bridges whose containers, anchors included, move to a successor.
    - ``untouched``: the names of Overweave's networks that this run is not about.
    - ``per_host``: the backend's plan, if a network across hosts is a Docker network on each of them.
    - ``ahead``: whether a deployment that has not run yet counts as done.
    """

    def __init__(
        self,
        facts: FleetFacts,
        on_hosts: Mapping[str, HostNetworks],
        per_host: PerHostNetworks | None = None,
        *,
        ahead: bool = False,
    ) -> None:
        self.facts, self.on_hosts, self.per_host, self.ahead = facts, on_hosts, per_host, ahead
        self.moved: list[RemoveNetwork] = []
        self._outdated = {(host, fact.name) for host, fact in find_outdated_networks(facts)}
        # A routed fleet and a swarm can share hosts.
        kind = backend_of(facts.fleet).data_path.kind
        spanning = (fact for _, fact in self.iter_existing_networks() if fact.spans_hosts)
        self.untouched = {fact.name for fact in spanning if find_data_path(fact).kind != kind}
        self.create: list[CreateNetwork] = []
        self.remove: dict[str, RemoveNetwork] = {}
        self.disconnect: dict[Connection, LeaveNetwork] = {}
        self.drift: list[NetworkDrift] = []
        self.refused: list[Refused] = []

    def add_listed(self, network: WantedNetwork, *, replace: bool) -> None:
        """Plan creating a network of the inventory where it is missing. An existing network with other
        settings is refused, unless Overweave created it and ``replace`` is set."""
        existing = {}
        for host, found in self.iter_existing_networks():
            if found.name == network.name and not self._make_way(network, host, found, replace=replace):
                existing[host] = found
        self.refused += _refuse_duplicate_names(network, self.facts.fleet)
        is_overlay = network.is_fleet_wide and not self.per_host
        if network.is_fleet_wide and self.per_host:
            hosts = list(self.facts.fleet.names)
        else:
            hosts = _select_hosts_to_change(network, existing, self.facts)
        if not hosts and is_overlay and self.ahead:
            hosts = [self.facts.fleet.store_host.name]
        if not hosts and is_overlay and not network.kept:
            hint = "`overweave deploy-overlay` gives them a cluster store or a swarm first"
            self.refused.append(Refused(f"no engine here can create the overlay {network.name}", hint=hint))
        for host in hosts:
            spec = self._build_spec(network, host)
            if (fact := existing.get(host)) is None:
                self.create.append(CreateNetwork(host, _explain_creation(network), network.name, spec))
            elif differing := compare_network(network, spec, fact, host, self.facts):
                drift = NetworkDrift(
                    host, network.name, differing, ours=DECLARED_NETWORK_LABEL in fact.labels
                )
                self.drift.append(drift)
                why = "; ".join(map(str, differing))
                creates = not is_overlay or host == hosts[0]
                if not drift.ours or not replace:
                    self.refused.append(_refuse_drift(drift, network, fact))
                elif self._plan_replacement(network, host, fact, why) and creates:
                    self.create.append(CreateNetwork(host, why, network.name, spec))

    def _build_spec(self, network: WantedNetwork, host: str) -> Mapping[str, Any]:
        if network.is_fleet_wide and self.per_host:
            return self.per_host.specs[network.name, host]
        return build_create_body(network, host, self.facts, ahead=self.ahead)

    def _make_way(self, network: WantedNetwork, host: str, fact: NetworkFact, *, replace: bool) -> bool:
        """Return whether ``fact`` is a bridge that stands in the place of the fleet's network. If so, plan
        its replacement, or refuse that for want of ``replace``."""
        if is_adoptable_bridge(fact, network):
            state = "a local bridge here"
        elif network.is_fleet_wide and (host, fact.name) in self._outdated:
            state = "outdated here: the fleet replaced it while this host was away"
            replace = replace or not list_network_user_containers(self.facts.engines[host], fact.name)
        else:
            return False
        if replace:
            self._plan_replacement(network, host, fact, f"it is {state}")
        else:
            self.refused.append(Refused(f"network {fact.name} is {state}", host=host, hint=MOVE_HINT))
        return True

    def _plan_replacement(self, network: WantedNetwork, host: str, fact: NetworkFact, why: str) -> bool:
        """Plan to remove a network so that a rollback restores it, and return whether that is allowed.

        `add_reconnections` moves the containers of a bridge to a network of the fleet. Any other network may
        have only containers that the inventory connects.
        """
        former = build_existing_network_spec(fact)
        if (host, fact.name) in self._outdated:
            # The agent deletes a bridge of the former name, and no container could return to it.
            former["Options"] = {k: v for k, v in former["Options"].items() if k != BRIDGE_NAME_OPTION}
        removal = RemoveNetwork(host, why, fact.name, former)
        if network.is_fleet_wide and fact.driver == BRIDGE and fact.scope == "local":
            self.moved.append(removal)
            if fact.spans_hosts:
                self._release_unlisted_addresses(network, host, fact, why)
            return True
        return self._plan_removal(fact, removal, network.containers, reconnects=not network.kept)

    def _release_unlisted_addresses(
        self, network: WantedNetwork, host: str, fact: NetworkFact, why: str
    ) -> None:
        """Plan to disconnect the containers whose fixed address the inventory gave them and no longer lists.
        A move would keep that address, which the successor may lack."""
        recorded = self.facts.hosts[host].notes.connected.get(fact.name, {})
        dynamic = {
            entry.container for entry in network.containers if entry.host == host and not entry.address
        }
        for container in _iter_attached_containers(self.on_hosts[host], fact):
            name, is_fixed = (
                container.name,
                any(e.fixed for e in container.endpoints if e.network == fact.name),
            )
            if is_fixed and name in dynamic and recorded.get(name) == container.id:
                self.disconnect[host, fact.name, name] = LeaveNetwork(host, why, name, fact.id, fact.name)

    def remove_unlisted(self, wanted: Mapping[str, WantedNetwork], why: str) -> None:
        """Plan removing the networks that Overweave created from an inventory and that are no longer
        ``wanted`` on their host. ``why`` is the reason that the plan shows."""
        creators, decided = _list_overlay_creators(self.facts), set(self.remove)
        for host, fact in self.iter_existing_networks():
            network = wanted.get(fact.name)
            listed = network is not None and (network.is_fleet_wide or host in network.hosts)
            can_remove = (fact.scope != "swarm" or host in creators) and fact.name not in self.untouched
            if DECLARED_NETWORK_LABEL in fact.labels and not listed and can_remove and fact.id not in decided:
                decided.add(fact.id)
                self._plan_removal(fact, RemoveNetwork(host, why, fact.name))

    def iter_existing_networks(self) -> Iterator[tuple[str, NetworkFact]]:
        """Yield (host name, network) for every network on every host."""
        for host in self.facts.fleet.names:
            yield from ((host, network.fact) for network in self.on_hosts[host].networks or ())

    def _plan_removal(
        self,
        fact: NetworkFact,
        removal: RemoveNetwork,
        listed: Collection[WantedAttachment] = (),
        *,
        reconnects: bool = True,
    ) -> bool:
        """Plan to disconnect a network's containers and remove it, and return whether that is allowed. It is
        refused if a container is neither ``listed`` nor recorded as connected by Overweave. Both
        count only in a run that ``reconnects`` what the inventory lists."""
        host, why = removal.host, removal.why
        listed_containers = {(joining.host, joining.container) for joining in listed if reconnects}
        unmanaged_containers = []
        for name in [host] if fact.scope == "local" else self.on_hosts:
            recorded = self.facts.hosts[name].notes.connected.get(fact.name, {}) if reconnects else {}
            own = self.facts.hosts[name]
            idle = {c.name for c in (*anchor.find_listed_network_anchors(own), *pins.find_holders(own))}
            for container in _iter_attached_containers(self.on_hosts[name], fact):
                if container.name in idle:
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
            self.refused.append(_refuse_removal(fact, removal, unmanaged_containers, reconnects=reconnects))
        else:
            self.remove[fact.id] = removal
        return not unmanaged_containers


def _explain_creation(network: WantedNetwork) -> str:
    if network.project:
        return f"project {network.project} needs it"
    return "all hosts share it" if network.kept or EXTERNAL_LABEL in network.labels else LISTED_REASON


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


def _refuse_drift(drift: NetworkDrift, network: WantedNetwork, fact: NetworkFact) -> Refused:
    """Return the error for an existing network that differs from the inventory and may not be replaced."""
    if drift.ours and fact.driver == BRIDGE and network.is_fleet_wide:
        return Refused(str(drift), host=drift.host, hint=MOVE_HINT)
    if drift.ours and (project := network.project):
        hint = f"run `docker compose -p {project} down` on all hosts; then {REPLACE_OPTIONS} recreates it"
        return Refused(str(drift), host=drift.host, hint=hint)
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
    if not network.is_fleet_wide or not backend_of(fleet).traits.unique_names:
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


def _refuse_removal(
    fact: NetworkFact, removal: RemoveNetwork, containers: list[str], *, reconnects: bool
) -> Refused:
    """Return the error for a network that can't be removed, because ``containers`` would lose it."""
    message = f"network {fact.name} can't be removed: on it are {abbreviate_names(containers)}"
    disconnect = f"`docker network disconnect {fact.name} CONTAINER`"
    if project := fact.labels.get(COMPOSE_LABEL):
        hint = f"run `docker compose -p {project} down` on their hosts, which keeps named volumes"
    elif EXTERNAL_LABEL in fact.labels or not reconnects:
        hint = f"remove them, or run {disconnect} on their hosts"
    else:
        hint = f"list them under `containers:`, or {disconnect}"
        return Refused(f"{message}, which apply-networks did not connect", host=removal.host, hint=hint)
    return Refused(
        f"{message}. It has to be replaced: {removal.why}" if removal.former else message, hint=hint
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
