"""The records, pairing and batching of the probes of `check`, tested without sending packets."""

from __future__ import annotations

import contextlib
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.check.measurements import run_measurements
from overweave.agent.check.name_measurements import measure_container_names
from overweave.agent.check.pairing import (
    MAX_ROTATING_HOST_PAIRS,
    build_covering_pairs,
    choose_name_pairs,
    choose_peer_pairs,
)
from overweave.agent.check.survey import choose_dns_name, parse_etc_hosts
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import decode_records, encode_json_word, load_json_text
from overweave.agent.model.records import MAX_RECORDS, Accept, Endpoint, Published, Result
from overweave.agent.probe.sender import (
    MAX_BATCH_NAMESPACES,
    MAX_PROBES_PER_NAMESPACE,
    Probe,
    split_into_batches,
)
from overweave.agent.runtime.resolv_conf import parse_name_servers

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=2), inner, max_size=2),
    max_leaves=8,
)
WEB = Endpoint("e1", "a b", "wéb\n", "/ns", "shop", "n1", "10.0.0.2", "web.shop", (80, 443), True)


def test_container_list_round_trips_through_whitespace_free_json():
    listing = Listing((WEB,), (Published("e1", "a", "web", "::", 80, "172.18.0.2", 80),))
    (word,) = encode_json_word(listing).split()
    assert Listing.decode(load_json_text(word)) == listing


@given(st.integers(0, len(WEB) - 1), JSON)
def test_corrupted_endpoint_json_decodes_to_correct_field_types_or_raises_value_error(index, value):
    row = load_json_text(encode_json_word(WEB))
    row[index] = value
    with contextlib.suppress(ValueError):
        (endpoint,) = decode_records(Endpoint, [row])
        assert list(map(type, endpoint)) == list(map(type, WEB))


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("[" * 100_000, id="deep"),
        pytest.param(
            encode_json_word([[WEB._replace(address="example.com")], []]), id="a name for an address"
        ),
        pytest.param(encode_json_word([[WEB._replace(ports=(65536,))], []]), id="no port"),
        pytest.param(encode_json_word([[WEB._replace(container="x" * 1001)], []]), id="long"),
        pytest.param(encode_json_word([[0] * (MAX_RECORDS + 1), []]), id="many"),
        "{}",
    ],
)
def test_malformed_container_list_raises_value_error(text):
    with pytest.raises(ValueError, match=r"\w"):
        Listing.decode(load_json_text(text))


@given(st.integers(0, 20), st.integers(0, 20))
def test_pairing_covers_all_containers_with_fewest_pairs(m, n):
    pairs = build_covering_pairs(range(m), range(n))
    assert len(pairs) == (max(m, n) if m and n else 0)
    assert not pairs or ({a for a, _ in pairs}, {b for _, b in pairs}) == (set(range(m)), set(range(n)))


def make_listings(*counts):
    """Return one listing for each count, with that many containers on one network."""
    return [
        Listing(tuple(WEB._replace(id=f"{host}.{n}", host=str(host)) for n in range(count)))
        for host, count in enumerate(counts)
    ]


def select_ring_successors(listings, host):
    ring = (listings[(host + step) % len(listings)] for step in range(1, min(11, len(listings))))
    return {listing.endpoints[0].host: listing for listing in ring}


@pytest.mark.parametrize("counts", [[50] * 30, [200, *[1] * 20], [120, 1] * 10, [4] * 12], ids=str)
def test_peer_pairs_cover_all_containers_within_neighbour_table_budget(counts):
    listings = make_listings(*counts)
    pairs = [
        pair
        for n, local in enumerate(listings)
        for pair in choose_peer_pairs(local, select_ring_successors(listings, n), budget=256)
    ]
    cross_host = [(a, b) for a, b in pairs if a.host != b.host]
    assert (
        {a for a, _ in cross_host}
        == {b for _, b in cross_host}
        == {e for listing in listings for e in listing.endpoints}
    )
    entries = Counter(a.host for a, _ in {*pairs, *((b, a) for a, b in pairs)})
    assert max(entries.values()) <= 3 * 256


def test_all_container_pairs_are_probed_in_small_fleet_but_only_a_sample_in_large_one():
    local, *_ = listings = make_listings(5, 5, 5)
    assert (
        len({(a, b) for a, b in choose_peer_pairs(local, select_ring_successors(listings, 0)) if a != b})
        == 5 * 14
    )
    local, *_ = listings = make_listings(50, 50, 50)
    assert Counter(
        b.host for _, b in choose_peer_pairs(local, select_ring_successors(listings, 0), "2", 256)
    ) == {
        "0": 50,
        "1": 50,
        "2": MAX_ROTATING_HOST_PAIRS,
    }


def test_dns_probes_run_between_local_containers_if_network_has_only_one_host():
    (own,) = make_listings(2)
    assert choose_name_pairs(own, []) == [own.endpoints, own.endpoints[::-1]]


def test_batches_respect_limits_and_lose_no_probe():
    probes = [Probe(f"ns{n}", "10.0.0.1", 1) for n in range(250)]
    probes += [
        Probe(namespace, "::1", 1 + p, full=not namespace) for namespace in ("", "small") for p in range(600)
    ]
    probes += [Probe("small", "::2", 1, watch=(f"watched{n}",)) for n in range(250)]
    all_batches = list(split_into_batches(probes))
    assert sorted(probe for batch in all_batches for probe in batch) == sorted(probes)
    assert (
        max(len({path for p in batch for path in (p.namespace, *p.watch)}) for batch in all_batches)
        == MAX_BATCH_NAMESPACES
    )
    assert (
        max(sum(not probe.namespace for probe in batch) for batch in all_batches) == MAX_PROBES_PER_NAMESPACE
    )
    assert (
        max(sum(probe.namespace == "small" for probe in batch) for batch in all_batches)
        == 5 * MAX_PROBES_PER_NAMESPACE
    )


@pytest.mark.parametrize(
    ("name", "network", "knows", "asked"),
    [
        ("web", "shop", True, "web.shop"),
        ("happy_turing", "shop", True, "happy_turing.shop"),
        ("happy_turing", "shop", False, "0123456789ab.shop"),
        ("web", "n" * 64, True, "web"),
        ("w" * 64, "shop", True, ""),
        ("web..1", "shop", True, ""),
    ],
)
def test_name_to_look_up_falls_back_to_short_id_or_unqualified_name_or_is_empty(name, network, knows, asked):
    assert choose_dns_name(name, "0123456789abcdef", network, knows_all_names=knows) == asked


@pytest.mark.parametrize(
    ("text", "server"),
    [
        (
            b"# nameserver 1.1.1.1\nsearch x\nnameserver\t127.0.0.11 # ours\nnameserver 10.0.0.1\n",
            "127.0.0.11 10.0.0.1",
        ),
        (b"nameserver \xff\nnameserver fd00::1", "fd00::1"),
        (b" nameserver 10.0.0.1\n", "127.0.0.1"),
        (b"", "127.0.0.1"),
    ],
)
def test_name_servers_are_parsed_from_resolv_conf_with_loopback_default(text, server):
    assert " ".join(parse_name_servers(text)) == server


def test_hosts_file_parser_returns_only_valid_ipv4_entries():
    text = b"::1 six\n10.0.0.1\ta b # c\n#10.0.0.2 d\n1.2 e\n 10.0.0.3 \xff"
    assert list(parse_etc_hosts(text)) == [("a", "10.0.0.1"), ("b", "10.0.0.1"), ("\xff", "10.0.0.3")]


def test_container_names_are_never_sent_to_public_resolver():
    with pytest.raises(StopIteration) as end:
        next(measure_container_names(WEB, ["8.8.8.8"], WEB))
    assert end.value.value.problem == "its resolv.conf names 8.8.8.8, which knows no containers"
    assert run_measurements([]) == []


@pytest.mark.parametrize(
    ("rule", "covers"),
    [
        (Accept("egress"), True),
        (Accept("egress.fleet", hosts=("a",), containers=("w*",)), True),
        (Accept("egress.f"), False),
        (Accept("egress", containers=("db",)), False),
        pytest.param(Accept("egress", hosts=("b",)), False, id="the host that merely answers"),
    ],
)
def test_rule_for_tolerated_failures_matches_by_check_name_source_host_and_container(rule, covers):
    assert (
        rule.covers_result(Result("egress.fleet", source_host="a", source="web", target_host="b")) is covers
    )
