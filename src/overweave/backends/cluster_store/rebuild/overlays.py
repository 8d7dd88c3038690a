"""The overlays that containers use, as the hosts know them, and their conflicts with the store."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import record_keys as keys
from overweave.remote.facts.store.record_keys import Overlay
from overweave.remote.facts.store.records import Network, Records
from overweave.remote.facts.store.remembered import Remembered, Segment

AGAIN = "then run the same command again"


@frozen
class Lost:
    """``hosts`` is what the fleet's hosts know, ``tree`` all keys in the store."""

    facts: FleetFacts
    hosts: Mapping[str, Remembered]
    tree: Mapping[str, bytes]
    records: Records

    @property
    def via(self) -> str:
        """The host through which the plan writes to the store."""
        return self.facts.fleet.store_host.name

    @property
    def networks(self) -> tuple[str, ...]:
        """The ids of the overlays that containers use."""
        return tuple(sorted({joined.network for host in self.hosts.values() for joined in host.joined}))


def find_overlay(lost: Lost, id_: str) -> Overlay:
    """Of each subnet, the first host that has it counts. `conflicts` reports hosts that differ."""
    joined = tuple(j for host in lost.hosts.values() for j in host.joined if j.network == id_)
    name = joined[0].network_name
    segments = tuple(sorted((seen[0][0] for seen in _segments(lost, id_)), key=lambda s: s.vni))
    wanted = lost.facts.fleet.network.options if name == lost.facts.fleet.network.name else {}
    inside = [place for place in joined if place.networks == 1]
    return Overlay(
        id=id_,
        name=name,
        segments=segments,
        joined=joined,
        options=keys.options_of(segments, wanted),
        internal=bool(inside) and not any(place.outside for place in inside),
        created=min((place.created for place in joined if place.created), default=""),
    )


def _segments(lost: Lost, id_: str) -> Iterable[list[tuple[Segment, str]]]:
    """For each subnet of a network: what each host knows of it."""
    known = ((s, host) for host, remembered in lost.hosts.items() for s in remembered.segments.get(id_, ()))
    return grouped((segment.subnet, (segment, host)) for segment, host in known).values()


def _disagreements(lost: Lost, overlay: Overlay) -> Iterator[Refused]:
    described = f"network {overlay.name} (id {overlay.id[:12]})"
    for (first, where), *others in _segments(lost, overlay.id):
        for segment, host in others:
            if (segment.vni, segment.gateway) != (first.vni, first.gateway):
                yield Refused(
                    f"the hosts disagree about {segment.subnet} of {described}: VNI {first.vni} and gateway "
                    f"{first.gateway} on {where}, VNI {segment.vni} and {segment.gateway} on {host}",
                    hint=f"restart the engine on the host that is wrong, {AGAIN}",
                )
    for place in overlay.joined:
        if not any(IPv4Address(place.address) in segment.subnet for segment in overlay.segments):
            yield Refused(
                f"{place.container} has {place.address}, which is in none of the subnets of {described}",
                host=place.host,
                hint=f"`docker network disconnect -f {overlay.name} {place.container}`, {AGAIN}",
            )
        if not lost.facts.hosts[place.host].advertised:
            yield Refused(
                f"the engine announces no address of this host, and {place.container} is on {described}",
                host=place.host,
                hint="compare `--cluster-advertise` in `systemctl cat docker` with `ip address` there",
            )


BACKUP = "`fab store-restore FILE` puts a backup of the store back"


def unnamed_engines(lost: Lost) -> list[Refused]:
    """Refuses if engines of unnamed hosts take part in the overlay: their containers would be missing."""
    own = {host.advertised for host in lost.facts.hosts.values()}
    alive = {
        str(member.address) for view in lost.facts.views.values() for member in view.members if member.alive
    }
    others = ", ".join(sorted(alive - own))
    hint = "name all hosts of the overlay, or addresses of their containers would be assigned twice"
    return (
        [Refused(f"engines on other hosts take part in the overlay: {others}", hint=hint)] if others else []
    )


def conflicts(lost: Lost, overlay: Overlay) -> Iterator[Refused]:
    """Hosts and records that contradict this network, and other networks with its name, subnets or VNIs."""
    yield from _disagreements(lost, overlay)
    for network in lost.records.networks.values():
        yield from (
            _contradictions(overlay, network) if network.id == overlay.id else _clashes(overlay, network)
        )
    own = {segment.subnet for segment in overlay.segments}
    for pool in sorted(_recorded_pools(lost.tree.get(keys.CONFIG))):
        clash = next((subnet for subnet in sorted(own) if pool not in own and pool.overlaps(subnet)), None)
        if clash:
            yield Refused(
                f"{clash} of network {overlay.name} overlaps with {pool}, which the store has given to "
                "another network",
                hint=f"`docker network inspect` shows which one; remove it if no container uses it, {AGAIN}",
            )


def _recorded_pools(value: bytes | None) -> set[IPv4Network]:
    try:
        return keys.pools_there(value) if value else set()
    except ValueError as e:
        raise ValueError(f"{keys.CONFIG}: {e}") from e


def _contradictions(overlay: Overlay, network: Network) -> Iterator[Refused]:
    record = f"the store's record of network {overlay.name} (id {overlay.id[:12]})"
    vnis = {subnet.subnet: subnet.vni for subnet in network.subnets}
    for segment in overlay.segments:
        if vnis and segment.subnet not in vnis:
            yield Refused(f"{record} has no {segment.subnet}, which its containers use", hint=BACKUP)
        # The VNI is 0 until the first container joins.
        elif (recorded := vnis.get(segment.subnet, 0)) not in (0, segment.vni):
            seen = (
                f"{record} says VNI {recorded} for {segment.subnet}, and its containers use VNI {segment.vni}"
            )
            yield Refused(seen, hint=BACKUP)


def _clashes(overlay: Overlay, network: Network) -> Iterator[Refused]:
    remove = f"run `docker network rm {network.id[:12]}` on one host if no container uses it, {AGAIN}"
    if network.name == overlay.name:
        yield Refused(
            f"the store now has another network {network.name} (id {network.id[:12]}), and the containers "
            f"are on the one with id {overlay.id[:12]}",
            hint=remove,
        )
    vnis = {segment.vni for segment in overlay.segments}
    for subnet in network.subnets:
        if subnet.vni in vnis:
            yield Refused(
                f"VNI {subnet.vni} of network {overlay.name} now belongs to network {network.name}, too: "
                "their packets would mix",
                hint=remove,
            )
