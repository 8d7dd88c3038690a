"""Parses the records that Docker keeps in a cluster store. Pure.

Engines up to 20.10 write these values of libnetwork (measured on 20.10.5). Everybody who reaches the store
can change them, so a value that makes no sense is left out and named.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import IPv4Interface, IPv4Network
from typing import Any, TypeVar

from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.parsing import (
    PARSE_ERRORS,
    get_text_at,
    require_list,
    require_text,
    require_uint,
)
from overweave.remote.facts.store import address_mask
from overweave.remote.facts.store.records import (
    ENDPOINTS_PREFIX,
    NETWORKS_PREFIX,
    NODES_PREFIX,
    OVERLAYS_PREFIX,
    SUBNETS_PREFIX,
    EndpointRecord,
    NetworkRecord,
    PoolRecord,
    Records,
    SubnetRecord,
)

MAX_VALUE_BYTES = 1 << 20
"""The maximum size of a value that is parsed. Consul accepts 512 KiB."""
T = TypeVar("T")


def parse_records(tree: Mapping[str, bytes]) -> Records:
    """Parse Docker's keys and values from the cluster store into engines, overlays, endpoints and address
    pools. Malformed values are listed as unreadable."""
    unreadable: list[str] = []

    def parse_values_under(parse: Callable[[list[str], Any], T], prefix: str, depth: int) -> Iterator[T]:
        """Yield the parsed values of the keys ``depth`` levels below ``prefix``, and record the keys that are
        unreadable."""
        for key, value in tree.items():
            parts = key.removeprefix(prefix).strip("/").split("/")
            if not key.startswith(prefix) or len(parts) != depth or not (value or depth > 1):
                continue
            reported_key = key
            try:
                if len(value) > MAX_VALUE_BYTES:
                    raise ValueError("it is too long")
                raw, reported_key = json.loads(value), prefix + "/".join(parts)
                yield parse(parts, raw)
            except PARSE_ERRORS:
                unreadable.append(to_safe_line(reported_key, 200))

    subnets = dict(parse_values_under(_parse_overlay_record, OVERLAYS_PREFIX, 1))
    networks = {
        id_: NetworkRecord(id_, name, subnets.get(id_, ()))
        for id_, name, kind in parse_values_under(_parse_network_record, NETWORKS_PREFIX, 1)
        if kind == "overlay"
    }
    return Records(
        nodes=frozenset(
            to_safe_line(key.removeprefix(NODES_PREFIX), 100) for key in tree if key.startswith(NODES_PREFIX)
        ),
        networks=networks,
        endpoints=tuple(
            e
            for e in parse_values_under(_parse_endpoint_record, ENDPOINTS_PREFIX, 2)
            if e.network in networks
        ),
        pools=tuple(_parse_pool_records(tree, unreadable)),
        sizes={to_safe_line(key, 200): len(value) for key, value in tree.items()},
        unreadable=tuple(unreadable),
        recorded=extract_ids(tree, ENDPOINTS_PREFIX, 2),
    )


def extract_ids(keys: Iterable[str], prefix: str, depth: int) -> frozenset[str]:
    """Return the last part of each key that is ``depth`` levels below a prefix: the ids of networks or
    endpoints."""
    paths = (key.removeprefix(prefix).strip("/").split("/") for key in keys if key.startswith(prefix))
    return frozenset(to_safe_line(parts[-1], 100) for parts in paths if len(parts) == depth and parts[-1])


def _parse_network_record(key_parts: list[str], raw: Any) -> tuple[str, str, str]:
    """Return a network's ID, name and driver from its JSON in the cluster store. The ID is the first of
    ``key_parts``, the path segments of the record's key after its prefix."""
    return require_text(key_parts[0]), require_text(raw["name"]), require_text(raw["networkType"])


def _parse_overlay_record(key_parts: list[str], raw: Any) -> tuple[str, tuple[SubnetRecord, ...]]:
    """Return the network id and subnets from the overlay driver's record, which is an object, or the plain
    list that older engines wrote."""
    listed = raw["subnets"] if isinstance(raw, dict) else raw
    if not listed:
        raise ValueError("it has no subnet")
    return require_text(key_parts[0]), tuple(
        SubnetRecord(
            IPv4Network(require_text(subnet["SubnetIP"])),
            str(IPv4Interface(require_text(subnet["GwIP"])).ip),
            require_uint(subnet["Vni"]),
        )
        for subnet in require_list(listed)
    )


def _parse_endpoint_record(key_parts: list[str], raw: Any) -> EndpointRecord:
    """Parse an endpoint's JSON from the cluster store. ``key_parts`` are the network ID and the endpoint
    ID."""
    interface = raw["ep_iface"]
    return EndpointRecord(
        id=require_text(key_parts[1]),
        name=require_text(raw["name"]),
        network=require_text(key_parts[0]),
        address=str(IPv4Interface(require_text(interface["addr"])).ip) if interface.get("addr") else "",
        mac=get_text_at(interface, "mac").lower(),
        locator=get_text_at(raw, "locator"),
    )


def _parse_pool_records(tree: Mapping[str, bytes], unreadable: list[str]) -> Iterator[PoolRecord]:
    """Yield each subnet's bitmap of assigned addresses, and append the keys of malformed ones to
    ``unreadable``."""
    for key, value in tree.items():
        subnet = key.removeprefix(SUBNETS_PREFIX).strip("/")
        if not key.startswith(SUBNETS_PREFIX) or not subnet or not value:
            continue
        try:
            yield PoolRecord(key, IPv4Network(subnet), address_mask.parse_mask(value[:MAX_VALUE_BYTES]))
        except ValueError:
            unreadable.append(to_safe_line(key, 200))
