"""Policies suggested from observed flows. tests/lab/test_flows.py covers what hosts report."""

from __future__ import annotations

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.agent.model.test_policy import CONFIG
from tests.unit.agent.routed.test_names import JSON

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.policy import EGRESS, INGRESS, Policy, build_container_terms
from overweave.agent.tools.flows import FlowRequestHandler
from overweave.checks.probing.answers import decode_answer
from overweave.cli.report.networks import flows as report
from overweave.inventory.load import parse_fleet
from overweave.traffic.flows.gather import require_valid_report
from overweave.traffic.flows.model import CONTAINER, HIDDEN, HOST, OUTSIDE, Flow, FlowParty, NetworkFlows

LABEL_VALUES = (
    st.sampled_from(("no", "null", "Null", "1.10", "1e3", "0x1f", "2001-01-01", "a" * 2000)) | st.text()
)
FLOW = ["10.211.1.2", "10.211.1.3", "tcp", 80, 2, 1, 3, ""]


def make_container_party(name, number, labels=None):
    return FlowParty(
        CONTAINER, name, f"10.211.1.{number}", "host1", build_container_terms(name, labels or {})
    )


def suggest_and_parse_policy(*flows):
    text = report.format_suggested_policy(
        NetworkFlows("net", flows, (), {"host2": "it said\npolicy: []"}), {}
    )
    return Policy(parse_fleet(f"hosts: [host1, host2]\n{text}").policy, CONFIG)


@given(LABEL_VALUES, LABEL_VALUES)
def test_suggested_policy_allows_only_observed_flow_for_any_labels(project, service):
    db = make_container_party("null", 2, {PROJECT_LABEL: project, SERVICE_LABEL: service})
    web, other = make_container_party("007", 3), make_container_party("other", 4)
    policy = suggest_and_parse_policy(Flow(web, db, "tcp", 5432))
    tried = [Flow(a, b, "tcp", port) for a, b in ((web, db), (db, web), (other, db)) for port in (5432, 5433)]
    assert [flow for flow in tried if not flow.with_policy_verdict(policy).denial] == tried[:1]


def test_suggested_policy_allows_observed_flows_with_hosts_external_ips_and_docker_proxy():
    web = make_container_party("web", 2)
    gateway = FlowParty(HOST, "host2", "10.211.2.1", by_name=(INGRESS, EGRESS))
    host = FlowParty(HOST, "host2", "10.0.0.2", by_name=(EGRESS,))
    outside = FlowParty(OUTSIDE, "2001:db8::1", "2001:db8::1"), FlowParty(OUTSIDE, "0.0.0.0/0", "8.1.1.1")
    others = list(enumerate((gateway, host, *outside), 1))
    flows = [Flow(*pair, "udp", port) for port, it in others for pair in ((web, it), (it, web))]
    flows += [Flow(FlowParty(HIDDEN, "docker-proxy", ""), web, "tcp", 80)]
    policy = suggest_and_parse_policy(*flows)
    assert [flow for flow in flows if flow.with_policy_verdict(policy).denial] == []
    assert all(Flow(flow.client, flow.server, "udp", 9).with_policy_verdict(policy).denial for flow in flows)


def test_suggested_policy_covers_long_port_lists_and_sctp():
    a, b = make_container_party("a", 2), make_container_party("b", 3)
    policy = suggest_and_parse_policy(
        *(Flow(a, b, "udp", port) for port in range(2, 2500, 2)), Flow(b, a, "sctp", 9)
    )
    assert [
        port for port in (2, 3, 2498, 2500) if Flow(a, b, "udp", port).with_policy_verdict(policy).denial
    ] == [3, 2500]
    assert not Flow(b, a, "sctp", 9).with_policy_verdict(policy).denial


def decode_flow_report(value):
    return require_valid_report(decode_answer(FlowRequestHandler.read_flows, value))


@pytest.mark.parametrize(
    ("at", "value"), [(0, ""), (1, "docker-proxy"), (2, "tcp\n"), (3, 65536), (4, "2"), (5, 3), (7, "::1")]
)
def test_decode_refuses_flow_with_invalid_field(at, value):
    assert decode_flow_report([[], [FLOW], [], 0]).flows
    with pytest.raises(ValueError, match=r"no list of flows|makes no sense"):
        decode_flow_report([[], [[*FLOW[:at], value, *FLOW[at + 1 :]]], [], 0])


@given(JSON, JSON, JSON)
def test_decoding_arbitrary_json_raises_only_value_error(owner, flow, count):
    with contextlib.suppress(ValueError):
        decode_flow_report([[owner], [flow], [], count])
