"""Finds the keys that the store lacks, by comparing it with what the hosts know."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from ipaddress import IPv4Address, IPv4Network

from overweave.core.errors import Refused
from overweave.core.printable import one_line
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import record_keys as keys
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.record_keys import Overlay
from overweave.remote.facts.store.records import Endpoint
from overweave.remote.facts.store.remembered import Joined, Remembered
from overweave.remote.steps import KeyWrite, Plan, PutKeys, Stage, make_plan, some

from .overlays import AGAIN, Lost, conflicts, find_overlay, unnamed_engines

HELD = "containers use it, and the store would assign it again"
MISSING = "containers use it, and the store has no record of it"


def rebuild(
    facts: FleetFacts, hosts: Mapping[str, Remembered], tree: Mapping[str, bytes]
) -> tuple[Plan, list[Refused]]:
    """The plan that writes the missing records of overlays that containers use, and refusals; one is empty.

    It overwrites only counts, and lists, which get longer. It removes an endpoint's record only if its
    container has a new endpoint.
    """
    lost = Lost(facts, hosts, tree, store_records.parse_records(tree))
    refused = unnamed_engines(lost)
    try:
        overlays = [find_overlay(lost, id_) for id_ in lost.networks]
        for overlay in overlays:
            refused += [*conflicts(lost, overlay)]
        if refused:
            return Plan(), refused
        plan = make_plan(
            Stage("what is given out", tuple(_allocations(lost, overlays))),
            Stage("networks", tuple(step for o in overlays for step in _write_network(lost, o))),
        )
    except ValueError as e:
        hint = f"find out what wrote it; if nothing needs that key, delete it, {AGAIN}"
        return Plan(), [
            *refused,
            Refused(f"a record in the store is unreadable: {one_line(e, 300)}", hint=hint),
        ]
    return plan, []


def _allocations(lost: Lost, overlays: Iterable[Overlay]) -> Iterator[PutKeys]:
    """Comes first: when the network is visible again, nothing in use may be assigned a second time."""
    used: dict[IPv4Network, list[str]] = {}
    for overlay in overlays:
        for segment in overlay.segments:
            in_use = {j.address for j in overlay.joined if IPv4Address(j.address) in segment.subnet}
            used[segment.subnet] = sorted({segment.gateway, *in_use}, key=IPv4Address)
    vnis = sorted({segment.vni for overlay in overlays for segment in overlay.segments})
    if not used:
        return
    wanted: list[tuple[str, Callable[[bytes | None], bytes], str]] = [
        (keys.VNIS, lambda old: keys.vnis(old, vnis), f"VNI {some(map(str, vnis))}"),
        (keys.CONFIG, lambda old: keys.pools(old, used), f"subnet {some(map(str, used))}"),
    ]
    for subnet, addresses in used.items():
        mask = partial(keys.mask, subnet=subnet, used=addresses)
        wanted.append((keys.mask_key(subnet), mask, f"{some(addresses)} of {subnet}"))
    for key, make, what in wanted:
        old = lost.tree.get(key)
        try:
            new = make(old or None)
        except ValueError as e:
            raise ValueError(f"{key}: {e}") from e
        if new != old:
            does = f"reserve {what} in the store"
            yield PutKeys(lost.via, HELD, does, (KeyWrite(key, old, new),))


def _write_network(lost: Lost, overlay: Overlay) -> Iterator[PutKeys]:
    """The network's own key comes last, because it makes all others visible. Its count comes just before
    that: engines ignore a network without a count, and read the endpoints when the count changes
    (measured)."""
    key = partial(keys.endpoint_key, overlay.id)
    recorded = {k: v for k, v in lost.tree.items() if k.startswith(key("").rstrip("/") + "/") and v}
    missing = [place for place in overlay.joined if key(place.endpoint) not in recorded]
    gone = _replaced(lost, overlay, missing)
    wanted: dict[str, bytes | None] = {}
    known = lost.records.networks.get(overlay.id)
    # The VNI in the record is 0 until the first container joins.
    if known is None or not known.subnets or any(subnet.vni == 0 for subnet in known.subnets):
        wanted[keys.overlay_key(overlay.id)] = keys.overlay(overlay)
    wanted |= {key(endpoint.id): None for endpoint in gone}
    wanted |= {key(place.endpoint): _endpoint_record(lost, overlay, place) for place in missing}
    if missing or not lost.tree.get(keys.count_key(overlay.id)):
        wanted[keys.count_key(overlay.id)] = keys.count(len(recorded) - len(gone) + len(missing))
    if known is None:
        wanted[keys.network_key(overlay.id)] = keys.network(overlay)
    writes = tuple(
        KeyWrite(name, old, new) for name, new in wanted.items() if (old := lost.tree.get(name)) != new
    )
    if writes:
        yield PutKeys(lost.via, MISSING, _describe_overlay(overlay, missing, gone, new=known is None), writes)


def _describe_overlay(overlay: Overlay, missing: list[Joined], gone: list[Endpoint], *, new: bool) -> str:
    vnis = ", ".join(f"{segment.subnet} with VNI {segment.vni}" for segment in overlay.segments)
    who = some(f"{place} ({place.address})" for place in missing)
    count = f"{len(missing)} endpoint{'s' * (len(missing) != 1)}"
    text = f"write network {overlay.name} (id {overlay.id[:12]}, {vnis})" if new else ""
    if missing:
        text += f" and {count}: {who}" if new else f"write {count} of network {overlay.name}: {who}"
    elif not new:
        text = f"write the VNI and the count of network {overlay.name}"
    return text + (f"; remove the records that {some(e.name for e in gone)} had before" if gone else "")


def _endpoint_record(lost: Lost, overlay: Overlay, place: Joined) -> bytes:
    subnet = next(s.subnet for s in overlay.segments if IPv4Address(place.address) in s.subnet)
    return keys.endpoint(place, subnet, lost.facts.hosts[place.host].advertised)


def _replaced(lost: Lost, overlay: Overlay, missing: Iterable[Joined]) -> list[Endpoint]:
    """Old records of containers that have a new endpoint. An engine finds endpoints by name, so with two of
    the same name it could not remove either."""
    asked = {host.advertised for host in lost.facts.hosts.values()}
    live = {place.endpoint for place in overlay.joined}
    names = {place.container for place in missing}
    return [
        endpoint
        for endpoint in lost.records.endpoints
        if endpoint.network == overlay.id
        and endpoint.id not in live
        and endpoint.name in names
        and endpoint.locator in asked
    ]
