"""Each pattern of verdicts has its cause, in these words, and nothing else is blamed."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.checks.proof.diagnose import diagnose_causes
from overweave.checks.proof.matrix import OVERLAY_CHECKS, UNDERLAY_CHECKS
from overweave.checks.proof.rules import RULES
from overweave.checks.proof.signs import LEARNING, DiagnosisContext

from .test_matrix import make_proof_matrix, make_proof_pair

VTEPS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3", "d": "10.0.0.4"}
PACKET_CHECKS = ("icmp", "udp", "connect", "tcp", "mtu")
CHECKS_WITHOUT_VXLAN = tuple(c for c in OVERLAY_CHECKS if c != "vxlan")
GOSSIP_CLOSED = (
    "their engines don't see each other: the gossip's port is closed (moby#25836, moby#35807): "
    "open TCP and UDP 7946 between 10.0.0.1 and 10.0.0.2, then `overweave repair`"
)
UNEXPLAINED = "red, and no rule explains it: `overweave doctor` and `overweave trace` show more"

# Rule, what a -> b shows, what is known beside it, and what is said.
PATTERNS = [
    (
        "silent-host",
        {"missing": CHECKS_WITHOUT_VXLAN},
        {},
        "some checks could not be made there: no answer: see `journalctl -u docker` there, then prove again",
    ),
    (
        "silent-host",
        {"red": PACKET_CHECKS},
        {"lost": {"b": "its checks ended early"}},
        "some checks could not be made there: its checks ended early: "
        "see `journalctl -u docker` there, then prove again",
    ),
    (
        "underlay-dead",
        {"red": PACKET_CHECKS, "under": UNDERLAY_CHECKS},
        {"unseen": {"a": ("b",)}},
        "nothing passes on the underlay either: "
        "check cable, switch, route and firewall between 10.0.0.1 and 10.0.0.2",
    ),
    (
        "vxlan-port",
        {"red": PACKET_CHECKS, "under": ("udp-4789",)},
        {"fdb": {("a", "b"): "10.0.0.2"}},
        "VXLAN packets don't arrive on the underlay, others do (moby#29979, moby#33416): "
        "open UDP 4789 from 10.0.0.1 to 10.0.0.2; if `overweave preflight` names no rule, the cause is "
        "unknown",
    ),
    (
        "vxlan-port",
        {"red": PACKET_CHECKS, "under": ("udp-4789",)},
        {"vxlan": 4790},
        "VXLAN packets don't arrive on the underlay, others do (moby#29979, moby#33416): "
        "open UDP 4790 from 10.0.0.1 to 10.0.0.2; if `overweave preflight` names no rule, the cause is "
        "unknown",
    ),
    ("gossip-port", {"red": PACKET_CHECKS, "under": ("tcp-7946",)}, {"unseen": {"a": ("b",)}}, GOSSIP_CLOSED),
    ("gossip-port", {"red": PACKET_CHECKS, "under": ("udp-7946",)}, {"unseen": {"b": ("a",)}}, GOSSIP_CLOSED),
    (
        "gossip-split",
        {"red": PACKET_CHECKS, "under": ()},
        {"unseen": {"a": ("b",)}, "fdb": {("a", "b"): ""}},
        "the gossip is split: their engines don't see each other (moby#35807, libnetwork#962): "
        "`overweave repair` fixes it without a restart",
    ),
    (
        "device-down",
        {"red": PACKET_CHECKS, "under": ()},
        {"down": frozenset({"b"}), "fdb": {("a", "b"): "10.0.0.2"}},
        "the vxlan device in the overlay's namespace is down: `overweave trace` shows it and the command "
        "that "
        "brings it up",
    ),
    (
        "duplicate-address",
        {"red": (*PACKET_CHECKS, "vxlan"), "under": ()},
        {"fdb": {("a", "b"): "10.0.0.3"}, "duplicates": {"b": "x and y have it", "d": "unrelated"}},
        "x and y have it (moby#33402): give one of them another address; `overweave doctor` says which",
    ),
    (
        "row-wrong",
        {"red": (*PACKET_CHECKS, "vxlan"), "under": ()},
        {"fdb": {("a", "b"): "10.0.0.3"}},
        "the FDB entry points to another host (moby#52661): `overweave repair` writes the right one",
    ),
    (
        "row-missing",
        {"red": (*PACKET_CHECKS, "vxlan"), "under": ()},
        {"fdb": {("a", "b"): ""}},
        "the FDB entry is missing (moby#35807, moby#52661): "
        "`overweave repair` writes it; if names are missing too, `overweave doctor` checks the gossip",
    ),
    (
        "row-missing",
        {"red": ("icmp", "vxlan"), "wanted": ("icmp", "vxlan")},
        {"fdb": {("a", "b"): ""}},
        "the FDB entry is missing (moby#35807, moby#52661): "
        "`overweave repair` writes it; if names are missing too, `overweave doctor` checks the gossip",
    ),
    (
        "row-missing",
        {"red": PACKET_CHECKS, "under": ()},
        {"fdb": {("a", "b"): "10.0.0.2"}, "unknown": frozenset({("a", "b")})},
        "the neighbour entry is missing, and the engine finds nobody who knows the address (moby#35807): "
        "`overweave repair` writes it",
    ),
    (
        "vxlan-swallowed",
        {"red": PACKET_CHECKS, "under": ()},
        {"fdb": {("a", "b"): "10.0.0.2"}},
        "the FDB entries are right, other VXLAN packets arrive, these don't: the cause is unknown: "
        "`overweave trace` shows the hop that drops them",
    ),
    (
        "vxlan-swallowed",
        {"red": PACKET_CHECKS, "under": ()},
        {"fdb": {("a", "b"): ""}, "unknown": {("a", "b")}, "shared_signs": frozenset({LEARNING})},
        "the FDB entries are right, other VXLAN packets arrive, these don't: the cause is unknown: "
        "`overweave trace` shows the hop that drops them",
    ),
    (
        "vxlan-lost",
        {"red": PACKET_CHECKS},
        {"fdb": {("a", "b"): "10.0.0.2"}},
        "the FDB entries are right and packets don't arrive (moby#29979, moby#33416): "
        "open UDP 4789 from 10.0.0.1 to 10.0.0.2; if `overweave preflight` names no rule, the cause is "
        "unknown",
    ),
    (
        "icmp-filtered",
        {"red": ("icmp", "mtu")},
        {},
        "everything passes but ping: "
        "a rule in the containers' namespace, or of a security tool on a host, drops ICMP",
    ),
    (
        "mtu",
        {"red": ("mtu", "tcp")},
        {"largest": {("a", "b"): 1420}},
        "small packets pass, full-size ones don't: the underlay carries 1420 bytes at most "
        "(libnetwork#1021, libnetwork#2661): "
        "set `network: mtu:` to the smallest on the path and deploy with --replace-network",
    ),
    (
        "mtu",
        {"red": ("mtu",)},
        {},
        "small packets pass, full-size ones don't: the cause is unknown "
        "(libnetwork#1021, libnetwork#2661): "
        "`overweave preflight` measures the hosts' MTU; if that fits, look for a filter or a shaper",
    ),
    (
        "checksum",
        {"red": ("connect", "tcp")},
        {},
        "ping passes and TCP doesn't (moby#41775, moby#46385): "
        "cause unknown; to rule out the NIC: `ethtool -K INTERFACE tx-checksum-ip-generic off` on both",
    ),
    (
        "stream",
        {"red": ("tcp",)},
        {},
        "TCP connects and its data does not arrive whole (moby#41775, moby#46385): "
        "cause unknown; to rule out the NIC: `ethtool -K INTERFACE tso off gso off` on both",
    ),
    (
        "stream",
        {"red": ("tcp",), "under": ("tcp-7946",)},
        {"unseen": {"a": ("b",)}, "fdb": {("a", "b"): ""}},
        "TCP connects and its data does not arrive whole (moby#41775, moby#46385): "
        "cause unknown; to rule out the NIC: `ethtool -K INTERFACE tso off gso off` on both",
    ),
    (
        "names",
        {"red": ("dns",)},
        {},
        "packets pass, the name does not resolve (moby#19376): `overweave status` shows whether the store is "
        "reachable from a; `overweave doctor` checks the endpoints",
    ),
    (
        "other-address",
        {"red": ("vxlan",)},
        {"fdb": {("a", "b"): "10.9.9.9"}},
        "packets pass, but the FDB entry points to an address that the host does not advertise (moby#17248): "
        "`overweave status` shows what the engines advertise; `overweave repair` writes the right entry",
    ),
    ("unexplained", {"red": ("udp",)}, {}, UNEXPLAINED),
    ("unexplained", {"red": ("vxlan",)}, {"fdb": {("a", "b"): "10.0.0.2"}}, UNEXPLAINED),
    (
        "loss",
        {"loss": 0.3, "red": ("tcp",)},
        {},
        "so many packets get lost that TCP stalls: check load, cable and queues between 10.0.0.1 and "
        "10.0.0.2: `ip -s link`, `ethtool -S`",
    ),
    (
        "loss",
        {"loss": 0.05},
        {},
        "packets get lost: check load, cable and queues between 10.0.0.1 and 10.0.0.2: "
        "`ip -s link`, `ethtool -S`",
    ),
]


def diagnose_pairs(pairs, **context):
    hosts = sorted({p.source for p in pairs} | {p.target for p in pairs})
    return diagnose_causes(make_proof_matrix(*pairs, hosts=hosts), DiagnosisContext(VTEPS, **context))


def mirror_context(context):
    """Return the context with its facts about a -> b also applied to b -> a."""
    other = {"a": "b", "b": "a"}
    rows = {
        (other[a], other[b]): VTEPS["a"] if row == VTEPS["b"] else row
        for (a, b), row in context.get("fdb", {}).items()
    }
    largest = {(other[a], other[b]): size for (a, b), size in context.get("largest", {}).items()}
    return context | {
        "fdb": context.get("fdb", {}) | rows,
        "largest": context.get("largest", {}) | largest,
        "unknown": frozenset(p for a, b in context.get("unknown", ()) for p in ((a, b), (b, a))),
    }


@pytest.mark.parametrize(("rule", "shown", "known", "told"), PATTERNS)
def test_each_known_combination_of_failed_checks_is_diagnosed_with_exactly_one_cause(
    rule, shown, known, told
):
    back = make_proof_pair("b", "a", wanted=shown.get("wanted", OVERLAY_CHECKS))
    # Where it is of a host, both directions are in it.
    if known.get("lost"):
        back = make_proof_pair("b", "a", red=PACKET_CHECKS)
    (cause,) = diagnose_pairs([make_proof_pair("a", "b", **shown), back], **known)
    where = "a <-> b" if known.get("lost") else "a -> b"
    assert (cause.rule, cause.summary) == (rule, f"{where}: {told}")
    (cause,) = diagnose_pairs(
        [make_proof_pair("a", "b", **shown), make_proof_pair("b", "a", **shown)], **mirror_context(known)
    )
    assert (cause.rule, cause.summary) == (rule, f"a <-> b: {told}")
    assert cause.pairs == (("a", "b"), ("b", "a"))


@pytest.mark.parametrize("under", [("udp-4789",), UNDERLAY_CHECKS])
def test_suggested_fix_on_encrypted_network_names_wireguard_port_not_vxlan_port(under):
    (cause,) = diagnose_pairs(
        [make_proof_pair("a", "b", red=PACKET_CHECKS, under=under), make_proof_pair("b", "a")], tunnel=51820
    )
    assert cause.summary == (
        "a -> b: packets don't arrive through the tunnel: let UDP 51820 pass from a to b: see the firewalls "
        "and routers between them"
    )


def test_blocked_tunnel_is_sole_diagnosis_even_if_return_path_also_lacks_fdb_entry():
    pairs = [
        make_proof_pair("a", "b", red=PACKET_CHECKS, under=("udp-4789",)),
        make_proof_pair("b", "a", red=PACKET_CHECKS, under=()),
    ]
    assert [cause.rule for cause in diagnose_pairs(pairs, tunnel=51820, fdb={("b", "a"): ""})] == [
        "tunnel-path"
    ]


def test_every_diagnosis_rule_is_covered_by_a_test_case():
    assert {"tunnel-path", *(rule for rule, *_ in PATTERNS)} == {rule.name for rule in RULES}
    assert [rule.name for rule in RULES if rule.warns] == ["loss"]


def test_no_failure_cause_is_diagnosed_when_all_host_pairs_pass():
    assert diagnose_pairs([make_proof_pair("a", "b"), make_proof_pair("b", "a")]) == ()
    assert (
        diagnose_pairs(
            [make_proof_pair("a", "b", under=UNDERLAY_CHECKS), make_proof_pair("b", "a")],
            unseen={"a": ("b",)},
        )
        == ()
    )


def test_checks_failing_only_for_lost_replies_are_blamed_on_broken_return_path():
    answers = ("icmp", "connect", "tcp", "mtu")
    found = diagnose_pairs(
        [make_proof_pair("a", "b", red=PACKET_CHECKS), make_proof_pair("b", "a", red=answers)],
        fdb={("a", "b"): ""},
    )
    assert [(c.rule, c.where) for c in found] == [("row-missing", "a -> b")]


def make_all_pairs(hosts, is_broken, red=PACKET_CHECKS):
    """Return all directed pairs. Those for which ``is_broken`` is true fail the checks in ``red``."""
    return [make_proof_pair(a, b, red=red if is_broken(a, b) else ()) for a in hosts for b in hosts if a != b]


@pytest.mark.parametrize(
    ("hosts", "red", "places"),
    [
        ("abc", lambda a, b: True, ["all hosts"]),
        ("ab", lambda a, b: True, ["a <-> b"]),
        ("ab", lambda a, b: a == "a", ["a -> b"]),
        ("abc", lambda a, b: "b" in (a, b), ["b"]),
        ("abc", lambda a, b: b == "b", ["to b"]),
        ("abc", lambda a, b: a == "b", ["from b"]),
        ("abc", lambda a, b: {a, b} == {"a", "b"}, ["a <-> b"]),
        ("abc", lambda a, b: (a, b) == ("c", "b"), ["c -> b"]),
        ("abcd", lambda a, b: {"a", "b"} & {a, b}, ["a", "b"]),
        ("abcd", lambda a, b: "a" in (a, b) or (a, b) == ("c", "d"), ["a", "c -> d"]),
        ("abcd", lambda a, b: b in "ab", ["to a", "to b"]),
        ("abcd", lambda a, b: b == "b" or a == "c", ["to b", "c -> a", "c -> d"]),
        ("abcd", lambda a, b: {a, b} in ({"a", "b"}, {"c", "d"}), ["a <-> b", "c <-> d"]),
        ("abcd", lambda a, b: a in "ab" and b in "cd", ["a -> c", "a -> d", "b -> c", "b -> d"]),
    ],
)
def test_failures_are_summarized_for_whole_fleet_or_per_host_before_per_host_pair(hosts, red, places):
    pairs = make_all_pairs(hosts, red)
    found = diagnose_pairs(pairs, fdb={(p.source, p.target): "" for p in pairs})
    assert [c.where for c in found] == places
    assert {c.rule for c in found} == {"row-missing"}
    blamed = [pair for c in found for pair in c.pairs]
    assert sorted(blamed) == [(p.source, p.target) for p in sorted(pairs, key=str) if red(p.source, p.target)]


def test_suggested_firewall_fix_names_the_affected_source_and_destination_hosts():
    def fix(red):
        pairs = make_all_pairs("abc", red)
        rows = {(p.source, p.target): VTEPS[p.target] for p in pairs}
        (cause,) = diagnose_pairs(pairs, fdb=rows)
        return cause.fix.partition(";")[0]

    assert fix(lambda a, b: True) == "open UDP 4789 from any host to any other"
    assert fix(lambda a, b: "b" in (a, b)) == "open UDP 4789 from 10.0.0.2 to the others"
    assert fix(lambda a, b: b == "b") == "open UDP 4789 from the others to 10.0.0.2"
    assert fix(lambda a, b: a == "b") == "open UDP 4789 from 10.0.0.2 to the others"
    assert fix(lambda a, b: (a, b) == ("b", "c")) == "open UDP 4789 from 10.0.0.2 to 10.0.0.3"


def test_diagnosis_reports_lowest_path_mtu_and_falls_back_to_host_name_for_unknown_ip():
    pairs = make_all_pairs("abc", lambda a, b: b == "b", red=("mtu",))
    (cause,) = diagnose_pairs(pairs, largest={("a", "b"): 1420, ("c", "b"): 1400, ("a", "c"): 1300})
    assert "the underlay carries 1400 bytes at most" in cause.seen
    context = DiagnosisContext({"b": "10.0.0.2"}, fdb={("a", "b"): "10.0.0.2"})
    found = diagnose_causes(make_proof_matrix(make_proof_pair("a", "b", red=PACKET_CHECKS)), context)
    assert "from a to 10.0.0.2" in found[0].fix


def test_mtu_fix_for_unmanaged_network_suggests_driver_option():
    (cause,) = diagnose_pairs(
        make_all_pairs("ab", lambda a, b: True, red=("mtu",)), largest={("a", "b"): 1280}, foreign=True
    )
    assert cause.fix.startswith("recreate this network with `-o com.docker.network.driver.mtu=1280`")


def test_different_faults_per_direction_give_two_causes():
    pairs = [make_proof_pair("a", "b", red=PACKET_CHECKS), make_proof_pair("b", "a", red=("mtu",))]
    found = diagnose_pairs(pairs, fdb={("a", "b"): ""})
    assert [(c.rule, c.where) for c in found] == [("row-missing", "a -> b"), ("mtu", "b -> a")]


def test_format_placeholders_in_host_message_are_kept_verbatim():
    (cause,) = diagnose_pairs([make_proof_pair("a", "b", red=PACKET_CHECKS)], lost={"b": "{a} %s {0}"})
    assert "{a} %s {0}" in cause.seen


def test_contradictory_results_of_two_directions_are_reported_as_unexplained():
    """VXLAN of one does not arrive on the underlay, while the overlay's packets do, but not the other way."""
    chosen = ("dns", "udp")
    odd = make_proof_pair("a", "b", red=("dns",), under=("udp-4789",), wanted=chosen)
    (cause,) = diagnose_pairs([odd, make_proof_pair("b", "a", red=("udp",), wanted=chosen)])
    assert (cause.rule, cause.where) == ("unexplained", "a <-> b")


HOSTS = st.sampled_from(["ab", "abc", "abcd"])
CHOSEN = st.sets(st.sampled_from(OVERLAY_CHECKS), min_size=1).map(
    lambda s: tuple(c for c in OVERLAY_CHECKS if c in s)
)
CHECK_SUBSETS = st.sets(st.sampled_from(OVERLAY_CHECKS)).map(tuple)
UNDERLAY_FAILURES = st.none() | st.sets(st.sampled_from(UNDERLAY_CHECKS)).map(tuple)


@given(st.data())
def test_every_failed_host_pair_or_its_reverse_direction_gets_a_diagnosis(data):
    hosts, wanted = data.draw(HOSTS), data.draw(CHOSEN)
    ends = [(a, b) for a in hosts for b in hosts if a != b]
    pairs = [
        make_proof_pair(
            *e,
            red=data.draw(CHECK_SUBSETS),
            missing=data.draw(CHECK_SUBSETS),
            under=data.draw(UNDERLAY_FAILURES),
            wanted=wanted,
        )
        for e in ends
    ]
    whole = make_proof_matrix(*pairs, hosts=hosts)
    address = st.sampled_from([*VTEPS.values(), "", "10.9.9.9"])
    context = DiagnosisContext(
        VTEPS,
        fdb=data.draw(st.dictionaries(st.sampled_from(ends), address)),
        unseen=data.draw(st.dictionaries(st.sampled_from(hosts), st.sets(st.sampled_from(hosts)).map(tuple))),
        lost=data.draw(st.dictionaries(st.sampled_from(hosts), st.just("x"), max_size=1)),
    )
    found = diagnose_causes(whole, context)
    named = [pair for cause in found for pair in cause.pairs]
    red = {(p.source, p.target) for p in whole.red}
    assert len(named) == len(set(named)), "nothing is blamed twice"
    assert set(named) <= red, "nothing green is blamed"
    for a, b in red - set(named):
        assert (b, a) in named
    assert bool(found) is bool(red)
