"""Parsing the untrusted output lines of a proof's agent."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.agents import AgentReport


def parse_agent_lines(*lines):
    parsed = AgentReport()
    for line in lines:
        parsed.read(line.split())
    return parsed


def parse_line_verdict(line, check, peer=1):
    return parse_agent_lines(line).get_verdict(check, peer, address="10.0.0.2", mtu=1450)


def test_probe_program_output_is_parsed_into_ports_progress_markers_and_check_results():
    said = parse_agent_lines(
        "ready 40001 40002",
        "connect 1 0.125",
        "dns 1 10.0.0.2",
        "icmp 1 5 5 0.250 -",
        "mtu 1 1",
        "reached 3",
        "light-done",
        "tcp 1 ok",
        "heavy-done",
        "came 2 3",
        "bye",
    )
    assert said.ports == (40001, 40002)
    assert said.stages == {"ready", "light-done", "heavy-done", "bye"}
    assert (said.results["came", 2], said.results["reached", 3], said.failed) == ("3", "", "")
    assert {kind for kind, peer in said.results} == {
        "connect",
        "dns",
        "icmp",
        "mtu",
        "tcp",
        "came",
        "reached",
    }


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("dns 1 10.0.0.2", Verdict(True, "10.0.0.2")),
        ("dns 1 10.0.0.22", Verdict(False, "10.0.0.22")),
        ("dns 1 rcode 3", Verdict(False, "no such name")),
        ("dns 1 rcode 2", Verdict(False, "the resolver failed")),
        ("dns 1 rcode 5", Verdict(False, "refused")),
        ("dns 1 rcode 15", Verdict(False, "rcode 15")),
        ("dns 1 no address", Verdict(False, "no address")),
        ("dns 1 no answer", Verdict(False, "no answer")),
        ("dns 1 ECONNREFUSED", Verdict(False, "refused")),
        ("icmp 1 5 5 0.250 -", Verdict(True, "0.25 ms", 0.25, 0.0)),
        ("icmp 1 25 20 1234.5678 -", Verdict(True, "1.23e+03 ms, 20% lost", 1234.5678, pytest.approx(0.2))),
        ("icmp 1 5 9 0.250 -", Verdict(True, "0.25 ms", 0.25, 0.0)),
        ("icmp 1 25 0 - -", Verdict(False, "no reply to 25 pings", None, 1.0)),
        ("icmp 1 25 0 - EPERM", Verdict(False, "an egress firewall rule forbids it", None, 1.0)),
        ("icmp 1 0 0 0.250 -", Verdict(False, "no reply to 0 pings", None, 1.0)),
        ("mtu 1 1", Verdict(True, "1450")),
        ("mtu 1 0", Verdict(False, "no reply to a packet of 1450 bytes")),
        ("connect 1 0.125", Verdict(True, "0.125 ms", 0.125)),
        ("connect 1 ETIMEDOUT", Verdict(False, "no answer")),
        ("connect 1 ECONNREFUSED", Verdict(False, "refused")),
        ("connect 1 EHOSTUNREACH", Verdict(False, "no route to it, or no neighbour entry")),
        ("connect 1 ENETUNREACH", Verdict(False, "no route to it")),
        ("connect 1 E24", Verdict(False, "E24")),
        ("tcp 1 ok", Verdict(True, "1048576")),
        ("tcp 1 no connection", Verdict(False, "no connection")),
        ("tcp 1 closed", Verdict(False, "closed")),
        ("tcp 1 other bytes came", Verdict(False, "other bytes came")),
        ("tcp 1 stalled after 131072 bytes", Verdict(False, "stalled after 131072 bytes")),
        ("tcp 1 ECONNRESET", Verdict(False, "reset")),
    ],
)
def test_probe_output_line_yields_pass_or_fail_only_for_the_check_and_peer_it_names(line, expected):
    check = line.split()[0]
    assert parse_line_verdict(line, check) == expected
    assert parse_line_verdict(line, check, peer=2) is None
    assert parse_line_verdict(line, "tcp" if check != "tcp" else "dns") is None


def test_agent_failure_reason_is_sanitized_and_truncated():
    assert parse_agent_lines("failed EADDRNOTAVAIL").failed == "EADDRNOTAVAIL"
    assert parse_agent_lines("failed").failed == "it gave no reason"
    why = parse_agent_lines("failed \x1b[31mboom\x07 " + "x" * 9000).failed
    assert why.isprintable()
    assert len(why) == 100


@pytest.mark.parametrize(
    "line",
    [
        "ready 40001",
        "ready 40001 40002 40003",
        "ready 99999 40002",
        "ready 0 40002",
        "ready ٣٣٣٣٣ 40002",
        "ready 400010000 1",
        "dns 1 10.0.0.2 10.0.0.3",
        "dns 1 host.example",
        "dns 1 ٣٣.٣.٣.٣",
        "dns 1 \x1b[31m",
        "dns 1",
        "dns -1 10.0.0.2",
        "dns 1234567 10.0.0.2",
        "icmp 1 5 5 1e999 -",
        "icmp 1 5 5 nan -",
        "icmp 1 5 5 0.25 because",
        "icmp 1 99999 5 0.25 -",
        "mtu 1 2",
        "mtu ٣ 1",
        "connect 1 -1.0",
        "connect 1 0.125 more",
        "tcp 1 okay",
        "tcp 1 stalled after 99999999999 bytes",
        "came 1 1000",
        "came 1 ³",
        "reached x",
        "vxlan 1 ok",
    ],
)
def test_malformed_agent_line_is_ignored(line):
    assert parse_agent_lines(line) == AgentReport()


WORDS = st.sampled_from(
    [
        *("ready", "light-done", "heavy-done", "bye", "failed", "missing", "dns", "icmp", "mtu", "connect"),
        *("tcp", "came", "reached", "1", "0", "5", "999999", "40001", "0.25", "-", "ok", "rcode", "no"),
        *("answer", "EPERM", "10.0.0.2", "stalled", "after", "bytes", "\x1b[31m", "٣", "9" * 20),
    ]
)


@given(st.lists(st.lists(WORDS | st.text(min_size=1), min_size=1)))
def test_arbitrary_agent_output_yields_printable_bounded_report(lines):
    made = AgentReport()
    for words in lines:
        made.read(words)
    verdicts = [made.get_verdict(check, peer, address="10.0.0.2", mtu=1450) for check, peer in made.results]
    shown = [made.failed, *(v.detail for v in verdicts)]
    assert all(text.isprintable() and text.isascii() and len(text) <= 100 for text in shown[1:])
    assert shown[0].isprintable()
    assert all(v.loss is None or 0 <= v.loss <= 1 for v in verdicts)
    assert all(0 <= port < 1 << 16 for port in made.ports)
