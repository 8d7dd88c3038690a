"""Tests the mask of assigned addresses against one that an engine with 20.10.5 wrote."""

from __future__ import annotations

import base64
import json
import random
import struct
from ipaddress import IPv4Network

import pytest

from overweave.remote.facts.store.address_mask import (
    HEAD,
    RUN,
    AddressMask,
    compute_address_offset,
    encode_mask,
    mark_assigned,
    parse_mask,
)

CAPTURED = (
    b'{"id":"GlobalDefault/10.211.0.0/16","sequence":"AAAAAAABAAAAAAAAAAD/+P4AAAAAAAAAAAAAAQAAAAAAAAAAAAAH/gAAAAEAAAAA'
    b'AAAAAQ=="}'
)


def get_taken_bits(mask):
    return {n for n in range(mask.bits) if mask.is_assigned(n)}


def test_ip_allocation_bitmap_recorded_from_docker_decodes_and_encodes_unchanged():
    mask = parse_mask(CAPTURED)
    assert (mask.bits, mask.free) == (65536, 65528)
    assert get_taken_bits(mask) == {0, 1, 2, 3, 4, 5, 6, 65535}
    assert json.loads(encode_mask(mask)) == json.loads(CAPTURED)


def test_reserving_ips_sets_exactly_their_bits_in_allocation_bitmap():
    rng = random.Random(4)
    mask = AddressMask("x", 2048, 2046, ((1 << 31, 1), (0, 62), (1, 1)))
    wanted = get_taken_bits(mask)
    assert wanted == {0, 2047}
    for _ in range(30):
        new = {rng.choice((rng.randrange(40), rng.randrange(2048))) for _ in range(4)}
        mask, wanted = mark_assigned(mask, new), wanted | new
        assert get_taken_bits(mask) == wanted
        assert mask.free == mask.bits - len(wanted)
        assert sum(count for _, count in mask.runs) == 64
        assert all(a[0] != b[0] for a, b in zip(mask.runs, mask.runs[1:], strict=False)), "runs are joined"
        assert parse_mask(encode_mask(mask)) == mask


def test_run_length_encoding_of_ip_bitmap_merges_adjacent_fully_allocated_blocks():
    mask = AddressMask("x", 128, 96, ((0xFFFFFFFF, 1), (0, 3)))
    assert mark_assigned(mask, range(32, 64)).runs == ((0xFFFFFFFF, 2), (0, 2))


def make_mask_record(bits, free, *runs):
    data = HEAD.pack(bits, free) + b"".join(RUN.pack(*run) for run in runs)
    return {"id": "x", "sequence": base64.b64encode(data).decode()}


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"[]",
        b"{}",
        b'{"id": "x", "sequence": 1}',
        b'{"id": "x", "sequence": "AAAA"}',
        b'{"id": "x", "sequence": "!"}',
        json.dumps(make_mask_record(32, 32, (0, 1)) | {"id": 5}).encode(),
        json.dumps(make_mask_record(32, 33, (0, 1))).encode(),
        json.dumps(make_mask_record(64, 32, (0, 1))).encode(),
        json.dumps(make_mask_record(1 << 33, 1, (0, 1 << 28))).encode(),
        json.dumps(make_mask_record(32, 32, (0, 1)))[:-4].encode() + b'A"}',
        b"[" * 100_000,
    ],
)
def test_malformed_ip_allocation_bitmap_raises_value_error(value):
    with pytest.raises((ValueError, struct.error)) as caught:
        parse_mask(value)
    assert caught.type is not struct.error


def test_address_outside_subnet_raises_value_error():
    subnet = IPv4Network("10.0.0.0/24")
    assert compute_address_offset("10.0.0.7", subnet) == 7
    with pytest.raises(ValueError, match=r"10\.0\.1\.7 is not in 10\.0\.0\.0/24"):
        compute_address_offset("10.0.1.7", subnet)
    with pytest.raises(ValueError, match="an address is not of this subnet"):
        mark_assigned(AddressMask("x", 32, 32, ((0, 1),)), [32])
