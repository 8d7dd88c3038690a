"""Finds a routed fleet's current list of further networks among the copies that its hosts have. Pure.

What an engine has is never a wish: a host that was away may have networks that the fleet has removed since.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote

from overweave.agent.model.compose_insides import COMPOSE_KEY_LABEL, PROJECT_LABEL
from overweave.agent.model.labels import ROUTED_LABEL
from overweave.agent.model.routed_config import RoutedConfig
from overweave.agent.model.segments import MAX_SEGMENTS, Segment, SegmentOrigin
from overweave.core.declared_networks import (
    BRIDGE,
    BRIDGE_NAME_OPTION,
    COMPOSE_LABEL,
    DECLARED_NETWORK_LABEL,
    EXTERNAL_LABEL,
    WantedNetwork,
)
from overweave.core.findings import Finding, error
from overweave.core.model import MTU_OPTION, OVERHEAD_LABEL, VXLAN_OVERHEAD, Fleet
from overweave.network.planning.network_diff import DERIVED_BRIDGE_OPTIONS
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from .facts.routed import RoutedFacts

DOCKER_OPTION_PREFIX = "com.docker.network."


def merge_configs(
    fleet: Fleet, hosts: Mapping[str, HostFacts], configs: Mapping[str, RoutedConfig]
) -> RoutedConfig:
    """Return the newest of the hosts' settings, with the newest list of segments.

    The two are counted separately, because a host with an outdated list can take part in a change of the
    members. A segment that any host knows as removed stays removed.
    """
    newest = max(configs.values(), key=lambda config: config.serial)

    def rank_list(name: str) -> tuple[bool, bool, int, int]:
        config = configs[name]
        is_member = not newest.retired or config.local_member not in newest.retired
        # Another key shows a host of a former fleet, whose revisions say nothing about this one.
        has_key = hosts[name].part(RoutedFacts).key in (None, fleet.routed.key)
        return is_member, has_key, config.ledger.revision, config.serial

    source = configs[max(configs, key=rank_list)]
    others = {config.ledger.removed for config in configs.values()}
    missed = {identity for removed in others for identity in removed}.difference(source.ledger.removed)
    segments = tuple(segment for segment in source.segments if segment.identity not in missed)
    removed = (*sorted(missed), *source.ledger.removed)[-MAX_SEGMENTS:]
    origins = {origin.number: origin for origin in source.ledger.origins}
    # Earlier versions recorded no origins.
    for segment, network in _match_networks([s for s in segments if s.number not in origins], hosts).items():
        origins[segment.number] = describe_origin(segment, network.labels, network.options)
    listed = tuple(origins[segment.number] for segment in segments if segment.number in origins)
    return newest._replace(segments=segments, ledger=source.ledger._replace(removed=removed, origins=listed))


def describe_origin(segment: Segment, labels: Mapping[str, str], options: Mapping[str, str]) -> SegmentOrigin:
    """Return what the hosts record of a network. The user's own labels are left out: they may be secret."""
    chosen = (
        (key, value)
        for key, value in sorted(options.items())
        if key.startswith(DOCKER_OPTION_PREFIX) and key not in DERIVED_BRIDGE_OPTIONS
    )
    project, key = labels.get(COMPOSE_LABEL, ""), labels.get(COMPOSE_KEY_LABEL, "")
    # Without a project, the key tells an external network from one of the inventory.
    key = EXTERNAL_LABEL if EXTERNAL_LABEL in labels else key
    return SegmentOrigin(segment.number, project, key, tuple(chosen))


def describe_wanted_origin(segment: Segment, network: WantedNetwork) -> SegmentOrigin:
    """Return what the hosts record of a wanted network, with the gateway that its bridge has on one host."""
    origin = describe_origin(segment, network.labels, network.options)
    for pool in () if network.kept or origin.lacks_address else network.subnets:
        if pool.gateway in pool.subnet and pool.gateway not in network.static_addresses:
            return origin._replace(gateway=str(pool.gateway))
    return origin


def _match_networks(
    segments: Sequence[Segment], hosts: Mapping[str, HostFacts]
) -> dict[Segment, NetworkFact]:
    """Return each segment's Docker network, from the first engine that has it."""
    missing, found = {(s.network, s.bridge, s.subnet): s for s in segments}, {}
    for network in (network for host in hosts.values() for network in host.networks):
        if not missing:
            break
        key = (network.name, network.options.get(BRIDGE_NAME_OPTION, ""), network.routed)
        if segment := missing.pop(key, None):
            found[segment] = network
    return found


def list_segment_networks(facts: FleetFacts) -> list[NetworkFact]:
    """Return the Docker network of each current segment, also if no engine has it any more."""
    # By any name, since a task may be about one of the further networks.
    configs = {
        name: config for name in facts.fleet.names if (config := facts.hosts[name].part(RoutedFacts).config)
    }
    latest = merge_configs(facts.fleet, facts.hosts, configs) if configs else None
    if not latest or (latest.serial, latest.ledger.revision, latest.segments) == (1, 0, ()):
        # There is no history. If all hosts have lost their settings, only the engines know the networks.
        return [network for name in facts.fleet.names for network in facts.hosts[name].networks]
    found = _match_networks(latest.segments, facts.hosts)
    origins = {origin.number: origin for origin in latest.ledger.origins}
    return [
        found.get(segment) or _describe_lost_network(segment, origins[segment.number])
        for segment in latest.segments
        if segment.number in origins
    ]


def _describe_lost_network(segment: Segment, origin: SegmentOrigin) -> NetworkFact:
    labels = {
        DECLARED_NETWORK_LABEL: segment.network,
        ROUTED_LABEL: segment.subnet,
        OVERHEAD_LABEL: str(VXLAN_OVERHEAD),
    }
    if origin.project:
        labels |= {
            COMPOSE_LABEL: origin.project,
            PROJECT_LABEL: origin.project,
            COMPOSE_KEY_LABEL: origin.key,
        }
    elif origin.key == EXTERNAL_LABEL:
        labels[EXTERNAL_LABEL] = "true"
    options = {**dict(origin.options), BRIDGE_NAME_OPTION: segment.bridge, MTU_OPTION: str(segment.mtu)}
    return NetworkFact(
        "", segment.network, BRIDGE, "local", segment.ranges, options, segment.internal, labels=labels
    )


def check_bridges_are_free(facts: FleetFacts, segments: Sequence[Segment]) -> Iterator[Finding]:
    """Report each host on which an outdated network has the bridge of a current one.

    That happens if an earlier version gave a number again, or if two parts of a fleet were changed apart.
    """
    wanted = {segment.bridge: (segment.network, segment.subnet) for segment in segments}
    for name in facts.fleet.names if wanted else ():
        host = facts.hosts[name]
        present = {
            n.options.get(BRIDGE_NAME_OPTION, ""): (n.name, n.routed) for n in host.networks if n.routed
        }
        if config := host.part(RoutedFacts).config:
            present = {s.bridge: (s.network, s.subnet) for s in config.segments} | present
        if bridge := next((b for b, network in present.items() if wanted.get(b, network) != network), ""):
            # Without a host, so that it also stops a run that is about another one: that updates all agents.
            yield error(
                "network.members",
                f"{name} has an outdated network {present[bridge][0]} on the bridge {bridge}, which the "
                f"fleet now uses for {wanted[bridge][0]}",
                matters="the containers of the two would reach each other",
                fix=f"`overweave remove-host {quote(name)} --disconnect`, then `overweave add-host "
                f"{quote(name)}`",
            )
