"""Which hosts know each other in the tunnel, who initiates, and who relays for whom. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import field, replace
from functools import cached_property
from ipaddress import IPv4Address
from itertools import combinations

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.core.model import Fleet
from overweave.core.printable import one_line
from overweave.overlay.addresses import addresses as advertise_addresses
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.layers import Relays
from overweave.remote.facts.fleet import FleetFacts, Survey
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.parsing import ipv4
from overweave.remote.facts.tunnel_files import Entry
from overweave.remote.steps import some

from .interface import inner_addresses, is_up, tunnels_of

Pair = tuple[str, str]


@frozen
class Connections:
    """``entries``: the others that each host is to know. ``relayed`` has the host that relays between two
    others, and ``cut_off`` the pairs for which there is none."""

    entries: Mapping[str, tuple[Entry, ...]]
    relayed: Mapping[Pair, str] = field(default_factory=dict)
    cut_off: tuple[Pair, ...] = ()

    @property
    def detours(self) -> tuple[str, ...]:
        """``relayed`` in words."""
        return tuple(f"{a} and {b} go through {relay}" for (a, b), relay in self.relayed.items())

    @cached_property
    def relays(self) -> frozenset[str]:
        """The hosts that relay between others."""
        return frozenset(e.host for entries in self.entries.values() for e in entries if len(e.allowed) > 1)


def connections(facts: FleetFacts) -> Connections:
    """As they are, if every host reaches every other one; else as the survey has it. Without one, hosts keep
    the endpoints that they have, and reach new hosts at their own addresses."""
    if not facts.survey and (entries := connected(facts)):
        return Connections(entries)
    names = facts.fleet.names
    reached = facts.survey.reached if facts.survey else keeping_known(facts, _own_endpoints(facts), names)
    apart = [pair for pair in combinations(names, 2) if pair not in reached and pair[::-1] not in reached]
    relayed = _choose_relays(names, apart)
    addresses = inner_addresses(facts)
    advertised = addresses | _advertised(facts)
    through = grouped(((a, relay), b) for pair, relay in relayed.items() for a, b in (pair, pair[::-1]))
    place = {name: at for at, name in enumerate(names)}

    def entry(a: str, b: str) -> Entry:
        served = (b, *through.get((a, b), ()))
        allowed, kept = (tuple(known[name] for name in served) for known in (addresses, advertised))
        return Entry(
            b,
            reached.get((a, b), ""),
            allowed,
            begins=(a, b) in reached and ((b, a) not in reached or place[a] < place[b]),
            key=facts.hosts[b].tunnel.key,
            kept=kept if kept != allowed else (),
        )

    entries = {
        a: (
            *(entry(a, b) for b in names if b != a and ((a, b) in reached or (b, a) in reached)),
            *_unnamed_entries(facts, a, addresses),
        )
        for a in names
    }
    return Connections(entries, relayed, tuple(pair for pair in apart if pair not in relayed))


def _advertised(facts: FleetFacts) -> dict[str, str]:
    return {name: advertise.address for name, advertise in advertise_addresses(facts)[0].items()}


def as_reached_before(facts: FleetFacts) -> FleetFacts:
    """The facts with a survey that repeats what the hosts have recorded of each other."""
    return replace(facts, survey=Survey(recorded_endpoints(facts)))


def recorded_endpoints(facts: FleetFacts) -> dict[Pair, str]:
    """The HOST:PORT at which the tunnel of one host expects another."""
    names = {address: name for name, address in inner_addresses(facts).items()}
    return {
        (name, names[entry.allowed[0]]): entry.endpoint
        for name, tunnel in tunnels_of(facts).items()
        for entry in tunnel.entries
        if entry.endpoint and entry.allowed[0] in names
    }


def connected(facts: FleetFacts) -> dict[str, tuple[Entry, ...]] | None:
    """What the hosts know of each other; None if any of them lacks a path to another, or has an old one."""
    fleet = facts.fleet
    names = {host.tunnel.key: name for name in fleet.names if (host := facts.hosts[name]).tunnel.key}
    if len(names) < len(fleet.names):
        return None
    addresses = inner_addresses(facts)
    advertised = addresses | _advertised(facts)
    entries = {}
    for name in fleet.names:
        tunnel = facts.hosts[name].tunnel
        if not tunnel.follows_entries or not is_up(facts.hosts[name]):
            return None
        paths = {both: e for e in tunnel.entries for both in zip(e.allowed, e.advertised, strict=False)}
        for other, address in addresses.items():
            entry = paths.get((address, advertised[other]))
            if other != name and not (entry and _is_valid(facts, name, entry, names.get(entry.key, ""))):
                return None
        entries[name] = tuple(replace(e, host=names.get(e.key, e.host)) for e in tunnel.entries)
    return entries


def _is_valid(facts: FleetFacts, name: str, entry: Entry, peer: str) -> bool:
    """Whether an entry of a host can lead to ``peer``, a host of the fleet, or "" for another one."""
    if not peer:
        # Only a relay has more than its own address. What had this address before has another key.
        return len(entry.allowed) > 1
    if _is_outdated(facts, entry, peer):
        return False
    other, tunnel = facts.hosts[peer], facts.hosts[name].tunnel
    at = entry.endpoint.rpartition(":")[0]
    if entry.endpoint == facts.fleet.host(peer).endpoint or other.interfaces.holding(at):
        return True
    # The address may belong to a router in front of the peer.
    at_router = at == other.reached_at or (ipv4(at) and IPv4Address(at).is_global)
    if at_router and entry.endpoint == endpoint(facts.fleet, peer, at):
        return True
    running = tunnel.peer_for(entry.allowed[0])
    return bool(
        running and tunnel.answers(running) and not has_moved(other, entry.endpoint, running.endpoint)
    )


def _is_outdated(facts: FleetFacts, entry: Entry, peer: str) -> bool:
    """Whether the inventory or the peer itself shows that an entry has the wrong endpoint."""
    other, given = facts.hosts[peer], facts.fleet.host(peer).endpoint
    if entry.endpoint == given:
        return False
    at, _, port = entry.endpoint.rpartition(":")
    wanted = facts.fleet.tunnel.port if facts.fleet.tunnel else 0
    if other.interfaces.holding(at):
        return port != str(wanted)
    settings = other.tunnel.settings
    return bool(given) or settings is None or settings.port != wanted or other.interfaces.is_on_link(at)


def keeping_known(
    facts: FleetFacts, reached: Mapping[Pair, str], guessed: Collection[str]
) -> dict[Pair, str]:
    """``reached``, in which the endpoints to and from some hosts are only ``guessed``. What the hosts'
    tunnels have takes the place of a guess, unless it is outdated."""
    names = {address: name for name, address in inner_addresses(facts).items()}
    kept = dict(reached)
    for name in facts.fleet.names:
        for entry in facts.hosts[name].tunnel.entries:
            peer, *relayed = (names.get(address, "") for address in entry.allowed)
            if not peer:
                continue
            known = dict.fromkeys(filter(None, relayed), "")
            if not _is_outdated(facts, entry, peer):
                known[peer] = entry.endpoint
            for other, at in known.items():
                if (name in guessed or other in guessed) and facts.hosts[other].tunnel.settings:
                    kept[name, other] = at
    return {pair: at for pair, at in kept.items() if at}


def lost_address(facts: FleetFacts, names: Collection[str]) -> str:
    """The address in the overlay of a host that does not answer, as the others know it by one of these
    names or addresses; "" if none does."""
    alive = {host.tunnel.key for host in facts.hosts.values()}
    lost = (e for host in facts.hosts.values() for e in host.tunnel.entries if e.key not in alive)
    known = ((e.advertised[0], e.allowed[0], e.host, e.endpoint.rpartition(":")[0]) for e in lost)
    return next((address for address, *more in known if {address, *more} & set(names)), "")


def _own_endpoints(facts: FleetFacts) -> dict[Pair, str]:
    own, _ = underlay_addresses(facts)
    return {(a, b): endpoint(facts.fleet, b, own[b].address) for a in own for b in own if a != b}


def endpoint(fleet: Fleet, name: str, address: str) -> str:
    """Where others reach the tunnel of a host with this address, unless the inventory says it."""
    return fleet.host(name).endpoint or f"{address}:{fleet.tunnel.port if fleet.tunnel else 0}"


def _choose_relays(names: tuple[str, ...], apart: list[Pair]) -> dict[Pair, str]:
    """A host that both ends reach, for each pair that has one. As few hosts as possible do that."""
    closed = {*apart, *(pair[::-1] for pair in apart)}
    left = list(apart)
    relayed: dict[Pair, str] = {}
    while left:
        served = {
            relay: [(a, b) for a, b in left if relay not in (a, b) and not {(a, relay), (b, relay)} & closed]
            for relay in names
        }
        best = max(names, key=lambda relay: len(served[relay]))
        if not served[best]:
            break
        relayed |= dict.fromkeys(served[best], best)
        left = [pair for pair in left if pair not in relayed]
    return relayed


def _unnamed_entries(facts: FleetFacts, name: str, addresses: Mapping[str, str]) -> Iterator[Entry]:
    """The entries of hosts that this run was not asked about."""
    keys = {host.tunnel.key for host in facts.hosts.values()}
    named = set(addresses.values())
    for entry in facts.hosts[name].tunnel.entries:
        if entry.key not in keys and named.isdisjoint(entry.allowed):
            yield entry


def unnamed_peers(facts: FleetFacts) -> set[str]:
    """Hosts of the tunnel that were not named."""
    addresses = inner_addresses(facts)
    return {
        one_line(e.host, 60) for name in facts.fleet.names for e in _unnamed_entries(facts, name, addresses)
    }


def refuse_part(facts: FleetFacts) -> None:
    """Raises `Refused` if there are `unnamed_peers`."""
    if others := unnamed_peers(facts):
        raise Refused(
            f"the tunnel has more hosts than were named, which would be cut off: {some(sorted(others))}",
            hint="name all of them; `fab remove-host NAME --dead` removes one that is gone",
        )


def has_moved(host: HostFacts, recorded: str, seen: str) -> bool:
    """A host may answer from another one of its addresses, and a name is looked up again."""
    old = ipv4(recorded.rpartition(":")[0])
    # A router may forward one of its addresses, and send from another.
    forwarded = old == host.reached_at and not host.interfaces.is_on_link(old)
    return bool(old) and old != seen.rpartition(":")[0] and not (forwarded or host.interfaces.holding(old))


def is_stale(facts: FleetFacts) -> bool:
    """Whether a host of the fleet is silent for another one, or no longer where that has recorded it."""
    hosts = {host.tunnel.key: host for name in facts.fleet.names if (host := facts.hosts[name]).tunnel.key}
    for host in hosts.values():
        recorded = {entry.key: entry.endpoint for entry in host.tunnel.entries}
        for peer in host.tunnel.running.peers if host.tunnel.running else ():
            if peer.key in hosts and (
                not host.tunnel.answers(peer)
                or has_moved(hosts[peer.key], recorded.get(peer.key, ""), peer.endpoint)
            ):
                return True
    return False


def relays_of(facts: FleetFacts) -> Relays:
    """Which host forwards the tunnel's packets between two others, as their peers.conf say."""
    tunnels = {name: host.tunnel for name, host in facts.hosts.items()}
    names = {str(tunnel.settings.address.ip): name for name, tunnel in tunnels.items() if tunnel.settings}
    return {
        frozenset((name, names[address])): names[entry.allowed[0]]
        for name, tunnel in tunnels.items()
        for entry in tunnel.entries
        for address in entry.allowed[1:]
        if address in names and entry.allowed[0] in names
    }
