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
from overweave.agent.dns_server import (
    AAAA,
    MX,
    NO_SUCH_NAME,
    PTR,
    TCP_BYTES,
    UDP_BYTES,
    A,
    build_answer,
    encode_name,
    parse_question,
)
from overweave.agent.routed_config import parse_config
from overweave.agent.routed_containers import parse_signal
from overweave.agent.routed_names import (
    MAX_CONTAINERS,
    Container,
    Directory,
    Zone,
    encode_containers,
    parse_containers,
)
from overweave.agent.routed_peers import HEAD, MOST_BYTES, Stream

SLICES = (IPv4Network("10.211.2.0/24"), IPv6Network("fd4f:5700:0:2::/64"))
KEY, CHALLENGE, NONCE = b"k" * 32, b"c" * 16, b"n" * 16
JSON = st.recursive(
    st.none() | st.integers() | st.text() | st.sampled_from(["10.211.2.7", "web"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=2),
)


TXT = 16
ASKER = Container((), (), networks=("net",))
WEB = Container(("10.211.2.7",), ("web", "bank.example"))


def build_zone(*containers, network="net"):
    zone = Zone(network)
    for number, container in enumerate(containers):
        zone.replace_host(number, [container])
    return zone


def resolve(directory, name, kind=A, asker=ASKER):
    """The addresses in the agent's answer, or None if it leaves the query to the engine."""
    question = parse_question(query(9, name, 0x100, kind))
    records = directory.resolve(asker, question)
    return sorted(addresses_in(build_answer(question, records, TCP_BYTES))) if records else None


def ask(containers, name, kind=A, room=0):
    question = parse_question(query(9, name, 0x100, kind))
    records = Directory({"net": build_zone(*containers)}).resolve(ASKER, question)
    return build_answer(question, records, room or question.room)


def announced(*containers):
    return parse_containers(json.dumps(containers).encode(), SLICES)


def test_hosts_never_see_a_dotted_alias():
    (one,) = announced([["10.211.2.7"], ["Web", "bank.example", "localhost", "a b", "x" * 64, ""]])
    zone = build_zone(one)
    served = {*map(encode_name, ("web", "web.net", "bank.example.net", "7.2.211.10.in-addr.arpa"))}
    assert set(zone.list_host_names(0)) == served
    assert all(map(zone.find_for_host, served))
    assert zone.find_for_host(encode_name("bank.example")) == zone.find_for_host(b"") == []


def test_a_dotted_alias_hides_only_the_addresses_of_its_domain():
    directory = Directory({"net": build_zone(WEB)})
    found = [resolve(directory, "Bank.Example", kind) for kind in (A, AAAA, MX, TXT)]
    assert found == [["10.211.2.7"], [], [], None]
    assert resolve(directory, "web", TXT) == resolve(directory, "web.net", TXT) == []
    assert resolve(directory, "www.bank.example") is None


def test_replicas_that_are_not_ready_count_only_if_none_is():
    sick, stopping = (Container((f"10.211.2.{n}",), ("web", f"c{n}"), is_ready=False) for n in (8, 9))
    assert resolve(Directory({"net": build_zone(sick, WEB, stopping)}), "web") == ["10.211.2.7"]
    assert resolve(Directory({"net": build_zone(sick, WEB)}), "c8") == ["10.211.2.8"]
    assert resolve(Directory({"net": build_zone(sick, stopping)}), "web") == ["10.211.2.8", "10.211.2.9"]


def test_readiness_is_announced_in_the_format_that_older_agents_read():
    sick = WEB._replace(terms=("label:a=b", "label:secret=1"), is_ready=False)
    body = encode_containers([sick], frozenset({"label:a=b"}))
    assert json.loads(body) == [[["10.211.2.7"], ["web", "bank.example"], "label:a=b", "!ready"]]
    assert parse_containers(body, SLICES) == [sick._replace(terms=("label:a=b",))]


def test_the_first_network_that_has_a_name_answers():
    other = build_zone(Container(("10.212.2.7",), ("web", "db")), network="other")
    directory = Directory({"net": build_zone(WEB), "other": other})
    directory.local_names = {"local": frozenset({encode_name("web")})}

    def resolve_on(name, *networks):
        return resolve(directory, name, asker=ASKER._replace(networks=networks))

    assert resolve_on("web", "net", "other", "local") == ["10.211.2.7"]
    assert resolve_on("web", "other", "net") == ["10.212.2.7"]
    assert resolve_on("web", "local", "net") is None
    assert resolve_on("web.net", "local", "other", "net") == ["10.211.2.7"]
    assert resolve_on("db", "net") is resolve_on("db.other", "net") is None


def test_a_link_is_an_alias_for_its_own_container_only():
    directory = Directory({"net": build_zone(WEB)})
    linked = ASKER._replace(networks=("net", "local"), links=(("site", "net", "web"), ("web", "local", "x")))
    assert resolve(directory, "site", asker=linked) == ["10.211.2.7"]
    assert resolve(directory, "site.net", asker=linked) == ["10.211.2.7"]
    assert resolve(directory, "site") is resolve(directory, "web", asker=linked) is None


def test_stop_signals_are_read_as_docker_writes_them():
    texts = ("SIGQUIT", "quit", "3", "SIGRTMIN+3", "RTMAX-1", "SIGRTMIN", "nonsense")
    assert [*map(parse_signal, texts)] == [3, 3, 3, 37, 63, 34, 0]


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
        assert 512 <= question.room <= UDP_BYTES
        said = build_answer(question, [(A, b"\n\0\0\1")] * 99, question.room)
        assert said[:2] == message[:2]
        assert len(said) <= question.room
        assert parse_question(said) is None


@pytest.mark.parametrize("address", ["10.211.3.7", "fd4f:5700:0:3::7", "127.0.0.1"])
def test_a_peer_is_believed_only_about_its_slice(address):
    with pytest.raises(ValueError, match="is not in its slice"):
        announced([["10.211.2.7"], ["own"]], [[address], ["web"]])


def test_too_many_containers_are_refused():
    with pytest.raises(ValueError, match="at most 20000"):
        announced(*[[[], []]] * (MAX_CONTAINERS + 1))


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
