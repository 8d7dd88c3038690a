"""The choice of probes that verify a policy. tests/lab/test_policy_check.py runs them on hosts."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
from tests import policy_model
from tests.policy_model import Party
from tests.unit.agent.model.test_policy import CONFIG, parse_rules

from overweave.agent.check.expectations import UNTESTED, DeployedPolicy, PolicyExpectations
from overweave.agent.check.grace import get_result_key
from overweave.agent.check.rounds import _restrict_to_allowed_ports
from overweave.agent.check.trial_rounds import ROLLOUT_SECONDS, PolicyTrialPlanner
from overweave.agent.check.trials import choose_round_trials, choose_tcp_trials
from overweave.agent.model.policy import Policy, build_container_terms, format_policy_file
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.agent.model.records import Endpoint

WEB_TO_DB = [
    {"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/5432", "udp/53"]}]},
    {"from": {"label": "role=db"}, "allow": [{"to": {"range": "192.0.2.0/24"}, "ports": ["tcp/443"]}]},
]


def make_expectations(policy):
    return PolicyExpectations(Policy(parse_rules(policy), CONFIG))


def make_endpoint(expected, name, host=1, number=2, ports=(), **labels):
    terms = expected.filter_selector_terms(build_container_terms(name, labels))
    address = f"10.211.{host}.{number}"
    return Endpoint(
        name,
        f"host{host}",
        name,
        name,
        network=CONFIG.network,
        address=address,
        ports=ports,
        policy=expected.digest,
        terms=terms,
    )


def make_per_container_policy(count):
    """Return the expectations for 1,000 rules, one per container name, and ``count`` containers split over
    two hosts."""
    allow = [[{"from": {"name": f"c{n + 1}"}, "ports": [f"tcp/{1000 + n}"]}] for n in range(1000)]
    expected = make_expectations(
        [{"to": {"name": f"c{n}"}, "allow": entries} for n, entries in enumerate(allow)]
    )
    ends = [make_endpoint(expected, f"c{n}", 1 + n % 2, 2 + n // 2, (80,)) for n in range(count)]
    return expected, ends[::2], ends[1::2]


@pytest.mark.parametrize("seed", range(20))
def test_policy_probes_match_reference_model_and_cover_every_selected_container(seed):
    random = Random(seed)
    written = policy_model.random_policy(random, ["c0", "c1"], ["host1", "host2"], ["10.0.0.0/8"])
    expected, labels = make_expectations(written), [policy_model.random_labels(random) for _ in range(16)]
    ends = [
        make_endpoint(expected, f"c{n}", 1 + n % 2, 2 + n, (81, 82), **container_labels)
        for n, container_labels in enumerate(labels)
    ]
    parties = {
        end.id: Party(end.id, end.address, container_labels)
        for end, container_labels in zip(ends, labels, strict=True)
    }
    host, local = expected.host("host1"), ends[::2]
    parties[host.id] = Party("", host.address, host="host1")

    def allows(client, server, port, protocol="tcp"):
        return policy_model.is_allowed(
            written, CONFIG.ranges, parties[client.id], parties[server.id], protocol, port
        )

    chosen = list(choose_round_trials(expected, host, local, ends[1::2], None))
    assert all(
        allows(t.client, t.server, port, t.protocol) != bool(t.denial) for t in chosen for port in t.ports
    )
    pairs = {(t.client.terms, t.server.terms, t.server.host) for t in chosen if t.client is not host}
    assert pairs >= {(a.terms, b.terms, b.host) for a in local for b in ends if a != b}
    for container in (end for end in local if end.terms):
        if not allows(host, container, 81):
            assert any(t.denial and t.server == container for t in chosen)
        if not allows(container, host, 9):
            assert any(t.denial and t.client == container for t in chosen)
        if any(allows(container, other, 81) for other in ends[1::2]):
            assert any(not t.denial and t.client == container for t in chosen)
        if allows(host, container, 81):
            assert any(not t.denial and t.server == container for t in chosen)


def test_policy_probes_try_listening_ports_ports_named_in_rules_and_port_9():
    expected = make_expectations(WEB_TO_DB)
    web, db = (
        make_endpoint(expected, "web", ports=(80, 81), role="web"),
        make_endpoint(expected, "db", ports=(22,), role="db"),
    )

    def ports(client, server):
        return {trial.ports: trial.direction for trial in choose_tcp_trials(expected, client, server)}

    assert ports(web, db) == {(22,): "to", (5432,): "", (9,): "to"}
    assert ports(db, web) == {(80,): "from", (81,): "from", (443,): "from", (9,): "from"}
    assert ports(expected.host("host1"), web) == {(80, 81): ""}
    assert (ports(web, expected.host("host1")), ports(db, expected.host("host1"))) == ({}, {(9,): "from"})


def test_egress_policy_is_not_probed_for_ping_dns_or_in_network_targets():
    expected = make_expectations(WEB_TO_DB)
    db = make_endpoint(expected, "db", role="db")
    assert expected.find_outbound_denial(db, "192.0.2.1", 443) is None
    assert expected.find_outbound_denial(db, "192.0.2.1", 80).numbers == (2,)
    for address, port in (("192.0.2.1", 0), ("192.0.2.1", 53), ("10.211.2.7", 443)):
        assert expected.find_outbound_denial(db, address, port) is UNTESTED
    assert (
        expected.can_query_name_servers(db, ["127.0.0.11"]),
        expected.can_query_name_servers(db, ["192.0.2.1"]),
    ) == (True, False)


@pytest.mark.parametrize(
    ("address", "proxy", "numbers"),
    [("10.0.0.1", True, (1,)), ("127.0.0.1", True, None), ("127.0.0.1", False, (1,)), ("fd00::1", True, ())],
)
def test_rule_allowing_a_host_covers_published_port_only_via_loopback_docker_proxy(address, proxy, numbers):
    expected = make_expectations([{"to": {"name": "db"}, "allow": [{"from": {"host": "host1"}}]}])
    denial = expected.find_published_port_denial(make_endpoint(expected, "db"), 5432, address, lambda: proxy)
    assert (denial and denial.numbers) == numbers


def test_number_of_policy_probes_per_round_is_bounded_with_1000_rules():
    expected, local, others = make_per_container_policy(500)
    for turn, max_pairs in ((7, 100), (None, 250 + 2 * 256)):
        chosen = list(choose_round_trials(expected, expected.host("host1"), local, others, turn))
        assert 50 < len({(trial.client, trial.server) for trial in chosen}) <= max_pairs
        assert max(Counter((trial.client, trial.server) for trial in chosen).values()) <= 5
    assert {trial.server for trial in chosen if trial.denial} >= set(local)


def test_monitor_rotates_through_all_pairs_and_repeats_failing_pair():
    expected, local, others = make_per_container_policy(14)
    rounds = PolicyTrialPlanner("host1", in_turns=True)

    def planned(*failing):
        listings = Listing(tuple(local)), [Listing(tuple(others))]
        return {get_result_key(probe.subject) for probe in rounds.plan(expected, *listings, failing)}

    first, *later = (planned() for _ in range(3))
    assert {key[1:3] for key in first.union(*later)} >= {
        (a.id, b.id) for a in local for b in local + others if a != b
    }
    failing = min(first - later[0])
    assert all(failing in planned(failing) for _ in range(5))


def test_peer_with_different_policy_is_not_probed_and_is_reported_after_grace_period():
    expected, rounds = make_expectations(WEB_TO_DB), PolicyTrialPlanner("host1", in_turns=True)
    local, far = (
        Listing((make_endpoint(expected, "web", role="web"),)),
        make_endpoint(expected, "db", 2, role="db"),
    )
    same, other = ({"host2": Listing((far._replace(policy=digest),))} for digest in (expected.digest, ""))
    assert "db" in {probe.subject.target for probe in rounds.plan(expected, local, same.values(), ())}
    assert "db" not in {probe.subject.target for probe in rounds.plan(expected, local, other.values(), ())}
    late = ROLLOUT_SECONDS + 1
    seen = [
        rounds.find_policy_mismatches(local, *arguments)
        for arguments in ((other, 0), (other, late), (same, late), (other, late))
    ]
    assert [[result.target_host for result in results] for results in seen] == [[], ["host2"], [], []]


def test_container_matching_no_rule_is_probed_only_if_its_host_has_the_same_policy():
    expected = make_expectations(WEB_TO_DB)
    source, target = make_endpoint(expected, "cache"), make_endpoint(expected, "db", 2)
    assert _restrict_to_allowed_ports(expected, source, target) == target
    assert _restrict_to_allowed_ports(expected, source, target._replace(policy="")) is None


def test_container_list_for_peers_has_only_labels_used_by_policy_even_long_ones():
    expected = make_expectations([{"to": {"label": "k=" + "v" * 998}, "allow": []}])
    listing = Listing((make_endpoint(expected, "db", k="v" * 998, token="secret"),))
    assert [len(term) for term in listing.endpoints[0].terms] == [1006]
    assert Listing.decode(load_json_text(encode_json_word(listing))) == listing


def test_deployed_policy_is_cached_and_follows_file_changes(tmp_path):
    policy, config = tmp_path / "policy.json", tmp_path / "config.json"
    config.write_text(CONFIG.text())
    deployed = DeployedPolicy(str(policy), str(config))
    assert (deployed.read(), deployed.changed) == (None, float("-inf"))
    policy.write_text(format_policy_file(parse_rules(WEB_TO_DB)))
    assert deployed.read() is deployed.read()
    assert (
        deployed.read().digest
        == make_expectations(WEB_TO_DB).digest
        != make_expectations(WEB_TO_DB[:1]).digest
    )
    first = deployed.changed
    policy.unlink()
    assert deployed.read() is None
    assert float("-inf") < first < deployed.changed
