"""Which hosts know each other in the tunnel, who initiates, and who relays for whom. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import field, replace
from functools import cached_property
from ipaddress import IPv4Address
from itertools import combinations

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.model import Fleet
from overweave.core.not_asked import NAME_ALL_HOSTS
from overweave.core.printable import to_safe_line
from overweave.fleet.layers import Relays
from overweave.network.underlay.addresses import choose_advertise_addresses, choose_underlay_addresses
from overweave.network.underlay.tunnel_interface import get_tunnel_ips, get_tunnels_by_host, is_tunnel_up
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.fleet import FleetFacts, TunnelSurvey
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.tunnel_files import PeerEntry
from overweave.remote.steps import abbreviate_names

Pair = tuple[str, str]


@frozen
class TunnelTopology:
    """The peers and relays of all hosts in the WireGuard tunnel.

    - ``entries``: by host, the WireGuard peers that it is to have.
    - ``relayed``: for each relayed pair of hosts, the third host that relays between them.
    - ``cut_off``: the pairs that have neither a direct path nor a relay.
    """

    entries: Mapping[str, tuple[PeerEntry, ...]]
    relayed: Mapping[Pair, str] = field(default_factory=dict)
    cut_off: tuple[Pair, ...] = ()

    @property
    def relay_descriptions(self) -> tuple[str, ...]:
        """A sentence for each relayed pair, which names its relay."""
        return tuple(f"{a} and {b} go through {relay}" for (a, b), relay in self.relayed.items())

    @cached_property
    def relays(self) -> frozenset[str]:
        """The hosts that relay between others."""
        return frozenset(e.host for entries in self.entries.values() for e in entries if len(e.allowed) > 1)


def plan_tunnel_topology(facts: FleetFacts) -> TunnelTopology:
    """Decide each host's WireGuard peers, and which hosts relay for pairs without a direct path.

    The first of these that applies is used:

    - Preflight's reachability measurements (``facts.survey``), if there are any.
    - The current peer entries, if they are up to date and connect all hosts.
    - The endpoints already configured, plus the underlay addresses of new hosts.
    """
    if not facts.survey and (entries := find_valid_peer_entries(facts)):
        return TunnelTopology(entries)
    names = facts.fleet.names
    reached = (
        facts.survey.reached
        if facts.survey
        else prefer_recorded_endpoints(facts, _build_direct_endpoints(facts), names)
    )
    unreachable_pairs = [
        pair for pair in combinations(names, 2) if pair not in reached and pair[::-1] not in reached
    ]
    relayed = _choose_relays(names, unreachable_pairs)
    addresses = get_tunnel_ips(facts)
    advertised = addresses | _get_advertised_addresses(facts)
    relayed_peers = group_by_key(
        ((a, relay), b) for pair, relay in relayed.items() for a, b in (pair, pair[::-1])
    )
    position = {name: index for index, name in enumerate(names)}

    def build_peer_entry(a: str, b: str) -> PeerEntry:
        """Build host ``a``'s WireGuard peer entry for host ``b``, including the addresses that ``b`` relays
        to."""
        served = (b, *relayed_peers.get((a, b), ()))
        allowed, kept = (
            tuple(address_by_host[name] for name in served) for address_by_host in (addresses, advertised)
        )
        return PeerEntry(
            b,
            reached.get((a, b), ""),
            allowed,
            begins=(a, b) in reached and ((b, a) not in reached or position[a] < position[b]),
            key=facts.hosts[b].tunnel.key,
            kept=kept if kept != allowed else (),
        )

    entries = {
        a: (
            *(build_peer_entry(a, b) for b in names if b != a and ((a, b) in reached or (b, a) in reached)),
            *_find_unnamed_peer_entries(facts, a, addresses),
        )
        for a in names
    }
    return TunnelTopology(entries, relayed, tuple(pair for pair in unreachable_pairs if pair not in relayed))


def _get_advertised_addresses(facts: FleetFacts) -> dict[str, str]:
    return {name: advertise.address for name, advertise in choose_advertise_addresses(facts)[0].items()}


def add_recorded_survey(facts: FleetFacts) -> FleetFacts:
    """Return a copy of ``facts`` whose ``survey`` assumes, without measuring, that the hosts reach each
    other at the WireGuard endpoints in their configuration."""
    return replace(facts, survey=TunnelSurvey(get_recorded_endpoints(facts)))


def get_recorded_endpoints(facts: FleetFacts) -> dict[Pair, str]:
    """Return the HOST:PORT that each host's tunnel has recorded for each peer."""
    names = {address: name for name, address in get_tunnel_ips(facts).items()}
    return {
        (name, names[entry.allowed[0]]): entry.endpoint
        for name, tunnel in get_tunnels_by_host(facts).items()
        for entry in tunnel.entries
        if entry.endpoint and entry.allowed[0] in names
    }


def find_valid_peer_entries(facts: FleetFacts) -> dict[str, tuple[PeerEntry, ...]] | None:
    """Return each host's current peer entries, or None if any host lacks a path to another, or has an
    outdated one."""
    fleet = facts.fleet
    names_by_key = {host.tunnel.key: name for name in fleet.names if (host := facts.hosts[name]).tunnel.key}
    if len(names_by_key) < len(fleet.names):
        return None
    addresses = get_tunnel_ips(facts)
    advertised = addresses | _get_advertised_addresses(facts)
    entries = {}
    for name in fleet.names:
        tunnel = facts.hosts[name].tunnel
        if not tunnel.matches_peer_config or not is_tunnel_up(facts.hosts[name]):
            return None
        paths = {
            address_pair: e
            for e in tunnel.entries
            for address_pair in zip(e.allowed, e.advertised, strict=False)
        }
        for other, address in addresses.items():
            entry = paths.get((address, advertised[other]))
            if other != name and not (
                entry and _is_peer_entry_valid(facts, name, entry, names_by_key.get(entry.key, ""))
            ):
                return None
        entries[name] = tuple(replace(e, host=names_by_key.get(e.key, e.host)) for e in tunnel.entries)
    return entries


def _is_peer_entry_valid(facts: FleetFacts, name: str, entry: PeerEntry, peer: str) -> bool:
    """Return whether a WireGuard peer entry on host ``name`` still leads to ``peer``. ``peer`` is empty for a
    host outside the fleet."""
    if not peer:
        # Only a relay has more than its own address. What had this address before has another key.
        return len(entry.allowed) > 1
    if _is_endpoint_outdated(facts, entry, peer):
        return False
    peer_facts, tunnel = facts.hosts[peer], facts.hosts[name].tunnel
    endpoint_host = entry.endpoint.rpartition(":")[0]
    if entry.endpoint == facts.fleet.host(peer).endpoint or peer_facts.interfaces.find_by_address(
        endpoint_host
    ):
        return True
    # The address may belong to a router in front of the peer.
    at_router = endpoint_host == peer_facts.reached_at or (
        normalize_ipv4(endpoint_host) and IPv4Address(endpoint_host).is_global
    )
    if at_router and entry.endpoint == choose_tunnel_endpoint(facts.fleet, peer, endpoint_host):
        return True
    running = tunnel.find_peer_for(entry.allowed[0])
    return bool(
        running
        and tunnel.has_session(running)
        and not has_endpoint_moved(peer_facts, entry.endpoint, running.endpoint)
    )


def _is_endpoint_outdated(facts: FleetFacts, entry: PeerEntry, peer: str) -> bool:
    """Whether the inventory or the peer itself shows that an entry has the wrong endpoint."""
    peer_facts, configured = facts.hosts[peer], facts.fleet.host(peer).endpoint
    if entry.endpoint == configured:
        return False
    endpoint_host, _, port = entry.endpoint.rpartition(":")
    wanted_port = facts.fleet.tunnel.port if facts.fleet.tunnel else 0
    if peer_facts.interfaces.find_by_address(endpoint_host):
        return port != str(wanted_port)
    settings = peer_facts.tunnel.settings
    return (
        bool(configured)
        or settings is None
        or settings.port != wanted_port
        or peer_facts.interfaces.is_on_link(endpoint_host)
    )


def prefer_recorded_endpoints(
    facts: FleetFacts, reached: Mapping[Pair, str], guessed_hosts: Collection[str]
) -> dict[Pair, str]:
    """Return a copy of ``reached`` in which configured WireGuard endpoints replace guessed ones.

    ``reached`` maps (source, target) to HOST:PORT. An entry is a guess if either host is in
    ``guessed_hosts``. Outdated configured endpoints are not used. A guess is dropped if the pair is
    configured with a relay, or without an endpoint.
    """
    names = {address: name for name, address in get_tunnel_ips(facts).items()}
    endpoints = dict(reached)
    for name in facts.fleet.names:
        for entry in facts.hosts[name].tunnel.entries:
            peer, *relayed = (names.get(address, "") for address in entry.allowed)
            if not peer:
                continue
            recorded = dict.fromkeys(filter(None, relayed), "")
            if not _is_endpoint_outdated(facts, entry, peer):
                recorded[peer] = entry.endpoint
            for other, peer_endpoint in recorded.items():
                if (name in guessed_hosts or other in guessed_hosts) and facts.hosts[other].tunnel.settings:
                    endpoints[name, other] = peer_endpoint
    return {pair: peer_endpoint for pair, peer_endpoint in endpoints.items() if peer_endpoint}


def find_lost_host_address(facts: FleetFacts, names: Collection[str]) -> str:
    """Look up an unreachable host in the remaining hosts' WireGuard peer entries, and return the address
    that it advertised; empty if it is not found.

    ``names`` may identify the host by its name, advertised address, tunnel address or endpoint host.
    """
    live_keys = {host.tunnel.key for host in facts.hosts.values()}
    lost = (e for host in facts.hosts.values() for e in host.tunnel.entries if e.key not in live_keys)
    identities = ((e.advertised[0], e.allowed[0], e.host, e.endpoint.rpartition(":")[0]) for e in lost)
    return next((address for address, *aliases in identities if {address, *aliases} & set(names)), "")


def _build_direct_endpoints(facts: FleetFacts) -> dict[Pair, str]:
    """Return an endpoint for every pair, assuming that hosts reach each other at their underlay addresses."""
    underlay, _ = choose_underlay_addresses(facts)
    return {
        (a, b): choose_tunnel_endpoint(facts.fleet, b, underlay[b].address)
        for a in underlay
        for b in underlay
        if a != b
    }


def choose_tunnel_endpoint(fleet: Fleet, name: str, address: str) -> str:
    """Return the HOST:PORT of a host's tunnel: the inventory's, or else ``address`` with the tunnel's
    port."""
    return fleet.host(name).endpoint or f"{address}:{fleet.tunnel.port if fleet.tunnel else 0}"


def _choose_relays(names: tuple[str, ...], unreachable_pairs: list[Pair]) -> dict[Pair, str]:
    """Choose a relay that both ends reach for each pair that has one, using as few relays as possible."""
    blocked = {*unreachable_pairs, *(pair[::-1] for pair in unreachable_pairs)}
    remaining = list(unreachable_pairs)
    relayed: dict[Pair, str] = {}
    while remaining:
        served = {
            relay: [
                (a, b) for a, b in remaining if relay not in (a, b) and not {(a, relay), (b, relay)} & blocked
            ]
            for relay in names
        }
        best = max(names, key=lambda relay: len(served[relay]))
        if not served[best]:
            break
        relayed |= dict.fromkeys(served[best], best)
        remaining = [pair for pair in remaining if pair not in relayed]
    return relayed


def _find_unnamed_peer_entries(
    facts: FleetFacts, name: str, addresses: Mapping[str, str]
) -> Iterator[PeerEntry]:
    """Yield a host's WireGuard peer entries for machines that are not in this run's host list. ``addresses``
    are the listed hosts' tunnel addresses."""
    keys = {host.tunnel.key for host in facts.hosts.values()}
    named = set(addresses.values())
    for entry in facts.hosts[name].tunnel.entries:
        if entry.key not in keys and named.isdisjoint(entry.allowed):
            yield entry


def list_unnamed_peers(facts: FleetFacts) -> set[str]:
    """Return the names of the WireGuard peers that are not in this run's host list."""
    addresses = get_tunnel_ips(facts)
    return {
        to_safe_line(e.host, 60)
        for name in facts.fleet.names
        for e in _find_unnamed_peer_entries(facts, name, addresses)
    }


def require_all_peers_named(facts: FleetFacts) -> None:
    """Raise `Refused` if the tunnel has hosts that were not named in this run."""
    if others := list_unnamed_peers(facts):
        raise Refused(
            "the tunnel has more hosts than were named, which would be cut off: "
            f"{abbreviate_names(sorted(others))}",
            hint=NAME_ALL_HOSTS,
        )


def has_endpoint_moved(host: HostFacts, recorded: str, seen: str) -> bool:
    """Return whether a host has left its configured WireGuard endpoint ``recorded``, given that its
    packets come from ``seen``. Both are HOST:PORT.

    The host has not moved if it still owns the recorded address, or if a router still forwards that
    address to it. A recorded DNS name never counts as moved, because it is looked up again.
    """
    old = normalize_ipv4(recorded.rpartition(":")[0])
    # A router may forward one of its addresses, and send from another.
    forwarded = old == host.reached_at and not host.interfaces.is_on_link(old)
    return (
        bool(old)
        and old != seen.rpartition(":")[0]
        and not (forwarded or host.interfaces.find_by_address(old))
    )


def has_stale_peers(facts: FleetFacts) -> bool:
    """Return whether any host has a peer in the fleet that is silent, or that has left its recorded
    endpoint."""
    hosts = {host.tunnel.key: host for name in facts.fleet.names if (host := facts.hosts[name]).tunnel.key}
    for host in hosts.values():
        recorded = {entry.key: entry.endpoint for entry in host.tunnel.entries}
        for peer in host.tunnel.running.peers if host.tunnel.running else ():
            if peer.key in hosts and (
                not host.tunnel.has_session(peer)
                or has_endpoint_moved(hosts[peer.key], recorded.get(peer.key, ""), peer.endpoint)
            ):
                return True
    return False


def get_configured_relays(facts: FleetFacts) -> Relays:
    """Return the host that relays the tunnel's packets for each relayed pair, according to the hosts'
    peers.conf."""
    tunnels = {name: host.tunnel for name, host in facts.hosts.items()}
    names = {str(tunnel.settings.address.ip): name for name, tunnel in tunnels.items() if tunnel.settings}
    return {
        frozenset((name, names[address])): names[entry.allowed[0]]
        for name, tunnel in tunnels.items()
        for entry in tunnel.entries
        for address in entry.allowed[1:]
        if address in names and entry.allowed[0] in names
    }


def predict_tunnel_connections(facts: FleetFacts) -> TunnelTopology:
    """Return which hosts will be WireGuard peers. This is planned from preflight's reachability
    measurements if there are any. Otherwise only the peers in the hosts' existing tunnel configurations
    count."""
    if facts.survey:
        return plan_tunnel_topology(facts)
    names = {host.tunnel.key: name for name, host in facts.hosts.items() if host.tunnel.key}
    return TunnelTopology(
        {
            name: tuple(replace(e, host=names.get(e.key, e.host)) for e in facts.hosts[name].tunnel.entries)
            for name in facts.fleet.names
        }
    )
