"""Tests memberlist's push/pull messages: those of a real engine, and malformed ones."""

from __future__ import annotations

import contextlib
import tracemalloc
from ipaddress import IPv4Address
from pathlib import Path

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.agent.gossip.lzw_encoder import compress

from overweave.agent.gossip.memberlist import MAX_NODES, GossipMember, decode_push_pull, encode_push_pull
from overweave.agent.gossip.msgpack import Truncated

CAPTURED = (Path(__file__).parent / "three-engines.bin").read_bytes()
VERSIONS = bytes((1, 5, 2, 2, 5, 4))


def pack(value):
    return msgpack.packb(value, use_bin_type=False)


def wrap_compressed(inner, **more):
    return b"\x09" + pack({"Algo": 0, "Buf": compress(inner), **more})


def build_push_pull(*maps, header=None):
    count = {"Nodes": len(maps), "UserStateLen": 0, "Join": False} if header is None else header
    return b"\x06" + pack(count) + b"".join(pack(m) for m in maps)


VALID_MEMBER = {
    "Name": "host1", "Addr": bytes((10, 0, 0, 1)), "Port": 7946, "Incarnation": 1, "State": 0, "Meta": None,
    "Vsn": VERSIONS,
}  # fmt: skip
MEMBERS = st.lists(
    st.builds(
        GossipMember,
        name=st.text(st.characters(exclude_categories=["Cs"]), max_size=40),
        address=st.ip_addresses(v=4),
        port=st.integers(0, 65535),
        incarnation=st.integers(0, 2**32 - 2),
        state=st.integers(0, 3),
        meta=st.binary(max_size=40),
        versions=st.binary(max_size=6),
    ),
    max_size=5,
)


def test_gossip_message_captured_from_dockerd_decodes_to_three_members():
    assert decode_push_pull(CAPTURED).members == tuple(
        GossipMember(f"host{n}", IPv4Address(f"10.96.0.1{n}"), 7946, 1, 0, b"\xff\x80", VERSIONS)
        for n in (2, 1, 3)
    )


@given(MEMBERS)
def test_members_round_trip_plain_and_compressed(members):
    assert decode_push_pull(encode_push_pull(members)).members == tuple(members)
    assert decode_push_pull(wrap_compressed(encode_push_pull(members))).members == tuple(members)


def test_empty_push_pull_matches_memberlist_bytes():
    assert encode_push_pull(()) == b"\x06\x83\xa5Nodes\x00\xacUserStateLen\x00\xa4Join\xc2"


def test_trailing_user_state_is_ignored():
    data = build_push_pull(VALID_MEMBER) + b"user state \xc1\xc1"
    assert (
        decode_push_pull(data)
        == decode_push_pull(wrap_compressed(data))
        == decode_push_pull(build_push_pull(VALID_MEMBER))
    )


@pytest.mark.parametrize(
    "data", [CAPTURED, encode_push_pull(decode_push_pull(CAPTURED).members)], ids=["compressed", "plain"]
)
def test_every_incomplete_message_raises_truncated(data):
    complete = decode_push_pull(data)
    for length in range(len(data)):
        with pytest.raises(Truncated):
            decode_push_pull(data[:length])
    assert decode_push_pull(data) == complete


@given(MEMBERS.filter(len), st.data())
def test_truncation_inside_compressed_part_raises_value_error(members, data):
    inner = encode_push_pull(members)
    cut = data.draw(st.integers(0, len(inner) - 1))
    with pytest.raises(ValueError, match=r"breaks off|another kind"):
        decode_push_pull(wrap_compressed(inner[:cut]))


COUNT_ERROR = "has no count of members, or no size of its state"
ADDRESS_ERROR = "has a member without name or address"
NUMBER_ERROR = "has a member without port, incarnation or state"


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"\x01", "has the unknown kind 1"),
        (b"HTTP/1.1 400 Bad Request", "has the unknown kind 72"),
        (b"\x06" + pack([1]), "is not made of maps"),
        (b"\x06\xc1", "is not msgpack"),
        (b"\x06" + b"\x91" * 3000 + b"\x01", "is not msgpack"),
        (
            build_push_pull(VALID_MEMBER | {"Port": 1 << 16}),
            "has a member whose port, incarnation or state is out of range",
        ),
        (build_push_pull(header={}), COUNT_ERROR),
        (build_push_pull(header={"Nodes": -1}), COUNT_ERROR),
        (build_push_pull(header={"Nodes": MAX_NODES + 1}), COUNT_ERROR),
        (build_push_pull(header={"Nodes": "1"}), COUNT_ERROR),
        (build_push_pull(3), "is not made of maps"),
        (build_push_pull({}), ADDRESS_ERROR),
        (build_push_pull(VALID_MEMBER | {"Name": 1}), ADDRESS_ERROR),
        (build_push_pull(VALID_MEMBER | {"Addr": b"12345"}), ADDRESS_ERROR),
        (build_push_pull(VALID_MEMBER | {"Port": None}), NUMBER_ERROR),
        (build_push_pull(VALID_MEMBER | {"Incarnation": "1"}), NUMBER_ERROR),
        (build_push_pull(VALID_MEMBER | {"State": b""}), NUMBER_ERROR),
        (build_push_pull(VALID_MEMBER | {"Meta": 7}), "has a member with odd data"),
        (build_push_pull(VALID_MEMBER | {"Vsn": [1, 5]}), "has a member with odd data"),
        (b"\x09" + pack({"Algo": 0}), "has no compressed part"),
        (wrap_compressed(b""), "is of another kind"),
        (wrap_compressed(wrap_compressed(build_push_pull(VALID_MEMBER))), "is of another kind"),
        (wrap_compressed(build_push_pull(VALID_MEMBER)[:-1]), "breaks off"),
        (b"\x09" + pack({"Buf": b"\xff\xff"}), "is not LZW"),
    ],
)
def test_malformed_message_is_refused_with_reason(data, message):
    with pytest.raises(ValueError, match=f"^{message}$"):
        decode_push_pull(data)


def test_ipv4_mapped_address_decodes_as_ipv4():
    long = bytes(10) + b"\xff\xff" + bytes((10, 0, 0, 1))
    assert decode_push_pull(build_push_pull(VALID_MEMBER | {"Addr": long})).members[0].address == IPv4Address(
        "10.0.0.1"
    )


def test_invalid_utf8_in_member_name_is_replaced():
    assert decode_push_pull(build_push_pull(VALID_MEMBER | {"Name": b"h\xff"})).members[0].name == "h\ufffd"


@given(st.binary(max_size=200).map(lambda b: b"\x06" + b) | st.binary(max_size=200))
def test_arbitrary_bytes_decode_or_raise_known_error(data):
    try:
        found = decode_push_pull(data)
    except (ValueError, Truncated):
        return
    assert all(isinstance(m, GossipMember) for m in found.members)


@given(st.data())
def test_corrupted_message_decodes_or_raises_known_error(data):
    flipped = bytearray(CAPTURED)
    for index in data.draw(st.lists(st.integers(0, len(CAPTURED) - 1), min_size=1, max_size=3)):
        flipped[index] = data.draw(st.integers(0, 255))
    try:
        decode_push_pull(bytes(flipped))
    except (ValueError, Truncated):
        return


@pytest.mark.parametrize(
    "data",
    [b"\x06\xdd\x05\xff\xff\xff", b"\x06\x81\x01\xdd\x05\xff\xff\xff"],
    ids=["an array", "inside a map"],
)
def test_huge_declared_array_length_allocates_little_memory(data):
    tracemalloc.start()
    try:
        with contextlib.suppress(Truncated):
            decode_push_pull(data)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 32 << 20
