"""A trace between containers that a policy separates."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.cli.report.trace.test_trace import BROKEN_TRACE, render_trace_text
from tests.unit.traffic.trace.sides import make_side, make_trace_end
from tests.unit.traffic.trace.test_build import ECHO_LOST, ECHO_OK, make_trace

from overweave.agent.model.policy import build_container_terms
from overweave.agent.model.routed_config import RoutedConfig, RoutedMember
from overweave.agent.probe.syn import CLOSED, OPEN
from overweave.backends.routed.trace import RoutedCarrier
from overweave.cli.report.trace import trace_data
from overweave.cli.report.trace.trace_text import format_trace_verdict
from overweave.inventory.load import parse_fleet
from overweave.traffic.trace.build import add_capture_results
from overweave.traffic.trace.capture import Capture
from overweave.traffic.trace.echo import NOT_SENT_MESSAGE, EchoCount, EchoResult
from overweave.traffic.trace.policy import add_ping_verdicts, add_port_verdict
from overweave.traffic.trace.port import Port, PortCheck

CONFIG = RoutedConfig(
    "overweave", "10.211.0.0/16", "", 24, "vxlan", 8472, 1450, 1, (RoutedMember(0, "a", "10.0.0.1"),)
)
TO_DB = "{to: {label: role=db}, allow: [{from: {name: web}, ports: [tcp/5432]}]}"


def apply_policy_to_trace(trace, rules=TO_DB, port=0, **probe):
    policy = parse_fleet(f"hosts: [a]\npolicy: [{rules}]\n").policy
    ends = [
        make_trace_end(
            n,
            make_side(n, carrier=RoutedCarrier(CONFIG, policy)),
            terms=build_container_terms(name, {"role": name}),
        )
        for n, name in ((1, "web"), (2, "db"))
    ]
    trace = add_ping_verdicts(trace, *ends)
    return add_port_verdict(trace, PortCheck(Port(port), "10.211.0.2", **probe), *ends) if port else trace


def test_trace_names_policy_rule_that_drops_ping_and_suggests_an_allowed_port():
    trace = apply_policy_to_trace(make_trace(ECHO_LOST, ECHO_OK))
    assert not trace.ok
    assert (
        format_trace_verdict(trace)
        == "the policy drops the ping, by rule 1; it allows tcp/5432: try that with --port 5432"
    )
    assert "rule 1 (label role=db) limits the ingress of db on host2" in " ".join(
        render_trace_text(trace).split()
    )
    assert trace_data.trace_to_json(trace)["policy"] == [
        {
            "from": "web on host1",
            "to": "db on host2",
            "packet": "icmp",
            "dropped": True,
            "direction": "ingress",
            "rules": [{"number": 1, "selector": "label role=db"}],
            "allowed": ["tcp/5432"],
        }
    ]


def test_listed_ports_are_intersection_of_sender_egress_and_receiver_ingress_rules():
    egress = "{from: {name: web}, allow: [{ports: [tcp/80-90, tcp/91, tcp/5432, udp]}]}"
    ingress = "{to: {}, allow: [{ports: [tcp/85-100, udp]}, {from: {name: other}, ports: [tcp/80]}]}"
    there, back = apply_policy_to_trace(make_trace(ECHO_LOST, ECHO_LOST), f"{ingress}, {egress}").forbidden
    assert (there.direction, there.rules[0].number, there.allowed) == ("egress", 2, ("tcp/85-91", "udp"))
    assert (back.direction, back.rules[0].number, back.allowed) == ("ingress", 1, ("tcp/85-100", "udp"))


@pytest.mark.parametrize(
    ("port", "probe", "ok", "words"),
    [
        (5432, {"arrives": True, "answer": OPEN}, True, "TCP 5432 arrives, and a program listens"),
        (5432, {"arrives": True, "answer": CLOSED}, False, "the network works, but at TCP 5432 nothing"),
        (5432, {"arrives": False}, False, "the policy allows TCP 5432, but it does not pass"),
        (22, {"arrives": False}, False, "the policy drops tcp/22, by rule 1"),
        (22, {"problem": "no Python"}, False, "TCP 22 could not be checked"),
        (22, {"arrives": True, "answer": OPEN}, False, "tcp/22 arrives although the policy forbids it"),
    ],
)
def test_port_probe_decides_verdict_when_policy_drops_pings(port, probe, ok, words):
    trace = apply_policy_to_trace(make_trace(ECHO_LOST, ECHO_OK), port=port, **probe)
    assert trace.ok == ok
    assert words in format_trace_verdict(trace)


def test_trace_is_ok_when_policy_drops_only_reverse_ping():
    assert apply_policy_to_trace(make_trace(ECHO_OK, ECHO_LOST), "{from: {name: db}, allow: []}").ok


def test_a_forbidden_ping_that_arrives_is_a_fault():
    trace = apply_policy_to_trace(make_trace(ECHO_OK, ECHO_OK))
    assert not trace.ok
    assert "the ping arrives although the policy forbids it" in format_trace_verdict(trace)


@pytest.mark.parametrize(
    "trace",
    [
        BROKEN_TRACE,
        make_trace(EchoResult(EchoCount(0, 0), EchoCount(0, 0), 1450, problem=NOT_SENT_MESSAGE), ECHO_OK),
        make_trace(replace(ECHO_LOST, refusals=("10.211.0.1 says: host unreachable",)), ECHO_OK),
    ],
)
def test_loss_with_other_cause_is_not_blamed_on_policy(trace):
    assert apply_policy_to_trace(trace) == trace


def test_packet_capture_reports_no_broken_hop_when_policy_drops_packet_on_purpose():
    lost, nothing_seen = make_trace(ECHO_LOST, ECHO_OK), Capture((), {})
    assert add_capture_results(lost, nothing_seen, 8472).broken
    assert not add_capture_results(apply_policy_to_trace(lost), nothing_seen, 8472).broken
