"""Tests how the store's records are read: those of engines with 20.10.5, and malformed ones."""

from __future__ import annotations

import json
from ipaddress import IPv4Network

import pytest
from tests.unit.checks.doctor.overlay import NETWORK, make_store_tree

from overweave.backends.cluster_store.facts.records import parse_records
from overweave.remote.facts.store.records import (
    ENDPOINTS_PREFIX,
    NETWORKS_PREFIX,
    OVERLAYS_PREFIX,
    SUBNETS_PREFIX,
    EndpointRecord,
    SubnetRecord,
)


def test_docker_keys_in_cluster_store_parse_into_nodes_networks_endpoints_and_ip_pools():
    found = parse_records(make_store_tree())
    assert found.unreadable == ()
    assert found.nodes == {"10.0.0.11:2376", "10.0.0.12:2376", "10.0.0.13:2376"}
    (network,) = found.networks.values()
    assert (network.id, network.name) == (NETWORK, "overweave")
    assert network.subnets == (SubnetRecord(IPv4Network("10.211.0.0/16"), "10.211.0.1", 256),)
    assert found.endpoints[0] == EndpointRecord(
        "1" * 64, "app-host1", NETWORK, "10.211.0.2", "02:42:0a:d3:00:02", "10.0.0.11"
    )
    (pool,) = found.pools
    assert (str(pool.subnet), pool.used) == ("10.211.0.0/16", 6)
    assert [pool.is_assigned(f"10.211.0.{n}") for n in (1, 4, 5)] == [True, True, False]


def test_non_overlay_networks_and_endpoints_are_ignored():
    raw = make_store_tree()
    raw[f"{NETWORKS_PREFIX}{'b' * 64}/"] = b'{"name": "lan", "networkType": "macvlan"}'
    raw[f"{ENDPOINTS_PREFIX}{'b' * 64}/{'9' * 64}/"] = b'{"name": "x", "ep_iface": {}}'
    assert parse_records(raw).networks.keys() == {NETWORK}
    assert len(parse_records(raw).endpoints) == 3


def test_endpoint_without_container_ip_or_host_ip_is_still_parsed():
    raw = make_store_tree() | {f"{ENDPOINTS_PREFIX}{NETWORK}/{'9' * 64}/": b'{"name": "x", "ep_iface": {}}'}
    assert EndpointRecord("9" * 64, "x", NETWORK, "", "", "") in parse_records(raw).endpoints


@pytest.mark.parametrize(
    "value",
    [
        b"{",
        b"[]",
        b"null",
        b'"x"',
        b'{"name": 5, "networkType": [], "ep_iface": 1, "subnets": 7, "sequence": {}}',
        b'{"name": "x", "ep_iface": {"addr": "10.0.0"}, "subnets": [{"SubnetIP": 1}]}',
        b'{"subnets": [{"SubnetIP": "10.0.0.0/24", "GwIP": "10.0.0.1/24", "Vni": -1}], "ep_iface": 1}',
        b"[" * 100_000,
        b"1" * (2 << 20),
        b"\xff\xfe",
    ],
    ids=range(10),
)
@pytest.mark.parametrize(
    "key",
    [
        f"{ENDPOINTS_PREFIX}{NETWORK}/{'9' * 64}/",
        f"{OVERLAYS_PREFIX}{'c' * 64}/",
        f"{SUBNETS_PREFIX}10.7.0.0/16/",
        f"{SUBNETS_PREFIX}no subnet/",
    ],
)
def test_malformed_record_is_listed_as_unreadable_and_others_are_parsed(key, value):
    found = parse_records(make_store_tree() | {key: value})
    assert found.unreadable == (key.rstrip("/"),) or found.unreadable == (key,)
    assert len(found.endpoints) == 3
    assert len(found.networks) == 1


def test_endpoint_name_is_sanitized_to_printable_line():
    raw = make_store_tree()
    raw[f"{ENDPOINTS_PREFIX}{NETWORK}/{'9' * 64}/"] = json.dumps(
        {"name": "a\nb\x1b[2J", "ep_iface": {"addr": "10.211.0.9/16"}}
    ).encode()
    assert [e.name for e in parse_records(raw).endpoints if e.id == "9" * 64] == ["a b [2J"]
