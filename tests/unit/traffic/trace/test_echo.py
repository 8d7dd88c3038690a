"""Tests how the results of echo requests are read, also if their lines make no sense."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from overweave.traffic.trace.echo import NOT_SENT_MESSAGE, EchoCount, EchoReport, EchoResult


def parse_echo_lines(*lines):
    report = EchoReport()
    for line in lines:
        report.read(line.split())
    return report.to_result(1450)


def test_ping_check_fully_passes_when_small_and_mtu_sized_pings_are_answered():
    found = parse_echo_lines("echo small 3 3 0.124 -", "echo full 1 1 0.160 -")
    assert found == EchoResult(EchoCount(3, 3, 0.124), EchoCount(1, 1, 0.16), 1450)
    assert found.answered
    assert found.all_sizes_answered


def test_echo_reports_mtu_error_when_only_small_pings_return():
    found = parse_echo_lines("echo small 3 3 0.1 -", "echo full 4 0 - EMSGSIZE", "refused 3 4 10.0.0.9 1400")
    assert found.answered
    assert not found.all_sizes_answered
    assert found.full.errno == "EMSGSIZE"
    assert found.refusals == ("10.0.0.9 says: the packet is too large, 1400 bytes at the most",)


def test_unanswered_echo_lists_first_two_distinct_icmp_errors():
    found = parse_echo_lines(
        "echo small 5 0 - -",
        "echo full 4 0 - -",
        *["refused 3 1 10.0.0.1 0"] * 2,
        "refused 3 77 10.0.0.2 0",
        "refused 3 13 10.0.0.3 0",
        "refused 3 0 10.0.0.4 0",
    )
    assert not found.answered
    assert found.refusals == (
        "10.0.0.1 says: host unreachable: nobody answers ARP for the address",
        "10.0.0.2 says: unreachable",
    )


@given(st.lists(st.text().filter(str.split)))
def test_ping_is_reported_as_not_sent_when_output_has_no_valid_packet_counts(lines):
    assert parse_echo_lines("echo small 3 3 0.1 - and more", *lines).problem == NOT_SENT_MESSAGE
