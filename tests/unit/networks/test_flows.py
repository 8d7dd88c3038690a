"""From flows to a policy. What hosts report: tests/lab/test_flows.py."""

from __future__ import annotations

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.agent.test_policy import CONFIG
from tests.unit.agent.test_routed_names import JSON

from overweave.agent.policy import EGRESS, INGRESS, PROJECT_LABEL, SERVICE_LABEL, Policy, terms_of
from overweave.cli.report import flows as report
from overweave.inventory.load import parse_fleet
from overweave.networks.flows.gather import decode
from overweave.networks.flows.model import CONTAINER, HIDDEN, HOST, OUTSIDE, Flow, Flows, Party

WORDS = st.sampled_from(("no", "null", "Null", "1.10", "1e3", "0x1f", "2001-01-01", "a" * 2000)) | st.text()
FLOW = ["10.211.1.2", "10.211.1.3", "tcp", 80, 2, 1, 3, ""]


def container(name, number, labels=None):
    return Party(CONTAINER, name, f"10.211.1.{number}", "host1", terms_of(name, labels or {}))


def suggested(*flows):
    text = report.policy(Flows("net", flows, (), {"host2": "it said\npolicy: []"}), {})
    return Policy(parse_fleet(f"hosts: [host1, host2]\n{text}").policy, CONFIG)


@given(WORDS, WORDS)
def test_any_labels_give_a_policy_that_allows_just_the_flow(project, service):
    db = container("null", 2, {PROJECT_LABEL: project, SERVICE_LABEL: service})
    web, other = container("007", 3), container("other", 4)
    policy = suggested(Flow(web, db, "tcp", 5432))
    tried = [Flow(a, b, "tcp", port) for a, b in ((web, db), (db, web), (other, db)) for port in (5432, 5433)]
    assert [flow for flow in tried if not flow.judged(policy).denial] == tried[:1]


def test_each_kind_of_end_gets_a_rule_that_matches_it():
    web = container("web", 2)
    gateway = Party(HOST, "host2", "10.211.2.1", by_name=(INGRESS, EGRESS))
    host = Party(HOST, "host2", "10.0.0.2", by_name=(EGRESS,))
    outside = Party(OUTSIDE, "2001:db8::1", "2001:db8::1"), Party(OUTSIDE, "0.0.0.0/0", "8.1.1.1")
    others = list(enumerate((gateway, host, *outside), 1))
    flows = [Flow(*pair, "udp", port) for port, it in others for pair in ((web, it), (it, web))]
    flows += [Flow(Party(HIDDEN, "docker-proxy", ""), web, "tcp", 80)]
    policy = suggested(*flows)
    assert [flow for flow in flows if flow.judged(policy).denial] == []
    assert all(Flow(flow.client, flow.server, "udp", 9).judged(policy).denial for flow in flows)


def test_more_ports_than_one_entry_takes_and_a_protocol_without_a_name_in_rules():
    a, b = container("a", 2), container("b", 3)
    policy = suggested(*(Flow(a, b, "udp", port) for port in range(2, 2500, 2)), Flow(b, a, "sctp", 9))
    assert [port for port in (2, 3, 2498, 2500) if Flow(a, b, "udp", port).judged(policy).denial] == [3, 2500]
    assert not Flow(b, a, "sctp", 9).judged(policy).denial


@pytest.mark.parametrize(
    ("at", "value"), [(0, ""), (1, "docker-proxy"), (2, "tcp\n"), (3, 65536), (4, "2"), (5, 3), (7, "::1")]
)
def test_a_flow_that_makes_no_sense_is_refused(at, value):
    assert decode([[], [FLOW], [], 0]).flows
    with pytest.raises(ValueError, match="no list of flows"):
        decode([[], [[*FLOW[:at], value, *FLOW[at + 1 :]]], [], 0])


@given(JSON, JSON, JSON)
def test_no_answer_raises_another_error(owner, flow, count):
    with contextlib.suppress(ValueError):
        decode([[owner], [flow], [], count])
