"""Which probes prove a policy. What they find on hosts: tests/lab/test_policy_check.py."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
from tests import policy_model
from tests.policy_model import Party
from tests.unit.agent.test_policy import CONFIG, rules_of

from overweave.agent.expectations import UNTESTED, Deployed, Expectations
from overweave.agent.grace import identity
from overweave.agent.policy import Policy, policy_text, terms_of
from overweave.agent.records import Endpoint, Listing, encode, parse
from overweave.agent.rounds import _as_allowed
from overweave.agent.trial_rounds import ROLLOUT_SECONDS, TrialRounds
from overweave.agent.trials import between, trials

WEB_TO_DB = [
    {"to": {"label": "role=db"}, "allow": [{"from": {"label": "role=web"}, "ports": ["tcp/5432", "udp/53"]}]},
    {"from": {"label": "role=db"}, "allow": [{"to": {"range": "192.0.2.0/24"}, "ports": ["tcp/443"]}]},
]


def expecting(policy):
    return Expectations(Policy(rules_of(policy), CONFIG))


def endpoint(expected, name, host=1, number=2, ports=(), **labels):
    terms = expected.terms(terms_of(name, labels))
    at = f"10.211.{host}.{number}"
    return Endpoint(
        name, f"host{host}", name, name, address=at, ports=ports, policy=expected.digest, terms=terms
    )


def each_by_name(count):
    """A rule for each container, and these containers on two hosts."""
    allow = [[{"from": {"name": f"c{n + 1}"}, "ports": [f"tcp/{1000 + n}"]}] for n in range(1000)]
    expected = expecting([{"to": {"name": f"c{n}"}, "allow": its} for n, its in enumerate(allow)])
    ends = [endpoint(expected, f"c{n}", 1 + n % 2, 2 + n // 2, (80,)) for n in range(count)]
    return expected, ends[::2], ends[1::2]


@pytest.mark.parametrize("seed", range(20))
def test_verdicts_are_the_models_and_each_container_and_pair_of_groups_has_one(seed):
    random = Random(seed)
    written = policy_model.random_policy(random, ["c0", "c1"], ["host1", "host2"], ["10.0.0.0/8"])
    expected, labels = expecting(written), [policy_model.random_labels(random) for _ in range(16)]
    ends = [endpoint(expected, f"c{n}", 1 + n % 2, 2 + n, (81, 82), **its) for n, its in enumerate(labels)]
    parties = {end.id: Party(end.id, end.address, its) for end, its in zip(ends, labels, strict=True)}
    host, own = expected.host("host1"), ends[::2]
    parties[host.id] = Party("", host.address, host="host1")

    def allows(client, server, port, protocol="tcp"):
        return policy_model.allows(
            written, CONFIG.ranges, parties[client.id], parties[server.id], protocol, port
        )

    chosen = list(trials(expected, host, own, ends[1::2], None))
    assert all(
        allows(t.client, t.server, port, t.protocol) != bool(t.denial) for t in chosen for port in t.ports
    )
    pairs = {(t.client.terms, t.server.terms, t.server.host) for t in chosen if t.client is not host}
    assert pairs >= {(a.terms, b.terms, b.host) for a in own for b in ends if a != b}
    for one in (end for end in own if end.terms):
        if not allows(host, one, 81):
            assert any(t.denial and t.server == one for t in chosen)
        if not allows(one, host, 9):
            assert any(t.denial and t.client == one for t in chosen)
        if any(allows(one, other, 81) for other in ends[1::2]):
            assert any(not t.denial and t.client == one for t in chosen)
        if allows(host, one, 81):
            assert any(not t.denial and t.server == one for t in chosen)


def test_the_ports_of_a_pair():
    expected = expecting(WEB_TO_DB)
    web, db = (
        endpoint(expected, "web", ports=(80, 81), role="web"),
        endpoint(expected, "db", ports=(22,), role="db"),
    )

    def ports(client, server):
        return {trial.ports: trial.direction for trial in between(expected, client, server)}

    assert ports(web, db) == {(22,): "to", (5432,): "", (9,): "to"}
    assert ports(db, web) == {(80,): "from", (81,): "from", (443,): "from", (9,): "from"}
    assert ports(expected.host("host1"), web) == {(80, 81): ""}
    assert (ports(web, expected.host("host1")), ports(db, expected.host("host1"))) == ({}, {(9,): "from"})


def test_a_probe_is_not_sent_if_its_answer_would_prove_nothing():
    expected = expecting(WEB_TO_DB)
    db = endpoint(expected, "db", role="db")
    assert expected.outward(db, "192.0.2.1", 443) is None
    assert expected.outward(db, "192.0.2.1", 80).numbers == (2,)
    for address, port in (("192.0.2.1", 0), ("192.0.2.1", 53), ("10.211.2.7", 443)):
        assert expected.outward(db, address, port) is UNTESTED
    assert (expected.resolves(db, ["127.0.0.11"]), expected.resolves(db, ["192.0.2.1"])) == (True, False)


@pytest.mark.parametrize(
    ("address", "proxy", "numbers"),
    [("10.0.0.1", True, (1,)), ("127.0.0.1", True, None), ("127.0.0.1", False, (1,)), ("fd00::1", True, ())],
)
def test_a_rule_for_a_host_opens_a_published_port_only_through_docker_proxy(address, proxy, numbers):
    expected = expecting([{"to": {"name": "db"}, "allow": [{"from": {"host": "host1"}}]}])
    denial = expected.by_own_host(endpoint(expected, "db"), 5432, address, lambda: proxy)
    assert (denial and denial.numbers) == numbers


def test_a_thousand_rules_take_a_bounded_round():
    expected, own, others = each_by_name(500)
    for turn, most in ((7, 100), (None, 250 + 2 * 256)):
        chosen = list(trials(expected, expected.host("host1"), own, others, turn))
        assert 50 < len({(trial.client, trial.server) for trial in chosen}) <= most
        assert max(Counter((trial.client, trial.server) for trial in chosen).values()) <= 5
    assert {trial.server for trial in chosen if trial.denial} >= set(own)


def test_a_monitor_gets_to_each_pair_in_turn_and_keeps_one_that_fails():
    expected, own, others = each_by_name(14)
    rounds = TrialRounds("host1", in_turns=True)

    def planned(*failing):
        listings = Listing(tuple(own)), [Listing(tuple(others))]
        return {identity(one.subject) for one in rounds.plan(expected, *listings, failing)}

    first, *later = (planned() for _ in range(3))
    assert {key[1:3] for key in first.union(*later)} >= {
        (a.id, b.id) for a in own for b in own + others if a != b
    }
    failing = min(first - later[0])
    assert all(failing in planned(failing) for _ in range(5))


def test_a_host_with_other_rules_is_not_probed_and_is_reported_if_that_lasts():
    expected, rounds = expecting(WEB_TO_DB), TrialRounds("host1", in_turns=True)
    own, far = Listing((endpoint(expected, "web", role="web"),)), endpoint(expected, "db", 2, role="db")
    same, other = ({"host2": Listing((far._replace(policy=digest),))} for digest in (expected.digest, ""))
    assert "db" in {one.subject.target for one in rounds.plan(expected, own, same.values(), ())}
    assert "db" not in {one.subject.target for one in rounds.plan(expected, own, other.values(), ())}
    late = ROLLOUT_SECONDS + 1
    seen = [
        rounds.other_policies(own, *at) for at in ((other, 0), (other, late), (same, late), (other, late))
    ]
    assert [[result.target_host for result in its] for its in seen] == [[], ["host2"], [], []]


def test_container_without_terms_is_probed_only_if_its_host_has_the_same_policy():
    expected = expecting(WEB_TO_DB)
    source, target = endpoint(expected, "cache"), endpoint(expected, "db", 2)
    assert _as_allowed(expected, source, target) == target
    assert _as_allowed(expected, source, target._replace(policy="")) is None


def test_only_the_terms_of_the_policy_leave_a_host_however_long_they_are():
    expected = expecting([{"to": {"label": "k=" + "v" * 998}, "allow": []}])
    listing = Listing((endpoint(expected, "db", k="v" * 998, token="secret"),))
    assert [len(term) for term in listing.endpoints[0].terms] == [1006]
    assert Listing.decode(parse(encode(listing))) == listing


def test_the_hosts_files_are_followed(tmp_path):
    policy, config = tmp_path / "policy.json", tmp_path / "config.json"
    config.write_text(CONFIG.text())
    deployed = Deployed(str(policy), str(config))
    assert (deployed.read(), deployed.changed) == (None, float("-inf"))
    policy.write_text(policy_text(rules_of(WEB_TO_DB)))
    assert deployed.read() is deployed.read()
    assert deployed.read().digest == expecting(WEB_TO_DB).digest != expecting(WEB_TO_DB[:1]).digest
    first = deployed.changed
    policy.unlink()
    assert deployed.read() is None
    assert float("-inf") < first < deployed.changed
