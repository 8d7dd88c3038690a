"""What the probes of `check` decide without a packet."""

from __future__ import annotations

import contextlib
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.agent.measurements import run
from overweave.agent.name_measurements import resolve
from overweave.agent.pairing import BRIEFLY, name_pairs, pair_up, peer_pairs
from overweave.agent.records import (
    MOST_RECORDS,
    Accept,
    Endpoint,
    Listing,
    Published,
    Result,
    decode,
    encode,
    parse,
)
from overweave.agent.resolv_conf import name_servers
from overweave.agent.sender import MOST_IN_ONE, MOST_NAMESPACES, Probe, batches
from overweave.agent.survey import dns_name, host_entries

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=2), inner, max_size=2),
    max_leaves=8,
)
WEB = Endpoint("e1", "a b", "wéb\n", "/ns", "shop", "n1", "10.0.0.2", "web.shop", (80, 443), True)


def test_a_listing_travels_as_one_word():
    listing = Listing((WEB,), (Published("e1", "a", "web", "::", 80, "172.18.0.2", 80),))
    (word,) = encode(listing).split()
    assert Listing.decode(parse(word)) == listing


@given(st.integers(0, len(WEB) - 1), JSON)
def test_a_field_is_decoded_with_its_own_type_or_refused(index, value):
    row = parse(encode(WEB))
    row[index] = value
    with contextlib.suppress(ValueError):
        (endpoint,) = decode(Endpoint, [row])
        assert list(map(type, endpoint)) == list(map(type, WEB))


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("[" * 100_000, id="deep"),
        pytest.param(encode([[WEB._replace(address="example.com")], []]), id="a name for an address"),
        pytest.param(encode([[WEB._replace(ports=(65536,))], []]), id="no port"),
        pytest.param(encode([[WEB._replace(container="x" * 1001)], []]), id="long"),
        pytest.param(encode([[0] * (MOST_RECORDS + 1), []]), id="many"),
        "{}",
    ],
)
def test_a_wrong_listing_is_refused(text):
    with pytest.raises(ValueError, match=r"\w"):
        Listing.decode(parse(text))


@given(st.integers(0, 20), st.integers(0, 20))
def test_each_container_is_in_a_pair_and_there_are_no_more_pairs_than_needed(m, n):
    pairs = pair_up(range(m), range(n))
    assert len(pairs) == (max(m, n) if m and n else 0)
    assert not pairs or ({a for a, _ in pairs}, {b for _, b in pairs}) == (set(range(m)), set(range(n)))


def fleet(*counts):
    """The listings of hosts with so many containers on one network."""
    return [
        Listing(tuple(WEB._replace(id=f"{host}.{n}", host=str(host)) for n in range(count)))
        for host, count in enumerate(counts)
    ]


def after(listings, host):
    ring = (listings[(host + step) % len(listings)] for step in range(1, min(11, len(listings))))
    return {listing.endpoints[0].host: listing for listing in ring}


@pytest.mark.parametrize("counts", [[50] * 30, [200, *[1] * 20], [120, 1] * 10, [4] * 12], ids=str)
def test_all_containers_reach_and_are_reached_and_no_neighbour_table_overflows(counts):
    listings = fleet(*counts)
    pairs = [
        pair for n, own in enumerate(listings) for pair in peer_pairs(own, after(listings, n), budget=256)
    ]
    far = [(a, b) for a, b in pairs if a.host != b.host]
    assert {a for a, _ in far} == {b for _, b in far} == {e for one in listings for e in one.endpoints}
    entries = Counter(a.host for a, _ in {*pairs, *((b, a) for a, b in pairs)})
    assert max(entries.values()) <= 3 * 256


def test_a_few_containers_probe_all_pairs_but_only_some_on_a_host_that_has_its_turn():
    own, *_ = listings = fleet(5, 5, 5)
    assert len({(a, b) for a, b in peer_pairs(own, after(listings, 0)) if a != b}) == 5 * 14
    own, *_ = listings = fleet(50, 50, 50)
    assert Counter(b.host for _, b in peer_pairs(own, after(listings, 0), "2", 256)) == {
        "0": 50,
        "1": 50,
        "2": BRIEFLY,
    }


def test_a_network_on_one_host_resolves_its_own_names():
    (own,) = fleet(2)
    assert name_pairs(own, []) == [own.endpoints, own.endpoints[::-1]]


def test_batches_keep_their_limits_and_lose_no_probe():
    probes = [Probe(f"ns{n}", "10.0.0.1", 1) for n in range(250)]
    probes += [
        Probe(namespace, "::1", 1 + p, full=not namespace) for namespace in ("", "small") for p in range(600)
    ]
    probes += [Probe("small", "::2", 1, watch=(f"watched{n}",)) for n in range(250)]
    made = list(batches(probes))
    assert sorted(probe for batch in made for probe in batch) == sorted(probes)
    assert (
        max(len({path for p in batch for path in (p.namespace, *p.watch)}) for batch in made)
        == MOST_NAMESPACES
    )
    assert max(sum(not probe.namespace for probe in batch) for batch in made) == MOST_IN_ONE
    assert max(sum(probe.namespace == "small" for probe in batch) for batch in made) == 5 * MOST_IN_ONE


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
def test_the_name_that_is_resolved(name, network, knows, asked):
    assert dns_name(name, "0123456789abcdef", network, knows_all_names=knows) == asked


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
def test_the_resolver_of_a_container(text, server):
    assert " ".join(name_servers(text)) == server


def test_the_entries_of_a_hosts_file():
    text = b"::1 six\n10.0.0.1\ta b # c\n#10.0.0.2 d\n1.2 e\n 10.0.0.3 \xff"
    assert list(host_entries(text)) == [("a", "10.0.0.1"), ("b", "10.0.0.1"), ("\xff", "10.0.0.3")]


def test_no_name_of_a_container_is_sent_to_a_public_resolver():
    with pytest.raises(StopIteration) as end:
        next(resolve(WEB, ["8.8.8.8"], WEB))
    assert end.value.value.problem == "its resolv.conf names 8.8.8.8, which knows no containers"
    assert run([]) == []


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
def test_what_a_rule_accepts(rule, covers):
    assert (
        rule.covers_result(Result("egress.fleet", source_host="a", source="web", target_host="b")) is covers
    )
