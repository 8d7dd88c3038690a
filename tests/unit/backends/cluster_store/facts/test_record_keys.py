"""Tests that an overlay's keys, rebuilt from what its hosts remember, match the keys that engines wrote."""

from __future__ import annotations

import json
from ipaddress import IPv4Network

import pytest
from tests.unit.remote.facts.lost import NETWORK, SEGMENT, VTEPS, load_captured_keys, make_remembered_hosts

from overweave.backends.cluster_store.facts import record_keys as keys
from overweave.backends.cluster_store.facts.record_keys import RebuiltOverlay
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.remote.facts.store import address_mask
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.records import (
    encode_endpoint_count,
    format_endpoint_count_key,
)

JOINED = tuple(joined for host in make_remembered_hosts().values() for joined in host.joined)
CREATED = "2026-11-22T02:02:09.457299403Z"
OVERLAY = RebuiltOverlay(NETWORK, "overweave", (SEGMENT,), JOINED, {}, False, CREATED)
IGNORED_ENDPOINT_FIELDS = ("exposed_ports", "generic")
"""Endpoint fields left out of the comparison, as is the name that the interface had before it was moved."""


def rebuild_keys():
    found = {
        keys.format_network_key(NETWORK): keys.encode_network_record(OVERLAY),
        keys.format_overlay_key(NETWORK): keys.encode_overlay_record(OVERLAY),
        format_endpoint_count_key(NETWORK): encode_endpoint_count(len(JOINED)),
        keys.VNI_MASK_KEY: keys.merge_vni_mask(None, [256]),
        keys.IPAM_CONFIG_KEY: keys.merge_ipam_pools(None, [SEGMENT.subnet]),
        keys.format_address_mask_key(SEGMENT.subnet): keys.merge_address_mask(
            None, SEGMENT.subnet, [SEGMENT.gateway, *(joined.address for joined in JOINED)]
        ),
    }
    return found | {
        keys.format_endpoint_key(NETWORK, joined.endpoint): keys.encode_endpoint_record(
            joined, SEGMENT.subnet, VTEPS[joined.host]
        )
        for joined in JOINED
    }


def normalize_record(key, value):
    raw = json.loads(value)
    if key.startswith(store_records.ENDPOINTS_PREFIX):
        raw["ep_iface"].pop("srcName")
        raw = {name: part for name, part in raw.items() if name not in IGNORED_ENDPOINT_FIELDS}
    return raw


def test_store_entries_rebuilt_from_host_state_match_those_that_real_docker_wrote():
    captured = {
        key: value
        for key, value in load_captured_keys().items()
        if value and not key.startswith(store_records.NODES_PREFIX)
    }
    assert {key: normalize_record(key, value) for key, value in rebuild_keys().items()} == {
        key: normalize_record(key, value) for key, value in captured.items()
    }


def test_store_entries_rebuilt_from_host_state_parse_to_original_endpoints_and_networks():
    assert {*parse_records(rebuild_keys()).endpoints} == {*parse_records(load_captured_keys()).endpoints}
    assert parse_records(rebuild_keys()).networks == parse_records(load_captured_keys()).networks


def test_rebuilt_network_records_keep_mtu_and_options():
    options = keys.derive_driver_options([SEGMENT.__class__(SEGMENT.subnet, "", 256, 1350)], {"a": "b"})
    assert options == {"a": "b", "com.docker.network.driver.mtu": "1400"}
    overlay = RebuiltOverlay(NETWORK, "n", (SEGMENT,), (), options, True, "")
    raw = json.loads(keys.encode_network_record(overlay))
    assert raw["generic"]["com.docker.network.generic"] == options
    assert raw["generic"]["com.docker.network.internal"] is raw["internal"] is True
    assert "created" not in raw
    assert json.loads(keys.encode_overlay_record(overlay))["mtu"] == 1400
    assert keys.derive_driver_options([SEGMENT], {"com.docker.network.driver.mtu": "9000"}) == {}


def test_adding_ip_vni_or_subnet_to_docker_allocation_data_keeps_others_and_is_idempotent():
    subnet = IPv4Network("10.9.0.0/28")
    one = keys.merge_address_mask(None, subnet, ["10.9.0.1"])
    two = keys.merge_address_mask(one, subnet, ["10.9.0.7"])
    assert [n for n in range(16) if address_mask.parse_mask(two).is_assigned(n)] == [0, 1, 7, 15]
    assert keys.merge_address_mask(two, subnet, ["10.9.0.1"]) is two
    vnis = keys.merge_vni_mask(keys.merge_vni_mask(None, [256]), [300])
    assert [n for n in range(64) if address_mask.parse_mask(vnis).is_assigned(n)] == [0, 44]
    assert keys.merge_vni_mask(vnis, [300]) is vnis
    pools = keys.merge_ipam_pools(keys.merge_ipam_pools(None, [SEGMENT.subnet]), [subnet])
    assert keys.parse_ipam_pools(pools) == {SEGMENT.subnet, subnet}
    assert keys.merge_ipam_pools(pools, [subnet]) is pools


def test_vni_outside_allocator_range_is_not_recorded():
    assert keys.merge_vni_mask(None, [255, 1 << 24]) == keys.merge_vni_mask(None, [])


@pytest.mark.parametrize(
    "value", [b"{", b"[]", b"null", b'{"Subnets": 7}', b'{"Subnets": {"a": 1}}', b"[" * 100_000]
)
def test_malformed_pool_or_vni_record_raises_value_error(value):
    with pytest.raises(ValueError, match=r"."):
        keys.parse_ipam_pools(value)
    with pytest.raises(ValueError, match=r"."):
        keys.merge_vni_mask(value, [256])
    if value != b'{"Subnets": {"a": 1}}':
        with pytest.raises(ValueError, match=r"."):
            keys.merge_ipam_pools(value, [SEGMENT.subnet])
