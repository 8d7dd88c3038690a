"""Finds the hosts that lack one of the fleet's networks, or its anchor. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum

from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import ANCHOR_LABEL
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import abbreviate_names

from .interface.lookup import backend_of, describe_control_plane
from .networks import FleetNetwork, find_outdated_networks, list_anchored_networks, list_networks


class GapKind(Enum):
    """What a host lacks, as a message with a place for the network's name."""

    MISSING = "its engine has no network {}"
    LOST = "network {} was removed from the control plane"
    LOCAL = "network {} is a local bridge here, in place of the fleet's network"
    REPLACED = "network {} is outdated: the fleet replaced it while this host was away"
    REMOVED = "network {} is outdated: the fleet removed it while this host was away"
    UNANCHORED = "its anchor on {} does not run"


@frozen
class NetworkGap:
    """A difference between the fleet's list of networks and one host."""

    host: str
    network: str
    kind: GapKind

    @property
    def message(self) -> str:
        return self.kind.value.format(self.network)


def find_network_gaps(facts: FleetFacts) -> Iterator[NetworkGap]:
    """Yield the gaps of all hosts. Hosts without a working control plane can't show their networks, and are
    left out."""
    backend = backend_of(facts.fleet)
    state = describe_control_plane(facts)
    if state.hides_networks or state.down:
        return
    networks = {network.name: network for network in list_networks(facts)}
    outdated = [(host, network.name) for host, network in find_outdated_networks(facts)]
    for host, name in outdated:
        yield NetworkGap(host, name, GapKind.REPLACED if name in networks else GapKind.REMOVED)
    members, drained = state.hosts, backend.drained(facts)
    hosts = [host for host in facts.engines if members[host].registered and host not in drained]
    deployed = _find_hosts_of_main_network(facts)
    for name, network in networks.items():
        listing = backend.list_hosts_showing(facts, name)
        for host in (host for host in hosts if host in listing):
            is_expected = (host in deployed or not network.is_main) and (host, name) not in outdated
            if is_expected and (kind := _find_gap_kind(facts, facts.hosts[host], network)):
                yield NetworkGap(host, name, kind)


def describe_network_outages(facts: FleetFacts) -> tuple[str, ...]:
    """Return a sentence for each gap that keeps containers off a network, with the hosts that have it."""
    gaps = (gap for gap in find_network_gaps(facts) if gap.kind is not GapKind.UNANCHORED)
    hosts_by_message = group_by_key((gap.message, gap.host) for gap in gaps if facts.hosts[gap.host].running)
    return tuple(f"{abbreviate_names(hosts)}: {message}" for message, hosts in hosts_by_message.items())


def _find_hosts_of_main_network(facts: FleetFacts) -> set[str]:
    """Return the hosts that a deployment has given the main network. `--network` may name any other."""
    name, path = facts.fleet.network.name, backend_of(facts.fleet).data_path
    anchored = {
        container.labels[ANCHOR_LABEL]
        for host in facts.hosts.values()
        for container in host.containers
        if ANCHOR_LABEL in container.labels and DECLARED_NETWORK_LABEL not in container.labels
    }
    return {
        host.name
        for host in facts.hosts.values()
        if (host.before and (name in anchored or not anchored))
        or (path.is_installed(host) and path.carries_network(host, name))
    }


def _find_gap_kind(facts: FleetFacts, host: HostFacts, network: FleetNetwork) -> GapKind | None:
    backend = backend_of(facts.fleet)
    found = [fact for fact in host.networks if fact.name == network.name]
    if not all(fact.spans_hosts for fact in found):
        return GapKind.LOCAL
    anchors = [c for c in host.containers if c.labels.get(ANCHOR_LABEL) == network.name]
    if anchors and host.boot.running:
        return None
    if (
        not found
        and backend.traits.scope != "local"
        and not any(h.network(network.name) for h in facts.hosts.values())
    ):
        # Docker removes no network that has anchors. Then the control plane has lost data, and reports that.
        return None if anchors else GapKind.LOST
    if not found:
        # Earlier versions did not anchor the inventory's overlays. A worker gets one when it needs it.
        is_optional = (
            backend.traits.scope != "local"
            and not network.project
            and network not in list_anchored_networks(facts)
        )
        return GapKind.UNANCHORED if is_optional else GapKind.MISSING
    return None if any(anchor.running and anchor.networks for anchor in anchors) else GapKind.UNANCHORED
