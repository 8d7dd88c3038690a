"""Reads the engines' records in the cluster store: networks, endpoints, assigned addresses and registered
engines.

Engines up to 20.10 write these keys and values of libnetwork (measured on 20.10.5). Everybody who reaches the
store can change them, so a value that makes no sense is left out and named.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import IPv4Interface, IPv4Network
from typing import Any, TypeVar

from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.remote.facts.parsing import NONSENSE, objects, text, text_at, whole

from . import address_mask
from .address_mask import AddressMask, number_of

ROOT = "docker/"
NODES = f"{ROOT}nodes/"
NETWORKS = f"{ROOT}network/v1.0/network/"
ENDPOINTS = f"{ROOT}network/v1.0/endpoint/"
OVERLAYS = f"{ROOT}network/v1.0/overlay/network/"
SUBNETS = f"{ROOT}network/v1.0/ipam/default/data/GlobalDefault/"
LONGEST = 1 << 20
"""The most bytes of a value that is parsed. Consul accepts 512 KiB."""
T = TypeVar("T")


@frozen
class Endpoint:
    """``locator`` is the address that its engine advertises, "" if the engine wrote none."""

    id: str
    name: str
    network: str
    address: str
    mac: str
    locator: str


@frozen
class Subnet:
    """One subnet of an overlay. ``gateway`` is an address without a prefix length."""

    subnet: IPv4Network
    gateway: str
    vni: int


@frozen
class Network:
    id: str
    name: str
    subnets: tuple[Subnet, ...]


@frozen
class Pool:
    """The addresses of a subnet that all engines together have assigned. ``key`` is the one in the store."""

    key: str
    subnet: IPv4Network
    mask: AddressMask

    @property
    def used(self) -> int:
        return self.mask.bits - self.mask.free

    def holds(self, address: str) -> bool:
        """Whether an address is assigned. Raises `ValueError` if it is outside this subnet."""
        return self.mask.taken(number_of(address, self.subnet))


@frozen
class Records:
    """``sizes`` has the length of each value in bytes, by key. ``unreadable`` are the keys whose value makes
    no sense. ``recorded`` are the ids of all endpoints that have a key, even with such a value."""

    nodes: frozenset[str]
    networks: Mapping[str, Network]
    endpoints: tuple[Endpoint, ...]
    pools: tuple[Pool, ...]
    sizes: Mapping[str, int]
    unreadable: tuple[str, ...] = ()
    recorded: frozenset[str] = frozenset()


def parse_records(tree: Mapping[str, bytes]) -> Records:
    """Read all keys under `ROOT`."""
    unreadable: list[str] = []

    def parse_all(parse: Callable[[list[str], Any], T], prefix: str, depth: int) -> Iterator[T]:
        for key, value in tree.items():
            parts = key.removeprefix(prefix).strip("/").split("/")
            if not key.startswith(prefix) or len(parts) != depth or not (value or depth > 1):
                continue
            named = key
            try:
                if len(value) > LONGEST:
                    raise ValueError("it is too long")
                raw, named = json.loads(value), prefix + "/".join(parts)
                yield parse(parts, raw)
            except NONSENSE:
                unreadable.append(one_line(named, 200))

    subnets = dict(parse_all(_subnets, OVERLAYS, 1))
    networks = {
        id_: Network(id_, name, subnets.get(id_, ()))
        for id_, name, kind in parse_all(_network, NETWORKS, 1)
        if kind == "overlay"
    }
    return Records(
        nodes=frozenset(one_line(key.removeprefix(NODES), 100) for key in tree if key.startswith(NODES)),
        networks=networks,
        endpoints=tuple(e for e in parse_all(_endpoint, ENDPOINTS, 2) if e.network in networks),
        pools=tuple(_pools(tree, unreadable)),
        sizes={one_line(key, 200): len(value) for key, value in tree.items()},
        unreadable=tuple(unreadable),
        recorded=ids(tree, ENDPOINTS, 2),
    )


def ids(keys: Iterable[str], prefix: str, depth: int) -> frozenset[str]:
    """The last parts of the keys that are ``depth`` parts below a prefix: ids of networks or endpoints."""
    paths = (key.removeprefix(prefix).strip("/").split("/") for key in keys if key.startswith(prefix))
    return frozenset(one_line(parts[-1], 100) for parts in paths if len(parts) == depth and parts[-1])


def _network(parts: list[str], raw: Any) -> tuple[str, str, str]:
    return text(parts[0]), text(raw["name"]), text(raw["networkType"])


def _subnets(parts: list[str], raw: Any) -> tuple[str, tuple[Subnet, ...]]:
    """The record of the overlay driver. It is an object, or the plain list that older engines wrote."""
    listed = raw["subnets"] if isinstance(raw, dict) else raw
    if not listed:
        raise ValueError("it has no subnet")
    return text(parts[0]), tuple(
        Subnet(
            IPv4Network(text(subnet["SubnetIP"])),
            str(IPv4Interface(text(subnet["GwIP"])).ip),
            whole(subnet["Vni"]),
        )
        for subnet in objects(listed)
    )


def _endpoint(parts: list[str], raw: Any) -> Endpoint:
    interface = raw["ep_iface"]
    return Endpoint(
        id=text(parts[1]),
        name=text(raw["name"]),
        network=text(parts[0]),
        address=str(IPv4Interface(text(interface["addr"])).ip) if interface.get("addr") else "",
        mac=text_at(interface, "mac").lower(),
        locator=text_at(raw, "locator"),
    )


def _pools(tree: Mapping[str, bytes], unreadable: list[str]) -> Iterator[Pool]:
    for key, value in tree.items():
        subnet = key.removeprefix(SUBNETS).strip("/")
        if not key.startswith(SUBNETS) or not subnet or not value:
            continue
        try:
            yield Pool(key, IPv4Network(subnet), address_mask.parse_mask(value[:LONGEST]))
        except ValueError:
            unreadable.append(one_line(key, 200))
