"""Failed probes are blamed on what they have in common."""

from __future__ import annotations

from itertools import permutations

import pytest

from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.records import FAILED, Endpoint, Hop, Host, Result
from overweave.checks.check.failures import attach_likely_cause, group_failures
from overweave.checks.check.last_hop import describe_last_hop
from overweave.checks.check.overlays import OverlayPaths
from overweave.checks.probing.check_probes import MAX_PROBED_HOSTS, select_probed_hosts
from overweave.core.findings import error, warning
from overweave.remote.facts.net.overlay_namespaces import OverlayMount

CONTAINERS = [(host, f"{name}-{host}") for host in "abc" for name in ("web", "db")]
PROBES = [
    Result("peers.reach", "passed", "shop", a, source, source, b, target, target)
    for (a, source), (b, target) in permutations(CONTAINERS, 2)
]


def group_failed_probes(fails, probes=PROBES):
    failed = [probe._replace(state=FAILED, problem="lost") for probe in probes if fails(probe)]
    found = group_failures(failed, [probe for probe in probes if not fails(probe)])
    assert sorted(result for failure in found for result in failure.results) == sorted(failed)
    return found


@pytest.mark.parametrize(
    ("fails", "places"),
    [
        (lambda p: False, []),
        (lambda p: "db-b" in (p.source, p.target), ["from and to db-b (b)"]),
        (lambda p: p.target == "db-b", ["to db-b (b)"]),
        (lambda p: p.source == "db-b" or p.target == "web-c", ["from db-b (b)", "to web-c (c)"]),
        (lambda p: (p.source_host == "c") != (p.target_host == "c"), ["from and to all containers on c"]),
        (lambda p: {p.source_host, p.target_host} == {"a", "c"}, ["between a and c"]),
        (lambda p: p.source_host == p.target_host == "b", ["on b"]),
    ],
)
def test_failed_probes_are_grouped_by_common_container_or_host(fails, places):
    assert sorted(failure.where for failure in group_failed_probes(fails)) == places


def test_failed_egress_probes_to_same_target_are_grouped_by_source_host():
    probes = [
        Result(check, source_host=host, source=name, target=target, target_host="" if target else "z")
        for host, name in CONTAINERS
        for check, target in (("egress.fleet", ""), ("egress.target", "db:5432"))
    ]
    (failure,) = group_failed_probes(lambda p: p.source_host == "a" and p.target, probes)
    assert (failure.check, failure.where, failure.hosts) == (
        "egress.target",
        "from all containers on a",
        ("a",),
    )


def test_likely_cause_of_failed_probe_prefers_error_naming_container_over_host_error():
    (failure,) = group_failed_probes(lambda p: p.target == "db-b")
    unrelated = [
        error("resources.disk", "full", host="b"),
        error("rows.forwarding", "no FDB entry for web-c", host="c"),
        warning("rows.forwarding", "db-b is odd", host="b"),
    ]
    near, named = (
        error("vxlan.left", "left", host="b"),
        error("rows.forwarding", "none for db-b", host="a").about("b"),
    )
    assert attach_likely_cause(failure, unrelated).cause is None
    assert attach_likely_cause(failure, [*unrelated, near]).cause == near
    assert attach_likely_cause(failure, [*unrelated, near, named]).cause == named


@pytest.mark.parametrize(
    ("seen", "sentence"),
    [
        ({}, "the SYN does not leave the network stack of web-a"),
        ({"a": [Hop(0, False, "", "eth0", True, True)]}, "the SYN was last seen in VXLAN leaving eth0 on a"),
        (
            {"a": [Hop(0, False, "", "eth0", True)], "b": [Hop(0, False, "/netns/1-abcdefghij", "br0")]},
            "the SYN was last seen entering br0 in the namespace of network shop on b",
        ),
        (
            {"b": [Hop(0, False, "/db", "eth0"), Hop(0, True, "/db", "eth1", True)]},
            "the answer was last seen leaving eth1 in db-b (b)",
        ),
    ],
)
def test_place_where_lost_packet_was_last_seen_follows_path_order_not_timestamps(seen, sentence):
    result = Result(source_host="a", source="web-a", target_host="b", target_id="db")
    target = Endpoint("db", "b", "db-b", "/db", "shop", "abcdefghijklmnop")
    overlays = OverlayPaths({"b": [OverlayMount("/netns/1-abcdefghij", "abcdefghij")]})
    assert describe_last_hop(result, seen, {"db": target}, overlays) == sentence


def test_host_in_large_fleet_probes_only_next_few_hosts_but_covers_each_of_its_networks():
    hosts = tuple(Host(f"h{n}") for n in range(100))
    networks = {host.name: {"all"} for host in hosts} | {name: {"all", "rare"} for name in ("h95", "h50")}
    ring = [f"h{n % 100}" for n in range(96, 96 + MAX_PROBED_HOSTS)]
    assert select_probed_hosts(ProbeSettings("h95", hosts), networks) == [*ring, "h50"]
