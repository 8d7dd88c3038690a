"""A trace between containers that a policy separates."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.cli.report.test_trace import BROKEN, printed
from tests.unit.networks.trace.sides import end, side
from tests.unit.networks.trace.test_build import DEAD, OK, traced

from overweave.agent.policy import terms_of
from overweave.agent.routed_config import Config, Member
from overweave.backends.routed.trace import RoutedCarrier
from overweave.cli.report import trace_data
from overweave.cli.report.trace_text import verdict
from overweave.inventory.load import parse_fleet
from overweave.networks.trace.build import with_capture
from overweave.networks.trace.capture import Capture
from overweave.networks.trace.echo import NOT_SENT, Count, Echo
from overweave.networks.trace.policy import with_pings, with_port
from overweave.networks.trace.port import Port, PortCheck
from overweave.overlay.syn_probes import CLOSED, OPEN

CONFIG = Config("overweave", "10.211.0.0/16", "", 24, "vxlan", 8472, 1450, 1, (Member(0, "a", "10.0.0.1"),))
TO_DB = "{to: {label: role=db}, allow: [{from: {name: web}, ports: [tcp/5432]}]}"


def judged(trace, rules=TO_DB, port=0, **probe):
    policy = parse_fleet(f"hosts: [a]\npolicy: [{rules}]\n").policy
    ends = [
        end(n, side(n, carrier=RoutedCarrier(CONFIG, policy)), terms=terms_of(name, {"role": name}))
        for n, name in ((1, "web"), (2, "db"))
    ]
    trace = with_pings(trace, *ends)
    return with_port(trace, PortCheck(Port(port), "10.211.0.2", **probe), *ends) if port else trace


def test_a_dropped_ping_names_the_rule_and_the_port_to_try():
    trace = judged(traced(DEAD, OK))
    assert not trace.ok
    assert (
        verdict(trace)
        == "the policy drops the ping, by rule 1; it allows tcp/5432: try that with --port 5432"
    )
    assert "rule 1 (label role=db) limits the ingress of db on host2" in " ".join(printed(trace).split())
    assert trace_data.trace(trace)["policy"] == [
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


def test_the_allowed_ports_are_those_that_both_ends_allow():
    egress = "{from: {name: web}, allow: [{ports: [tcp/80-90, tcp/91, tcp/5432, udp]}]}"
    ingress = "{to: {}, allow: [{ports: [tcp/85-100, udp]}, {from: {name: other}, ports: [tcp/80]}]}"
    there, back = judged(traced(DEAD, DEAD), f"{ingress}, {egress}").forbidden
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
def test_without_pings_the_port_decides(port, probe, ok, words):
    trace = judged(traced(DEAD, OK), port=port, **probe)
    assert trace.ok == ok
    assert words in verdict(trace)


def test_a_target_that_may_not_call_back_is_no_fault():
    assert judged(traced(OK, DEAD), "{from: {name: db}, allow: []}").ok


def test_a_forbidden_ping_that_arrives_is_a_fault():
    trace = judged(traced(OK, OK))
    assert not trace.ok
    assert "the ping arrives although the policy forbids it" in verdict(trace)


@pytest.mark.parametrize(
    "trace",
    [
        BROKEN,
        traced(Echo(Count(0, 0), Count(0, 0), 1450, problem=NOT_SENT), OK),
        traced(replace(DEAD, refusals=("10.211.0.1 says: host unreachable",)), OK),
    ],
)
def test_a_loss_with_another_reason_is_not_put_down_to_the_policy(trace):
    assert judged(trace) == trace


def test_a_capture_marks_no_hop_for_a_packet_that_the_policy_drops():
    lost, nothing_seen = traced(DEAD, OK), Capture((), {})
    assert with_capture(lost, nothing_seen, 8472).broken
    assert not with_capture(judged(lost), nothing_seen, 8472).broken
