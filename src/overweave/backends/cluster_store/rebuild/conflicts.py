"""What in the store prevents an overlay from being written to it again."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Network

from overweave.core.errors import Refused
from overweave.remote.facts.store import record_keys as keys
from overweave.remote.facts.store.record_keys import Overlay
from overweave.remote.facts.store.records import Network

from .overlays import AGAIN, Lost

BACKUP = "`fab store-restore FILE` puts a backup of the store back"


def unnamed_engines(lost: Lost) -> list[Refused]:
    """Refuses if engines of unnamed hosts take part in the overlay: their containers would be missing."""
    own = {host.advertised for host in lost.facts.hosts.values()}
    alive = {
        str(member.address) for view in lost.facts.views.values() for member in view.members if member.alive
    }
    if not (others := sorted(alive - own)):
        return []
    return [
        Refused(
            f"engines on other hosts take part in the overlay: {', '.join(others)}",
            hint="name all hosts of the overlay, or addresses of their containers would be given out twice",
        )
    ]


def conflicts(lost: Lost, overlay: Overlay) -> Iterator[Refused]:
    """Records that contradict this network, and other networks that use its name, subnets or VNIs."""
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
            yield Refused(
                (
                    f"{record} says VNI {recorded} for {segment.subnet}, and its containers use VNI "
                    f"{segment.vni}"
                ),
                hint=BACKUP,
            )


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
