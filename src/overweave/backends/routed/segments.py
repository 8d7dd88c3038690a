"""Plans the further networks of a routed fleet: their addresses, and each host's Docker network. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterator, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_network
from itertools import count, pairwise

from overweave.agent.model.routed_config import TUNNEL, VXLAN, RoutedConfig
from overweave.agent.model.segments import (
    BRIDGE_PREFIX,
    IDENTITIES,
    MAX_PREFIX6_LENGTH,
    MAX_SEGMENTS,
    Segment,
    SegmentLedger,
)
from overweave.core.declared_networks import BRIDGE_NAME_OPTION, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.findings import Finding, error, findings_to_refusals
from overweave.core.model import VXLAN_OVERHEAD
from overweave.fleet.interface.backend import PerHostNetworks
from overweave.network.underlay.free_subnets import find_free_overlay_subnet
from overweave.network.underlay.trusted_subnets import choose_trusted_subnet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

from . import slices
from .deploy import RoutedPlanner, plan_agent_update
from .facts.routed import RoutedFacts
from .network import build_segment_spec
from .network_list import check_bridges_are_free, describe_wanted_origin, merge_configs

BLOCK_LENGTH, MIN_CHOSEN_BLOCKS = 25, 32
"""A subnet that we choose has blocks of this prefix length, and at least so many."""
SHORTEST_BLOCK_LENGTH, LONGEST_BLOCK_LENGTH, MIN_BLOCKS = 24, 30, 8
"""The limits for the blocks of a subnet that the user has chosen."""


def plan_segments(facts: FleetFacts, networks: Sequence[WantedNetwork], *, ahead: bool) -> PerHostNetworks:
    """Plan to give the agents exactly these networks as segments. See `Backend.plan_per_host_networks`."""
    configs = slices.collect_configs(facts.fleet, facts.hosts)
    if ahead:
        planner = RoutedPlanner(facts)
        configs = {name: planner.build_host_config(name) for name in facts.fleet.names}
    if not networks and not any(config.segments for config in configs.values()):
        return PerHostNetworks()
    try:
        _require_same_members(facts, configs)
        latest = merge_configs(facts.fleet, facts.hosts, configs)
        wanted = _assign_segments(facts, latest, networks)
        if wanted != latest:
            _require_enough_members(facts, latest)
    except Refused as e:
        return PerHostNetworks(refused=(e,))
    segments, ledger = wanted.segments, wanted.ledger
    if findings := [*check_segments(wanted), *check_bridges_are_free(facts, segments)]:
        return PerHostNetworks(refused=tuple(findings_to_refusals(findings)))
    steps = (
        step
        for name, config in configs.items()
        if (config.segments, config.ledger.revision) != (segments, ledger.revision) and not ahead
        for step in plan_agent_update(
            name, facts.hosts[name].part(RoutedFacts), config._replace(segments=segments, ledger=ledger)
        )
    )
    by_name = {segment.network: segment for segment in segments}
    specs = {
        (network.name, name): build_segment_spec(network, by_name[network.name], config.number)
        for network in networks
        for name, config in configs.items()
    }
    return PerHostNetworks(specs, tuple(steps))


def _require_same_members(facts: FleetFacts, configs: Mapping[str, RoutedConfig]) -> None:
    if len(configs) < len(facts.fleet.names) or len({config.members for config in configs.values()}) > 1:
        message = f"the routed network {facts.fleet.network.name} is not deployed alike on all of these hosts"
        raise Refused(message, hint="run `overweave deploy-overlay` first")


def _require_enough_members(facts: FleetFacts, config: RoutedConfig) -> None:
    """Raise `Refused` if the list of networks may not change without the hosts that are left out.

    Half of the hosts are enough, so that a fleet of two can do without either. Should both halves make
    changes, the identities still keep their networks apart.
    """
    if not (absent := slices.list_unnamed_members(facts)):
        return
    names = abbreviate_names(member.name for member in absent)
    if not facts.fleet.skip_unreachable:
        hint = "name all hosts; if one is down, add --skip-unreachable"
        raise Refused(f"the networks change, and {names} would not learn of that", hint=hint)
    if 2 * len(absent) > len(config.members):
        raise Refused(
            f"the networks change, and most hosts are missing, which may have a newer list: {names}",
            hint="bring them back: `overweave doctor` on all hosts says what to do about each",
        )


def check_returning_hosts(facts: FleetFacts) -> Iterator[Finding]:
    """Report the hosts that can't be given the fleet's current segments."""
    if latest := slices.find_newest_config(facts.fleet, facts.hosts):
        yield from check_bridges_are_free(facts, latest.segments)


def check_segments(config: RoutedConfig) -> Iterator[Finding]:
    """Report why a fleet with these settings can't have its segments."""
    if not config.segments:
        return
    names = abbreviate_names(segment.network for segment in config.segments)
    if config.bgp or config.mode not in (VXLAN, TUNNEL):
        setting = "BGP" if config.bgp else f"the mode {config.mode}"
        yield error(
            "networks.mode",
            f"with {setting}, a fleet can't have further networks: {names}",
            matters="their subnets are on all hosts at once, so no route leads to a container",
            fix=f"do without {setting}, or put the containers on the network {config.network}",
        )
        return
    for segment in config.segments:
        if beyond := [member.name for member in config.members if not 0 < member.number <= segment.capacity]:
            yield error(
                "networks.blocks",
                f"network {segment.network}: {segment.pool} has no free block for {abbreviate_names(beyond)}",
                fix="give the network a larger subnet; `overweave apply-networks --replace` recreates it",
            )
    subnets = [(ip_network(text), segment.network) for segment in config.segments for text in segment.ranges]
    subnets += ((ip_network(text), config.network) for text in config.ranges)
    subnets.sort(key=lambda entry: (entry[0].version, int(entry[0].network_address)))
    for (subnet, name), (other_subnet, other) in pairwise(subnets):
        if subnet.overlaps(other_subnet):
            message = f"network {other}: its subnet {other_subnet} overlaps {subnet} of network {name}"
            yield error("networks.routes", message, fix="choose another subnet")


def _assign_segments(
    facts: FleetFacts, config: RoutedConfig, networks: Sequence[WantedNetwork]
) -> RoutedConfig:
    """Return the settings with a segment for each network, and the change in their ledger. Raises `Refused`.

    A segment whose settings change becomes another one, with a new bridge: Docker leaves its addresses on a
    bridge that it did not create.
    """
    ledger, segments, origins = config.ledger, [], []
    last_number = ledger.last_number or max(config.networks)
    free_numbers = _iter_free_numbers(facts, config, last_number)
    identities = {*ledger.removed, *(segment.identity for segment in config.segments)}
    recorded = {origin.number: origin for origin in ledger.origins}
    taken = [IPv4Network(text) for text in config.all_ranges if ":" not in text]
    for network in networks:
        former = config.find_segment(network.name)
        segment = (
            former if former and network.kept else _design_segment(facts, config, network, former, taken)
        )
        if network.shrinks:
            segment = segment._replace(mtu=min(segment.mtu, _compute_mtu_limit(config)))
        if not (former and _has_same_bridges(former, segment, config)):
            if not (last_number := next(free_numbers, 0)):
                message = f"a routed fleet has at most {MAX_SEGMENTS} further networks"
                raise Refused(message, hint="remove some")
            segment = segment._replace(number=last_number)
            segment = segment._replace(id=_derive_identity(segment, ledger.revision, identities))
        identities.add(segment.identity)
        taken.append(IPv4Network(segment.subnet))
        segments.append(segment)
        kept = recorded.get(segment.number) if network.kept else None
        origins.append(kept or describe_wanted_origin(segment, network))
    if (sorted(segments), sorted(origins)) == (list(config.segments), list(ledger.origins)):
        return config
    gone = {s.identity for s in config.segments} - {s.identity for s in segments}
    removed = (*ledger.removed, *sorted(gone))[-MAX_SEGMENTS:]
    ledger = SegmentLedger(ledger.revision + 1, last_number, removed, tuple(sorted(origins)))
    return config._replace(segments=tuple(sorted(segments)), ledger=ledger)


def _iter_free_numbers(facts: FleetFacts, config: RoutedConfig, last: int) -> Iterator[int]:
    """Yield the numbers whose bridges no host uses. Those up to ``last`` come at the end, since a host that
    is away may still have them."""
    used = {*config.bridges}
    for host in facts.hosts.values():
        used.update(network.options.get(BRIDGE_NAME_OPTION, "") for network in host.networks)
        used.update(own.bridges if (own := host.part(RoutedFacts).config) else ())
    numbers = ((last + offset) % MAX_SEGMENTS + 1 for offset in range(MAX_SEGMENTS))
    yield from (number for number in numbers if f"{BRIDGE_PREFIX}{number}" not in used)


def _derive_identity(segment: Segment, revision: int, taken: Container[int]) -> int:
    """Derive a new segment's identity from its settings. Unlike a counter, that also differs from what hosts
    have created that this run can't ask."""
    digests = (hashlib.sha256(repr((*segment, revision, salt)).encode()).digest() for salt in count())
    candidates = (IDENTITIES[int.from_bytes(digest) % len(IDENTITIES)] for digest in digests)
    return next(identity for identity in candidates if identity not in taken)


def _has_same_bridges(former: Segment, segment: Segment, config: RoutedConfig) -> bool:
    """Return whether two segments differ at most in blocks that no host has yet."""
    last = max(config.members).number
    return former._replace(skipped=segment.skipped) == segment and former.list_blocks(
        last
    ) == segment.list_blocks(last)


def _design_segment(
    facts: FleetFacts,
    config: RoutedConfig,
    network: WantedNetwork,
    former: Segment | None,
    taken: list[IPv4Network],
) -> Segment:
    """Choose a network's subnets, blocks and MTU. What the network leaves open stays as ``former`` has it."""
    _refuse_unsupported(facts, network)
    # Room for twice as many hosts.
    blocks = 2 * max(config.members).number
    chosen_length = BLOCK_LENGTH - (max(blocks, MIN_CHOSEN_BLOCKS) - 1).bit_length()
    if network.subnets:
        subnet = network.subnets[0].subnet
        pool = next(iter(network.subnets[0].ranges.values()), subnet)
        length = pool.prefixlen + (max(blocks, MIN_BLOCKS) - 1).bit_length()
        length = max(min(max(length, SHORTEST_BLOCK_LENGTH), LONGEST_BLOCK_LENGTH), pool.prefixlen)
    elif former:
        subnet, pool, length = IPv4Network(former.subnet), IPv4Network(former.pool), former.length
    elif free := (
        choose_trusted_subnet(facts, network, chosen_length, taken)
        or find_free_overlay_subnet(facts, chosen_length, taken)
    ):
        subnet, pool, length = free, free, BLOCK_LENGTH
    else:
        raise Refused(f"no subnet is free for network {network.name}", hint="give it one")
    skipped = set()
    if former and former.pool == str(pool):
        length, skipped = former.length, set(former.skipped)
    top = int(pool.broadcast_address)
    skipped |= {top - int(address) >> 32 - length for address in network.static_addresses if address in pool}
    mtu = _compute_mtu_limit(config)
    mtu = min(mtu, network.mtu - VXLAN_OVERHEAD if network.mtu else former.mtu if former else mtu)
    subnet6 = str(network.subnet6 or _derive_ipv6_subnet(network.name)) if network.ipv6 else ""
    number = former.number if former else 0
    return Segment(
        number,
        network.name,
        str(subnet),
        subnet6,
        str(pool),
        length,
        tuple(sorted(skipped)),
        network.internal,
        mtu,
        former.id if former else 0,
    )


def _compute_mtu_limit(config: RoutedConfig) -> int:
    # In the tunnel, the main network needs no VXLAN.
    return config.mtu - VXLAN_OVERHEAD if config.mode == TUNNEL else config.mtu


def _refuse_unsupported(facts: FleetFacts, network: WantedNetwork) -> None:
    subject = f"network {network.name}"
    if network.subnets[1:]:
        raise Refused(
            f"{subject} has several IPv4 subnets, and a routed fleet takes one", hint="keep one of them"
        )
    if network.subnet6 and network.subnet6.prefixlen > MAX_PREFIX6_LENGTH:
        raise Refused(f"{subject}: {network.subnet6} is too small to divide among hosts", hint="take a /64")
    if network.encrypted and not facts.fleet.tunnel:
        raise Refused(f"{subject} is to be encrypted, and the fleet is not", hint="deploy with --encrypt")


def _derive_ipv6_subnet(name: str) -> IPv6Network:
    """Derive a unique local subnet (RFC 4193) from a network's name, so that every run finds the same."""
    return IPv6Network((b"\xfd" + hashlib.sha256(name.encode()).digest()[:7] + bytes(8), 64))
