"""Finds the keys that the store lacks, by comparing it with what the hosts know."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from ipaddress import IPv4Address, IPv4Network

from overweave.backends.cluster_store.facts import record_keys as keys
from overweave.backends.cluster_store.facts.local_overlays import LocalOverlayState, OverlayConnection
from overweave.backends.cluster_store.facts.record_keys import RebuiltOverlay
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.backends.cluster_store.steps.store_keys import KeyWrite, PutKeys
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store.records import (
    EndpointRecord,
    encode_endpoint_count,
    format_endpoint_count_key,
)
from overweave.remote.steps import Plan, Stage, abbreviate_names, make_plan

from .overlays import (
    RERUN_HINT,
    RebuildInputs,
    check_all_engines_named,
    check_overlay_conflicts,
    reconstruct_overlay,
)

IN_USE_REASON = "containers use it, and the store would assign it again"
NO_RECORD_REASON = "containers use it, and the store has no record of it"


def plan_missing_records(
    facts: FleetFacts, hosts: Mapping[str, LocalOverlayState], tree: Mapping[str, bytes]
) -> tuple[Plan, list[Refused]]:
    """Plan writing the store keys that are missing for overlays in use. ``tree`` has the store's current
    keys.

    Return the plan, and the reasons to refuse it; at least one of the two is empty. Existing values change
    only to update endpoint counts, or to add VNIs, subnets and addresses that are in use. An endpoint's
    key is removed only if its container has a new endpoint.
    """
    inputs = RebuildInputs(facts, hosts, tree, parse_records(tree))
    refused = check_all_engines_named(inputs)
    try:
        overlays = [reconstruct_overlay(inputs, id_) for id_ in inputs.networks]
        for overlay in overlays:
            refused += [*check_overlay_conflicts(inputs, overlay)]
        if refused:
            return Plan(), refused
        plan = make_plan(
            Stage("what is given out", tuple(_plan_allocations(inputs, overlays))),
            Stage("networks", tuple(step for o in overlays for step in _plan_network_records(inputs, o))),
        )
    except ValueError as e:
        hint = f"find out what wrote it; if nothing needs that key, delete it, {RERUN_HINT}"
        return Plan(), [
            *refused,
            Refused(f"a record in the store is unreadable: {to_safe_line(e, 300)}", hint=hint),
        ]
    return plan, []


def _plan_allocations(inputs: RebuildInputs, overlays: Iterable[RebuiltOverlay]) -> Iterator[PutKeys]:
    """Yield the steps that reserve the VNIs, subnets and addresses in use. They come first: when the network
    is visible again, nothing in use may be assigned a second time."""
    used: dict[IPv4Network, list[str]] = {}
    for overlay in overlays:
        for segment in overlay.segments:
            in_use = {j.address for j in overlay.joined if IPv4Address(j.address) in segment.subnet}
            used[segment.subnet] = sorted({segment.gateway, *in_use}, key=IPv4Address)
    vnis = sorted({segment.vni for overlay in overlays for segment in overlay.segments})
    if not used:
        return
    wanted: list[tuple[str, Callable[[bytes | None], bytes], str]] = [
        (
            keys.VNI_MASK_KEY,
            lambda old: keys.merge_vni_mask(old, vnis),
            f"VNI {abbreviate_names(map(str, vnis))}",
        ),
        (
            keys.IPAM_CONFIG_KEY,
            lambda old: keys.merge_ipam_pools(old, used),
            f"subnet {abbreviate_names(map(str, used))}",
        ),
    ]
    for subnet, addresses in used.items():
        mask = partial(keys.merge_address_mask, subnet=subnet, used=addresses)
        wanted.append(
            (keys.format_address_mask_key(subnet), mask, f"{abbreviate_names(addresses)} of {subnet}")
        )
    for key, encode, resource in wanted:
        old = inputs.tree.get(key)
        try:
            new = encode(old or None)
        except ValueError as e:
            raise ValueError(f"{key}: {e}") from e
        if new != old:
            description = f"reserve {resource} in the store"
            yield PutKeys(inputs.store_host, IN_USE_REASON, description, (KeyWrite(key, old, new),))


def _plan_network_records(inputs: RebuildInputs, overlay: RebuiltOverlay) -> Iterator[PutKeys]:
    """Yield the step that writes the missing records of an overlay and its endpoints.

    The network's own key is written last, because it makes the other keys visible to Docker. The endpoint
    count comes just before it: engines ignore a network without that count, and read the endpoints when it
    changes (measured).
    """
    key = partial(keys.format_endpoint_key, overlay.id)
    recorded = {k: v for k, v in inputs.tree.items() if k.startswith(key("").rstrip("/") + "/") and v}
    missing = [attachment for attachment in overlay.joined if key(attachment.endpoint) not in recorded]
    replaced = _find_replaced_endpoints(inputs, overlay, missing)
    wanted: dict[str, bytes | None] = {}
    network_record = inputs.records.networks.get(overlay.id)
    # The VNI in the record is 0 until the first container joins.
    if (
        network_record is None
        or not network_record.subnets
        or any(subnet.vni == 0 for subnet in network_record.subnets)
    ):
        wanted[keys.format_overlay_key(overlay.id)] = keys.encode_overlay_record(overlay)
    wanted |= {key(endpoint.id): None for endpoint in replaced}
    wanted |= {
        key(attachment.endpoint): _encode_endpoint_record(inputs, overlay, attachment)
        for attachment in missing
    }
    if missing or not inputs.tree.get(format_endpoint_count_key(overlay.id)):
        wanted[format_endpoint_count_key(overlay.id)] = encode_endpoint_count(
            len(recorded) - len(replaced) + len(missing)
        )
    if network_record is None:
        wanted[keys.format_network_key(overlay.id)] = keys.encode_network_record(overlay)
    writes = tuple(
        KeyWrite(name, old, new) for name, new in wanted.items() if (old := inputs.tree.get(name)) != new
    )
    if writes:
        yield PutKeys(
            inputs.store_host,
            NO_RECORD_REASON,
            _describe_overlay_writes(overlay, missing, replaced, is_new=network_record is None),
            writes,
        )


def _describe_overlay_writes(
    overlay: RebuiltOverlay, missing: list[OverlayConnection], replaced: list[EndpointRecord], *, is_new: bool
) -> str:
    """Describe for the plan which of an overlay's store entries are written and removed. ``is_new`` means
    that the network's own entry is missing too."""
    vnis = ", ".join(f"{segment.subnet} with VNI {segment.vni}" for segment in overlay.segments)
    containers = abbreviate_names(f"{attachment} ({attachment.address})" for attachment in missing)
    count = f"{len(missing)} endpoint{'s' if len(missing) != 1 else ''}"
    text = f"write network {overlay.name} (id {overlay.id[:12]}, {vnis})" if is_new else ""
    if missing:
        text += (
            f" and {count}: {containers}"
            if is_new
            else f"write {count} of network {overlay.name}: {containers}"
        )
    elif not is_new:
        text = f"write the VNI and the count of network {overlay.name}"
    return text + (
        f"; remove the records that {abbreviate_names(e.name for e in replaced)} had before"
        if replaced
        else ""
    )


def _encode_endpoint_record(
    inputs: RebuildInputs, overlay: RebuiltOverlay, attachment: OverlayConnection
) -> bytes:
    """Return the value that Docker keeps in the store for a container's endpoint on the overlay."""
    subnet = next(s.subnet for s in overlay.segments if IPv4Address(attachment.address) in s.subnet)
    return keys.encode_endpoint_record(attachment, subnet, inputs.facts.hosts[attachment.host].advertised)


def _find_replaced_endpoints(
    inputs: RebuildInputs, overlay: RebuiltOverlay, missing: Iterable[OverlayConnection]
) -> list[EndpointRecord]:
    """Return the old records of containers that have a new endpoint. An engine finds endpoints by name, so
    with two of the same name it could not remove either."""
    fleet_addresses = {host.advertised for host in inputs.facts.hosts.values()}
    live_ids = {attachment.endpoint for attachment in overlay.joined}
    names = {attachment.container for attachment in missing}
    return [
        endpoint
        for endpoint in inputs.records.endpoints
        if endpoint.network == overlay.id
        and endpoint.id not in live_ids
        and endpoint.name in names
        and endpoint.locator in fleet_addresses
    ]
