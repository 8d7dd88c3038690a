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

from overweave.agent.model.segments import FLOOD_MAC
from overweave.core.findings import error, note
from overweave.core.ip import is_ipv6
from overweave.fleet.fault import Fault
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.places import ContainerPlace, Places
from overweave.remote.facts.live import Live
from overweave.remote.facts.net.namespaces import Link, Namespace, find_newest_namespace
from overweave.remote.facts.net.overlay_namespaces import report_unseen_namespace
from overweave.remote.facts.store.records import NetworkRecord
from overweave.remote.gossip.islands import find_unseen_peers
from overweave.remote.steps import FdbRepair, RepairFdb
from overweave.remote.steps.base import abbreviate_names

DEVICE_DOWN_IMPACT = "its containers reach no other host"
MISSING_FDB_IMPACT = "packets for it go nowhere (moby#35807)"
WRONG_VTEP_IMPACT = "packets for it go to another host, and those that come from it are dropped (moby#52661)"
NO_NEIGHBOUR_IMPACT = (
    "its engine asks the others at the first packet, and one that was late in the gossip does not answer"
)
STALE_ENTRY_IMPACT = (
    "a container that gets this address on another host is unreachable from this one (moby#52661)"
)
KEEP_ENTRY_HINT = (
    "leave it: the engine keeps track of it, and `overweave repair` fixes it once a container has the address"
)


def check_forwarding_entries(live: Live, places: Places) -> Iterator[Fault]:
    """Report each wrong FDB or neighbour entry in the hosts' overlay namespaces."""
    # Entries to these hosts come with the gossip.
    unseen_peers = find_unseen_peers(live.facts.views)
    is_mixed = len(set(map(is_ipv6, live.vteps.values()))) > 1
    reported_by_backend = backend_of(live.fleet).checks.reported_entries(live, places)
    for network in live.networks.values():
        by_subnet = _group_by_subnet(network, places)
        in_use = _collect_possibly_used(network.id, places)
        for host in live.hosts:
            for namespace, device, subnet in _iter_vxlan_devices(network, live, host):
                if device.up and not namespace.forwarding:
                    # The kernel always has some entries there, so they could not be read.
                    continue
                peers = by_subnet[subnet]
                if is_mixed and (host_vtep := live.vteps.get(host)):
                    # The kernel takes no FDB entry of the other family. That has a finding of its own.
                    peers = tuple(p for p in peers if is_ipv6(p.vtep) == is_ipv6(host_vtep))
                checker = _EntryChecker(host, network.name, namespace, device, peers)
                yield from (checker.faults(in_use.union(reported_by_backend.get(host, ())), places.others))
                if device.up:
                    yield from (checker.find_missing_neighbours(without=unseen_peers.get(host, ())))


def check_vxlan_devices_up(live: Live, places: Places) -> Iterator[Fault]:
    """Find VXLAN devices that are down. They lose their neighbour entries, which only old engines restore."""
    for network in live.networks.values():
        for host in live.hosts:
            for namespace, device, _ in _iter_vxlan_devices(network, live, host):
                if not device.up:
                    message = f"vxlan device {device.name} of {network.name} is down"
                    command = f"nsenter --net={namespace.path} ip link set {device.name} up"
                    fix = f"`{command}` on the host; then `overweave repair` restores its neighbour entries"
                    yield Fault(error("vxlan.down", message, matters=DEVICE_DOWN_IMPACT, fix=fix, host=host))


def check_namespaces_found(live: Live, places: Places) -> Iterator[Fault]:
    """Report each host with containers on an overlay whose namespace was not found, since the other checks
    are blind there."""
    for host, live_host in live.hosts.items():
        in_use = {a.network for a in live_host.attachments or () if a.running and a.endpoint}
        unseen = [
            network.name
            for network in live.networks.values()
            if network.id in in_use and not find_newest_namespace(live_host.docker, network.id)
        ]
        if unseen and (engine := live.facts.engines.get(host)):
            yield Fault(report_unseen_namespace(host, abbreviate_names(unseen), engine.version))


def plan_missing_entries(
    live: Live, places: Places, unseen_peers: Mapping[str, Iterable[str]]
) -> list[RepairFdb]:
    """Plan to write the FDB and neighbour entries for remote containers that joined while their host was
    missing from the local engine's gossip. ``unseen_peers`` maps each host to the hosts that it did not
    see."""
    steps = []
    networks = [(n, _group_by_subnet(n, places)) for n in live.networks.values()]
    for host, peers in unseen_peers.items():
        for network, by_subnet in networks:
            for namespace, device, subnet in _iter_vxlan_devices(network, live, host):
                macs = {entry.address: entry.mac for entry in namespace.neighbours if entry.mac}
                vteps = {entry.mac: entry.vtep for entry in namespace.forwarding if entry.vtep}
                write = tuple(
                    FdbRepair(p.attachment.address, p.attachment.mac, p.vtep)
                    for p in by_subnet[subnet]
                    if p.host in peers and vteps.get(macs.get(p.attachment.address, "")) != p.vtep
                )
                if write:
                    why = "its engine did not see them join"
                    steps.append(RepairFdb(host, why, network.name, namespace.name, device.name, write))
    return steps


def _iter_vxlan_devices(
    network: NetworkRecord, live: Live, host: str
) -> Iterator[tuple[Namespace, Link, IPv4Network]]:
    """Yield a network's vxlan devices on a host, each with its namespace and subnet. There is one for each
    subnet, identified by the VNI."""
    namespace = find_newest_namespace(live.hosts[host].docker, network.id)
    for device in namespace.vxlans() if namespace else ():
        for subnet in network.subnets:
            if namespace and subnet.vni == device.vni:
                yield namespace, device, subnet.subnet


def _group_by_subnet(network: NetworkRecord, places: Places) -> dict[IPv4Network, tuple[ContainerPlace, ...]]:
    """Group a network's running containers by subnet, leaving out any that share an address or a MAC."""
    unambiguous = _select_unambiguous(places.list_on_network(network.id))
    return {
        subnet_record.subnet: tuple(p for p in unambiguous if _is_in_subnet(p, subnet_record.subnet))
        for subnet_record in network.subnets
    }


def _is_in_subnet(place: ContainerPlace, subnet: IPv4Network) -> bool:
    try:
        return IPv4Address(place.attachment.address) in subnet
    except ValueError:
        return False


def _select_unambiguous(places: Sequence[ContainerPlace]) -> tuple[ContainerPlace, ...]:
    """Return the containers with a unique address, a unique MAC and a known VTEP. If containers share an
    address or a MAC, no FDB entry is right, and that is reported as a separate fault."""
    addresses = Counter(place.attachment.address for place in places)
    macs = Counter(place.attachment.mac for place in places)
    unique = (p for p in places if addresses[p.attachment.address] == macs[p.attachment.mac] == 1)
    return tuple(place for place in unique if place.vtep and place.attachment.mac)


def _collect_possibly_used(network: str, places: Places) -> frozenset[str]:
    """Return the addresses and MACs that are in use, or may be: those of endpoints whose engine was not
    asked, of containers that are starting, and of hosts that may come back."""
    uncertain = [
        *(e for endpoints in places.unseen.values() for e in endpoints),
        *places.starting,
        *(e for e in places.stale if e.locator not in places.asked),
    ]
    identifiers = {word for e in uncertain if e.network == network for word in (e.address, e.mac)}
    return frozenset(
        identifiers
        | {w for p in places.list_on_network(network) for w in (p.attachment.address, p.attachment.mac)}
    )


class _EntryChecker:
    """Checks the FDB and neighbour entries in one host's namespace of one network against the containers in
    ``places``."""

    def __init__(
        self, host: str, network: str, space: Namespace, device: Link, places: tuple[ContainerPlace, ...]
    ) -> None:
        """Index the vxlan device's neighbour and FDB entries, and keep the containers whose entries don't
        match."""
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

    def faults(self, in_use: frozenset[str], unasked_vteps: frozenset[str]) -> Iterable[Fault]:
        """Yield a fault for each wrong or stale entry.

        ``in_use`` are addresses and MACs that are or may be in use. ``unasked_vteps`` are the VTEPs of
        engines that were not asked: entries to these may be right.
        """
        for place in self._places:
            yield from (
                self._check_local_container(place)
                if place.host == self._host
                else self._check_remote_container(place)
            )
        yield from self._find_stale_entries(in_use, unasked_vteps)

    def find_missing_neighbours(self, *, without: Iterable[str]) -> Iterable[Fault]:
        """Report containers on other hosts that have no neighbour entry, except for the hosts in
        ``without``."""
        skipped_hosts = {self._host, *without}
        places = [
            p
            for p in self._places
            if p.host not in skipped_hosts and p.attachment.address not in self._neighbours
        ]
        write = tuple(FdbRepair(p.attachment.address, p.attachment.mac, p.vtep) for p in places)
        if write:
            first_container = f"{places[0].attachment.container} on {places[0].host} ({write[0].address})"
            more = f" and {len(write) - 1} more" if len(write) > 1 else ""
            message = f"no neighbour entry yet on {self._network} for {first_container}{more}"
            yield self._make_repairable_fault(
                "rows.neighbour", message, NO_NEIGHBOUR_IMPACT, *{p.host for p in places}, write=write
            )

    def _check_remote_container(self, place: ContainerPlace) -> Iterable[Fault]:
        """Report wrong or incomplete FDB and neighbour entries for a container on another host."""
        attachment = place.attachment
        subject = f"{attachment.container} on {place.host} ({attachment.address} on {self._network})"
        write = (FdbRepair(attachment.address, attachment.mac, place.vtep),)
        neighbour, vteps = self._neighbours.get(attachment.address), self._forwarding.get(attachment.mac, {})
        wrong_entries = tuple((attachment.mac, vtep) for vtep in vteps if vtep != place.vtep)
        if neighbour is not None and neighbour.mac != attachment.mac:
            message = f"the neighbour entry for {subject} has the MAC {neighbour.mac}, not {attachment.mac}"
            matters = "packets for it go to another container or nowhere"
            yield self._make_repairable_fault("rows.mac", message, matters, write=write)
        if neighbour is not None and not vteps:
            yield self._make_repairable_fault(
                "rows.forwarding", f"no FDB entry for {subject}", MISSING_FDB_IMPACT, place.host, write=write
            )
        elif neighbour is not None and not any(vteps.values()):
            message = f"the FDB entry for {subject} is only a temporary one"
            yield self._make_repairable_fault(
                "rows.forwarding", message, f"in a few minutes {MISSING_FDB_IMPACT}", write=write
            )
        if wrong_entries:
            message = f"the FDB entry for {subject} leads to {wrong_entries[0][1]}, not to {place.vtep}"
            yield self._make_repairable_fault(
                "rows.vtep", message, WRONG_VTEP_IMPACT, write=write, drop_forwarding=wrong_entries
            )

    def _check_local_container(self, place: ContainerPlace) -> Iterable[Fault]:
        """Report FDB entries that send a local container's frames to another host.

        Two destinations are normal and not reported: this host's own address, which Docker writes when it
        resolves a local container, and 127.0.0.1, which the kernel learns from frames sent to that
        address.
        """
        attachment, local_vteps = place.attachment, (place.vtep, "127.0.0.1")
        vteps = self._forwarding.get(attachment.mac, ())
        wrong_entries = tuple((attachment.mac, vtep) for vtep in vteps if vtep not in local_vteps)
        if wrong_entries:
            subject = f"{attachment.container} on this host itself ({attachment.address} on {self._network})"
            message = f"an FDB entry for {subject} leads to {wrong_entries[0][1]}"
            matters = "containers beside it reach another host, or nobody (moby#52661)"
            neighbour = (attachment.address,) if attachment.address in self._neighbours else ()
            yield self._make_repairable_fault(
                "rows.vtep", message, matters, drop_neighbours=neighbour, drop_forwarding=wrong_entries
            )

    def _find_stale_entries(self, in_use: frozenset[str], unasked_vteps: frozenset[str]) -> Iterable[Fault]:
        """Report FDB and neighbour entries that belong to no container, except those that lead to engines
        which were not queried (``unasked_vteps``). They are only notes: nothing is broken until another
        container gets the address, and only then can they be fixed."""
        unverifiable_macs = {
            mac
            for mac, destinations in self._forwarding.items()
            if unasked_vteps and not unasked_vteps.isdisjoint(destinations)
        }
        unused = {
            mac: tuple(vtep for vtep, permanent in destinations.items() if permanent)
            for mac, destinations in self._forwarding.items()
            if mac not in in_use and mac not in unverifiable_macs and any(destinations.values())
        }

        def make_stale_fault(subject: str, destinations: tuple[str, ...]) -> Fault:
            """Build the note about a leftover FDB or neighbour entry, which leads to the VTEPs in
            ``destinations``."""
            suffix = f" to {', '.join(destinations)}" if destinations else ""
            message = f"{subject}{suffix} on {self._network}, which no container has"
            return Fault(
                note("rows.stale", message, matters=STALE_ENTRY_IMPACT, fix=KEEP_ENTRY_HINT, host=self._host)
            )

        for address, neighbour in self._neighbours.items():
            if neighbour.permanent and address not in in_use and neighbour.mac not in unverifiable_macs:
                vteps = unused.pop(neighbour.mac, ())
                yield make_stale_fault(
                    f"{'neighbour and FDB entries' if vteps else 'a neighbour entry'} for {address}", vteps
                )
        for mac, vteps in unused.items():
            yield make_stale_fault(f"an FDB entry for {mac}", vteps)

    def _make_repairable_fault(
        self,
        check: str,
        message: str,
        matters: str,
        *other_hosts: str,
        write: tuple[FdbRepair, ...] = (),
        drop_neighbours: tuple[str, ...] = (),
        drop_forwarding: tuple[tuple[str, str], ...] = (),
    ) -> Fault:
        """Build a fault with the step that writes or deletes the given FDB and neighbour entries. ``matters``
        describes the fault's impact."""
        location = self._network, self._space, self._device
        step = RepairFdb(self._host, message, *location, write, drop_neighbours, drop_forwarding)
        make_finding = note if check == "rows.neighbour" else error
        fix = "`overweave repair` rewrites it" if write else "`overweave repair` deletes it"
        return Fault(
            make_finding(check, message, matters=matters, fix=fix, host=self._host).about(other_hosts),
            (step,),
        )
