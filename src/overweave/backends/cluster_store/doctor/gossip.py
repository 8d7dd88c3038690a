"""The gossip: partitions, engines that don't answer, and engines that have missed the end of a container."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address

from overweave.core.findings import Finding, error, note
from overweave.overlay.doctor import forwarding
from overweave.overlay.doctor.engines import restart_step
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import newest
from overweave.remote.facts.peer_table import parse_peer_table
from overweave.remote.facts.store.records import Network
from overweave.remote.gossip.exchange import PORT, Left
from overweave.remote.gossip.islands import islands, unseen
from overweave.remote.steps import AnnounceLeft, JoinGossip, Step

MATTERS = "containers that start while it is split can't reach each other (moby#35807)"


def whole(live: Live, places: Places) -> Iterator[Fault]:
    """One fault for all islands, or one for engines of the same island that don't see each other."""
    views = live.facts.views
    missing = unseen(views)
    if not missing:
        return
    parts = islands(views)
    joins = JoinGossip(
        "", "the gossip is incomplete", {name: str(view.address) for name, view in views.items()}
    )
    if len(parts) > 1:
        seen = "the gossip is split: " + " | ".join(", ".join(part) for part in parts)
    else:
        seen = "not all engines see each other: " + "; ".join(
            f"{name} does not see {', '.join(others)}" for name, others in missing.items()
        )
    fix = "`fab repair` joins the engines to each other again, without a restart"
    parted: dict[str, set[str]] = {}
    for name, others in missing.items():
        for other in others:
            parted.setdefault(name, set()).add(other)
            parted.setdefault(other, set()).add(name)
    lacking = forwarding.lacking(live, places, parted)
    finding = error("gossip.islands", seen, matters=MATTERS, fix=fix).about(parted)
    yield Fault(finding, (joins, *lacking))


def silent(live: Live, places: Places) -> Iterator[Fault]:
    """Engines that run with a cluster store's flags and don't answer on the gossip's port."""
    for host, engine in live.facts.engines.items():
        at = live.vteps.get(host)
        if host in live.facts.views or host not in live.participating:
            continue
        if not at:
            seen = "its engine takes no part in the gossip, and announces no address that this host has"
            fix = (
                "compare `--cluster-advertise` in `systemctl cat docker` with `ip address` there, then run "
                "`fab deploy-overlay`"
            )
            steps: tuple[Step, ...] = ()
        else:
            seen = (
                f"its engine takes no part in the gossip: nothing answers at {at}:{PORT}, seen from the host"
            )
            fix, steps = restart_step(live, host, seen, engine)
        yield Fault(error("gossip.silent", seen, matters=MATTERS, fix=fix, host=host), steps)


def remembered(live: Live, places: Places) -> list[Fault]:
    """Engines that still expect an address on the host where it was before. These are notes:
    `forwarding.entries` reports the error if traffic is broken.

    An engine that gets an ARP request for an address without a neighbour entry asks the gossip, and files the
    answer under the endpoint id "dummy". Two containers on one host are enough: it has no entries for its
    own. When the container goes, the engine removes only what it has under the real id. An engine that misses
    the event of a container's end keeps that, too. In both cases it ignores every later container with the
    address on another host. To write the kernel's entries helps only until the address moves again; the event
    that the engine lacks helps for good (measured on 20.10.5).
    """
    matters = "it can't reach a container that has this address on another host (moby#52661)"
    fix = "`fab repair` tells the engine that the container is gone"
    faults: dict[Finding, Fault] = {}
    hosts = {vtep: host for host, vtep in live.vteps.items()}
    for host, view in live.facts.views.items():
        for network, gone in outdated(live, places, host):
            where = hosts.get(gone.vtep, gone.vtep)
            seen = (
                f"its engine still expects {gone.address} ({network}) on {where}, where no container has it"
            )
            finding = note("rows.former", seen, matters=matters, fix=fix, host=host)
            earlier = faults[finding].remedies if finding in faults else ()
            faults[finding] = Fault(finding, (*earlier, AnnounceLeft(host, seen, str(view.address), (gone,))))
    return list(faults.values())


def outdated(live: Live, places: Places, host: str) -> Iterator[tuple[str, Left]]:
    """The entries of a host's engine that no container matches, each with the name of its network."""
    table = parse_peer_table(live.hosts[host].journal)
    if not table or live.records is None:
        return
    used = {(*place.key, place.vtep) for place in places.live.values()}
    used |= {(e.network, e.address, e.locator) for e in live.records.endpoints}
    for network in live.records.networks.values():
        space = newest(live.hosts[host].docker, network.id)
        fdb = {(entry.mac, entry.vtep) for entry in space.forwarding if entry.permanent} if space else set()
        for (address, mac), peers in table.items():
            mask = _netmask(network, address)
            # The journal names no network, and may be older than this one: something has to confirm it.
            current = len(peers) > 1 and any(peer.endpoint in places.live for peer in peers)
            for peer in peers if mask else ():
                unused = (network.id, address, peer.vtep) not in used and peer.vtep not in places.others
                if unused and not peer.local and (current or (mac, peer.vtep) in fdb):
                    yield network.name, Left(peer.vtep, network.id, peer.endpoint, address, mask, mac)


def _netmask(network: Network, address: str) -> str:
    """Of the network's subnet with this address; "" if it has none."""
    return next((str(s.subnet.netmask) for s in network.subnets if IPv4Address(address) in s.subnet), "")
