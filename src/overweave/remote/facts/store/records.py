"""A control plane's records of networks, endpoints and assigned addresses, and libnetwork's keys for
them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from ipaddress import IPv4Network

from overweave.core.frozen import frozen

from .address_mask import AddressMask, compute_address_offset

ROOT_PREFIX = "docker/"
NODES_PREFIX = f"{ROOT_PREFIX}nodes/"
LIBNETWORK_PREFIX = f"{ROOT_PREFIX}network/v1.0/"
ENDPOINT_COUNTS_PREFIX = f"{LIBNETWORK_PREFIX}endpoint_count/"
NETWORKS_PREFIX = f"{LIBNETWORK_PREFIX}network/"
ENDPOINTS_PREFIX = f"{LIBNETWORK_PREFIX}endpoint/"
OVERLAYS_PREFIX = f"{LIBNETWORK_PREFIX}overlay/network/"
SUBNETS_PREFIX = f"{LIBNETWORK_PREFIX}ipam/default/data/GlobalDefault/"


@frozen
class EndpointRecord:
    """An endpoint on an overlay, as the store records it.

    ``locator`` is the address that its engine advertises, "" if the engine wrote none.
    """

    id: str
    name: str
    network: str
    address: str
    mac: str
    locator: str


@frozen
class SubnetRecord:
    """One subnet of an overlay. ``gateway`` is an address without a prefix length."""

    subnet: IPv4Network
    gateway: str
    vni: int


@frozen
class NetworkRecord:
    """An overlay network, as the store records it."""

    id: str
    name: str
    subnets: tuple[SubnetRecord, ...]


@frozen
class PoolRecord:
    """A subnet with the bitmap of the addresses that the engines have assigned in it. ``key`` is the bitmap's
    key in the cluster store."""

    key: str
    subnet: IPv4Network
    mask: AddressMask

    @property
    def used(self) -> int:
        """The number of assigned addresses."""
        return self.mask.bits - self.mask.free

    def is_assigned(self, address: str) -> bool:
        """Whether an address is assigned. Raises `ValueError` if it is outside this subnet."""
        return self.mask.is_assigned(compute_address_offset(address, self.subnet))


@frozen
class Records:
    """The engines, overlays, endpoints and address pools that the cluster store records.

    - ``nodes``: the registered Docker engines.
    - ``sizes``: the length of each stored value in bytes, by key.
    - ``unreadable``: the keys whose value can't be interpreted.
    - ``recorded``: the IDs of all endpoints that have a key, even if its value is unreadable.
    """

    nodes: frozenset[str]
    networks: Mapping[str, NetworkRecord]
    endpoints: tuple[EndpointRecord, ...]
    pools: tuple[PoolRecord, ...]
    sizes: Mapping[str, int]
    unreadable: tuple[str, ...] = ()
    recorded: frozenset[str] = frozenset()


def format_endpoint_count_key(network_id: str) -> str:
    return f"{ENDPOINT_COUNTS_PREFIX}{network_id}/"


def encode_endpoint_count(endpoints: int) -> bytes:
    """Encode a network's number of endpoints as libnetwork stores it."""
    return json.dumps({"Count": endpoints}, separators=(",", ":")).encode()
