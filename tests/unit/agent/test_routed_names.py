"""The parsers of a routed network's agent: DNS questions, and what peers send."""

from __future__ import annotations

import contextlib
import json
import struct
from ipaddress import IPv4Network, IPv6Network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.dns import addresses_in, query
from overweave.agent.routed_config import parse_config
from overweave.agent.routed_names import (
    AAAA,
    MOST_CONTAINERS,
    NO_SUCH_NAME,
    PTR,
    TCP_BYTES,
    A,
    Container,
    answer,
    parse_containers,
    parse_question,
    records_of,
    wire,
)
from overweave.agent.routed_peers import HEAD, MOST_BYTES, Stream

SLICES = (IPv4Network("10.211.2.0/24"), IPv6Network("fd4f:5700:0:2::/64"))
KEY, CHALLENGE, NONCE = b"k" * 32, b"c" * 16, b"n" * 16
JSON = st.recursive(
    st.none() | st.integers() | st.text() | st.sampled_from(["10.211.2.7", "web"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=2),
)


def ask(containers, name, kind=A, room=0):
    question = parse_question(query(9, name, 0x100, kind))
    return answer(question, records_of(containers, "net").get(question.name, ()), room or question.room)


def announced(*containers):
    return parse_containers(json.dumps(containers).encode(), SLICES)


def test_no_container_has_a_public_name():
    (one,) = announced([["10.211.2.7"], ["Web", "bank.example", "localhost", "a b", "x" * 64, ""]])
    assert set(records_of([one], "net")) == {
        *map(wire, ("web", "web.net", "bank.example.net", "7.2.211.10.in-addr.arpa"))
    }


def test_a_name_without_that_kind_of_record_exists():
    web = [Container(("10.211.2.7",), ("web",))]
    assert addresses_in(ask(web, "WEB")) == ["10.211.2.7"]
    assert ask(web, "web", AAAA)[3:8] == b"\x80\0\1\0\0"
    assert ask(web, "db")[3] & 15 == NO_SUCH_NAME
    assert ask(web, "7.2.211.10.in-addr.arpa", PTR).endswith(b"\3web\3net\0")


def test_a_large_answer_is_truncated_for_udp_and_whole_for_tcp():
    many = [Container((f"10.211.2.{number}",), ("web",)) for number in range(2, 202)]
    small, whole = ask(many, "web"), ask(many, "web", room=TCP_BYTES)
    assert (len(small) <= 512, small[2] & 2, whole[2] & 2) == (True, 2, 0)
    assert sorted(addresses_in(whole)) == sorted(one.addresses[0] for one in many)


@given(st.binary(max_size=40), st.integers(0, 40), st.integers(0, 40))
def test_any_question_is_ignored_or_answered_with_its_own_id(noise, start, end):
    message = query(9, "web.net", 0x100) + struct.pack("!BHH6x", 0, 41, 4096)
    message = message[:start] + noise + message[end:]
    if question := parse_question(message):
        assert 512 <= question.room <= 1232
        said = answer(question, [(A, b"\n\0\0\1")] * 99, question.room)
        assert said[:2] == message[:2]
        assert len(said) <= question.room
        assert parse_question(said) is None


@pytest.mark.parametrize("address", ["10.211.3.7", "fd4f:5700:0:3::7", "127.0.0.1"])
def test_a_peer_is_believed_only_about_its_slice(address):
    with pytest.raises(ValueError, match="is not in its slice"):
        announced([["10.211.2.7"], ["own"]], [[address], ["web"]])


def test_too_many_containers_are_refused():
    with pytest.raises(ValueError, match="at most 20000"):
        announced(*[[[], []]] * (MOST_CONTAINERS + 1))


@given(JSON)
def test_any_list_is_refused_or_has_only_addresses_of_the_slice(value):
    with contextlib.suppress(ValueError):
        containers = parse_containers(json.dumps(value).encode(), SLICES)
        assert {address for one in containers for address in one.addresses} <= {"10.211.2.7"}
    with pytest.raises(ValueError, match="not the settings"):
        parse_config(json.dumps(value))


def stream(key=KEY, publisher=2, nonce=NONCE):
    return Stream(key, publisher, CHALLENGE, nonce)


@given(st.lists(st.binary(max_size=50), max_size=5), st.integers(1, 99))
def test_lists_arrive_whole_however_the_stream_is_cut(bodies, size):
    sender, reader = stream(), stream()
    sent = b"".join(map(sender.frame, bodies))
    assert [body for at in range(0, len(sent), size) for body in reader.read(sent[at : at + size])] == bodies


@given(st.integers(0, HEAD.size + 1), st.integers(1, 255))
def test_no_changed_frame_is_accepted(at, flip):
    frame = bytearray(stream().frame(b"[]"))
    frame[at] ^= flip
    with contextlib.suppress(ValueError):
        assert list(stream().read(bytes(frame))) == []


@pytest.mark.parametrize("other", [{"key": b"x" * 32}, {"publisher": 3}, {"nonce": b"m" * 16}])
def test_a_frame_of_another_key_slice_or_connection_is_refused(other):
    with pytest.raises(ValueError, match="another key"):
        list(stream().read(stream(**other).frame(b"[]")))


def test_a_frame_counts_once_and_has_a_limit():
    with pytest.raises(ValueError, match="another key"):
        list(stream().read(stream().frame(b"[]") * 2))
    with pytest.raises(ValueError, match="more than 4 MiB"):
        list(stream().read(HEAD.pack(MOST_BYTES + 1, b"")))
