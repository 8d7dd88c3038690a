"""The FDB and neighbour entries for containers on other hosts: half missing, wrong, or stale.

Measured on engines of 20.10. An engine writes a neighbour entry and an FDB entry for a container. It does so
when the container joins, or else when the first packet to it finds no neighbour. So an address without any
entry is no fault while the gossip is whole. But an engine that was not in the gossip yet when a container of
its own joined, as after a boot, never announces where that container is. Nobody can see that from outside, so
missing entries are a note, and `repair` writes them.

An address that has only a neighbour entry is dead for ever, because then the engine asks nobody.

Entries that were written at the first packet stay when the container goes, since the engine keeps them in
another list: see `Checks.reported_entries`. If its journal does not show that list, doctor reports the
kernel's entries and leaves them alone: if somebody deletes them, the engine's own record stays, and for the
next container on the host that they lead to, the engine writes only the neighbour entry.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network

from overweave.core.findings import error, note
from overweave.core.ip import is_ipv6
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import FOLDER, Link, Namespace, newest
from overweave.remote.facts.store.records import Network
from overweave.remote.gossip.islands import unseen
from overweave.remote.steps import FdbRepair, RepairFdb

from .fault import Fault
from .places import Place, Places

DOWN = "its containers reach no other host"
FLOOD_MAC = "00:00:00:00:00:00"
NOWHERE = "packets for it go nowhere (moby#35807)"
ELSEWHERE = "packets for it go to another host, and those that come from it are dropped (moby#52661)"
ASKS = "its engine asks the others at the first packet, and one that was late in the gossip does not answer"
STALE = "a container that gets this address on another host is unreachable from this one (moby#52661)"
KEEP = "leave it: the engine keeps track of it, and `fab repair` fixes it once a container has the address"


def entries(live: Live, places: Places) -> Iterator[Fault]:
    """One fault for each wrong entry in a host's namespace of an overlay."""
    # Entries to these hosts come with the gossip.
    missing = unseen(live.facts.views)
    is_mixed = len(set(map(is_ipv6, live.vteps.values()))) > 1
    former = backend_of(live.fleet).checks.reported_entries(live, places)
    for network in live.networks.values():
        by_subnet = _by_subnet(network, places)
        known = _maybe_in_use(network.id, places)
        for host in live.hosts:
            for space, device, subnet in _devices(network, live, host):
                if device.up and not space.forwarding:
                    # The kernel always has some entries there, so they could not be read.
                    continue
                peers = by_subnet[subnet]
                if is_mixed and (own := live.vteps.get(host)):
                    # The kernel takes no FDB entry of the other family. That has a finding of its own.
                    peers = tuple(p for p in peers if is_ipv6(p.vtep) == is_ipv6(own))
                checker = _NamespaceEntries(host, network.name, space, device, peers)
                yield from (checker.faults(known.union(former.get(host, ())), places.others))
                if device.up:
                    yield from (checker.without_neighbour_entry(without=missing.get(host, ())))


def devices(live: Live, places: Places) -> Iterator[Fault]:
    """Find VXLAN devices that are down. They lose their neighbour entries, which only old engines restore."""
    for network in live.networks.values():
        for host in live.hosts:
            for space, device, _ in _devices(network, live, host):
                if not device.up:
                    seen = f"vxlan device {device.name} of {network.name} is down"
                    command = f"nsenter --net={FOLDER}/{space.name} ip link set {device.name} up"
                    fix = f"`{command}` on the host; then `fab repair` restores its neighbour entries"
                    yield Fault(error("vxlan.down", seen, matters=DOWN, fix=fix, host=host))


def lacking(live: Live, places: Places, without: Mapping[str, Iterable[str]]) -> list[RepairFdb]:
    """Entries that hosts lack because their engine did not see the other host while its containers joined."""
    steps = []
    networks = [(n, _by_subnet(n, places)) for n in live.networks.values()]
    for host, others in without.items():
        for network, by_subnet in networks:
            for space, device, subnet in _devices(network, live, host):
                macs = {entry.address: entry.mac for entry in space.neighbours if entry.mac}
                vteps = {entry.mac: entry.vtep for entry in space.forwarding if entry.vtep}
                write = tuple(
                    FdbRepair(p.attachment.address, p.attachment.mac, p.vtep)
                    for p in by_subnet[subnet]
                    if p.host in others and vteps.get(macs.get(p.attachment.address, "")) != p.vtep
                )
                if write:
                    why = "its engine did not see them join"
                    steps.append(RepairFdb(host, why, network.name, space.name, device.name, write))
    return steps


def _devices(network: Network, live: Live, host: str) -> Iterator[tuple[Namespace, Link, IPv4Network]]:
    """A network has one vxlan device for each of its subnets. The VNI tells which."""
    space = newest(live.hosts[host].docker, network.id)
    for device in space.vxlans() if space else ():
        for subnet in network.subnets:
            if space and subnet.vni == device.vni:
                yield space, device, subnet.subnet


def _by_subnet(network: Network, places: Places) -> dict[IPv4Network, tuple[Place, ...]]:
    clear = _unambiguous(places.on(network.id))
    return {one.subnet: tuple(p for p in clear if _is_in(p, one.subnet)) for one in network.subnets}


def _is_in(place: Place, subnet: IPv4Network) -> bool:
    try:
        return IPv4Address(place.attachment.address) in subnet
    except ValueError:
        return False


def _unambiguous(places: Sequence[Place]) -> tuple[Place, ...]:
    """The places whose entries can be judged. If containers share an address or a MAC, no entry is right,
    and that is reported as a fault of its own."""
    addresses = Counter(place.attachment.address for place in places)
    macs = Counter(place.attachment.mac for place in places)
    unique = (p for p in places if addresses[p.attachment.address] == macs[p.attachment.mac] == 1)
    return tuple(place for place in unique if place.vtep and place.attachment.mac)


def _maybe_in_use(network: str, places: Places) -> frozenset[str]:
    """Addresses and MACs that are in use, or may be: those of endpoints whose engine was not asked, of
    containers that are starting, and of hosts that may come back."""
    maybe = [
        *(e for endpoints in places.unseen.values() for e in endpoints),
        *places.starting,
        *(e for e in places.stale if e.locator not in places.asked),
    ]
    words = {word for e in maybe if e.network == network for word in (e.address, e.mac)}
    return frozenset(
        words | {w for p in places.on(network) for w in (p.attachment.address, p.attachment.mac)}
    )


class _NamespaceEntries:
    """Checks one host's namespace of one network, which has containers at ``places``."""

    def __init__(
        self, host: str, network: str, space: Namespace, device: Link, places: tuple[Place, ...]
    ) -> None:
        self._host, self._network, self._space, self._device = host, network, space.name, device.name
        self._neighbours = {n.address: n for n in space.neighbours if n.device == device.name and n.mac}
        self._forwarding: dict[str, dict[str, bool]] = {}
        for entry in space.forwarding:
            if entry.device == device.name and entry.vtep and entry.mac != FLOOD_MAC:
                self._forwarding.setdefault(entry.mac, {})[entry.vtep] = entry.permanent
        # Each host has entries for all containers, and nearly all are right.
        self._places = [
            p
            for p in places
            if (neighbour := self._neighbours.get(p.attachment.address)) is None
            or neighbour.mac != p.attachment.mac
            or self._forwarding.get(neighbour.mac) != {p.vtep: True}
        ]

    def faults(self, known: frozenset[str], others: frozenset[str]) -> Iterable[Fault]:
        """``known`` are addresses and MACs that are or may be in use. ``others`` are the VTEPs of engines
        that were not asked: entries to these may be right."""
        for place in self._places:
            yield from self._of_local(place) if place.host == self._host else self._of_remote(place)
        yield from self._stale(known, others)

    def without_neighbour_entry(self, *, without: Iterable[str]) -> Iterable[Fault]:
        """Containers on other hosts that have no neighbour entry, except for the hosts in ``without``."""
        others = {self._host, *without}
        places = [
            p for p in self._places if p.host not in others and p.attachment.address not in self._neighbours
        ]
        write = tuple(FdbRepair(p.attachment.address, p.attachment.mac, p.vtep) for p in places)
        if write:
            which = f"{places[0].attachment.container} on {places[0].host} ({write[0].address})"
            more = f" and {len(write) - 1} more" if len(write) > 1 else ""
            seen = f"no neighbour entry yet on {self._network} for {which}{more}"
            yield self._fault("rows.neighbour", seen, ASKS, *{p.host for p in places}, write=write)

    def _of_remote(self, place: Place) -> Iterable[Fault]:
        attachment = place.attachment
        what = f"{attachment.container} on {place.host} ({attachment.address} on {self._network})"
        write = (FdbRepair(attachment.address, attachment.mac, place.vtep),)
        neighbour, leads = self._neighbours.get(attachment.address), self._forwarding.get(attachment.mac, {})
        wrong = tuple((attachment.mac, vtep) for vtep in leads if vtep != place.vtep)
        if neighbour is not None and neighbour.mac != attachment.mac:
            seen = f"the neighbour entry for {what} has the MAC {neighbour.mac}, not {attachment.mac}"
            matters = "packets for it go to another container or nowhere"
            yield self._fault("rows.mac", seen, matters, write=write)
        if neighbour is not None and not leads:
            yield self._fault("rows.forwarding", f"no FDB entry for {what}", NOWHERE, place.host, write=write)
        elif neighbour is not None and not any(leads.values()):
            seen = f"the FDB entry for {what} is only a temporary one"
            yield self._fault("rows.forwarding", seen, f"in a few minutes {NOWHERE}", write=write)
        if wrong:
            seen = f"the FDB entry for {what} leads to {wrong[0][1]}, not to {place.vtep}"
            yield self._fault("rows.vtep", seen, ELSEWHERE, write=write, drop_forwarding=wrong)

    def _of_local(self, place: Place) -> Iterable[Fault]:
        """If an engine is asked for a container on its own host, it writes entries for it, too, which lead
        to itself. From a frame that goes this way, the kernel learns an entry that leads to loopback."""
        attachment, itself = place.attachment, (place.vtep, "127.0.0.1")
        leads = self._forwarding.get(attachment.mac, ())
        away = tuple((attachment.mac, vtep) for vtep in leads if vtep not in itself)
        if away:
            what = f"{attachment.container} on this host itself ({attachment.address} on {self._network})"
            seen = f"an FDB entry for {what} leads to {away[0][1]}"
            matters = "containers beside it reach another host, or nobody (moby#52661)"
            neighbour = (attachment.address,) if attachment.address in self._neighbours else ()
            yield self._fault("rows.vtep", seen, matters, drop_neighbours=neighbour, drop_forwarding=away)

    def _stale(self, known: frozenset[str], others: frozenset[str]) -> Iterable[Fault]:
        """These are notes: nothing is broken until another container gets the address, and only then can they
        be fixed."""
        away = {mac for mac, leads in self._forwarding.items() if others and not others.isdisjoint(leads)}
        unused = {
            mac: tuple(vtep for vtep, permanent in leads.items() if permanent)
            for mac, leads in self._forwarding.items()
            if mac not in known and mac not in away and any(leads.values())
        }

        def left_over(what: str, leads: tuple[str, ...]) -> Fault:
            to = f" to {', '.join(leads)}" if leads else ""
            seen = f"{what}{to} on {self._network}, which no container has"
            return Fault(note("rows.stale", seen, matters=STALE, fix=KEEP, host=self._host))

        for address, neighbour in self._neighbours.items():
            if neighbour.permanent and address not in known and neighbour.mac not in away:
                vteps = unused.pop(neighbour.mac, ())
                yield left_over(
                    f"{'neighbour and FDB entries' if vteps else 'a neighbour entry'} for {address}", vteps
                )
        for mac, vteps in unused.items():
            yield left_over(f"an FDB entry for {mac}", vteps)

    def _fault(
        self,
        check: str,
        seen: str,
        matters: str,
        *others: str,
        write: tuple[FdbRepair, ...] = (),
        drop_neighbours: tuple[str, ...] = (),
        drop_forwarding: tuple[tuple[str, str], ...] = (),
    ) -> Fault:
        where = self._network, self._space, self._device
        step = RepairFdb(self._host, seen, *where, write, drop_neighbours, drop_forwarding)
        make = note if check == "rows.neighbour" else error
        fix = "`fab repair` rewrites it" if write else "`fab repair` deletes it"
        return Fault(make(check, seen, matters=matters, fix=fix, host=self._host).about(others), (step,))
