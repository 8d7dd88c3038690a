"""The overlays that containers use, put together from what all hosts know."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network

from overweave.core.errors import Refused
from overweave.core.model import Fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import record_keys as keys
from overweave.remote.facts.store.record_keys import Overlay
from overweave.remote.facts.store.records import Records
from overweave.remote.facts.store.remembered import Remembered, Segment

AGAIN = "then run the same command again"


@dataclass(frozen=True)
class Lost:
    """``hosts`` is what the fleet's hosts know, ``tree`` all keys in the store."""

    fleet: Fleet
    facts: FleetFacts
    hosts: Mapping[str, Remembered]
    tree: Mapping[str, bytes]
    records: Records

    @property
    def via(self) -> str:
        """The host through which the plan writes to the store."""
        return self.fleet.store_host.name

    @property
    def networks(self) -> tuple[str, ...]:
        """The ids of the overlays that containers use."""
        return tuple(sorted({joined.network for host in self.hosts.values() for joined in host.joined}))


def find_overlay(lost: Lost, id_: str) -> tuple[Overlay, list[Refused]]:
    """An overlay, and refusals where its hosts contradict each other."""
    joined = tuple(j for host in lost.hosts.values() for j in host.joined if j.network == id_)
    name = joined[0].network_name
    described = f"network {name} (id {id_[:12]})"
    by_subnet: dict[IPv4Network, tuple[Segment, str]] = {}
    refused = []
    for host, remembered in lost.hosts.items():
        for segment in remembered.segments.get(id_, ()):
            other, where = by_subnet.setdefault(segment.subnet, (segment, host))
            if (segment.vni, segment.gateway) != (other.vni, other.gateway):
                refused.append(
                    Refused(
                        f"the hosts disagree about {segment.subnet} of {described}: VNI {other.vni} and "
                        f"gateway {other.gateway} on {where}, "
                        f"VNI {segment.vni} and {segment.gateway} on {host}",
                        hint=f"restart the engine on the host that is wrong, {AGAIN}",
                    )
                )
    segments = tuple(sorted((segment for segment, _ in by_subnet.values()), key=lambda s: s.vni))
    for place in joined:
        if not any(IPv4Address(place.address) in segment.subnet for segment in segments):
            refused.append(
                Refused(
                    f"{place.container} has {place.address}, which is in none of the subnets of {described}",
                    host=place.host,
                    hint=f"`docker network disconnect -f {name} {place.container}`, {AGAIN}",
                )
            )
        if not lost.facts.hosts[place.host].advertised:
            refused.append(
                Refused(
                    f"the engine announces no address of this host, and {place.container} is on {described}",
                    host=place.host,
                    hint="compare `--cluster-advertise` in `systemctl cat docker` with `ip address` there",
                )
            )
    wanted = lost.fleet.network.options if name == lost.fleet.network.name else {}
    inside = [place for place in joined if place.networks == 1]
    overlay = Overlay(
        id=id_,
        name=name,
        segments=segments,
        joined=joined,
        options=keys.options_of(segments, wanted),
        internal=bool(inside) and not any(place.outside for place in inside),
        created=min((place.created for place in joined if place.created), default=""),
    )
    return overlay, refused
