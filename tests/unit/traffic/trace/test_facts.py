"""Tests how routes, sockets and the advertised address of a host are read."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.remote.facts.net.test_namespaces import CAPTURED, OVERLAY, parse_output

from overweave.remote.facts.net.namespaces import HOST_NAMESPACE
from overweave.traffic.trace.facts import PathHost, RouteTo, parse_advertised, parse_route, parse_udp_ports

NAMESPACES = parse_output(CAPTURED)


@pytest.mark.parametrize(
    ("stdout", "stderr", "found"),
    [
        (
            '[{"dst":"10.96.0.12","dev":"eth0","prefsrc":"10.96.0.11","flags":[],"uid":0,"cache":[]}]',
            "",
            RouteTo("eth0", "", "10.96.0.11"),
        ),
        (
            '[{"dst":"8.8.8.8","gateway":"10.96.0.1","dev":"eth0","prefsrc":"10.96.0.11"}]',
            "",
            RouteTo("eth0", "10.96.0.1", "10.96.0.11"),
        ),
        (
            '[{"type":"local","dst":"10.96.0.11","dev":"lo","prefsrc":"10.96.0.11"}]',
            "",
            RouteTo("lo", "", "10.96.0.11", local=True),
        ),
        ("", "RTNETLINK answers: Invalid argument\n", RouteTo("", "", "", problem="Invalid argument")),
        ("", "", RouteTo("", "", "", problem="there is no answer")),
        ("[{}]", "", RouteTo("", "", "", problem="there is no answer")),
        ("[" * 5000, "", RouteTo("", "", "", problem="there is no answer")),
    ],
)
def test_route_lookup_output_parses_to_route_or_problem(stdout, stderr, found):
    assert parse_route(stdout, stderr) == found


@given(st.text(), st.text())
def test_arbitrary_ip_route_output_parses_to_either_an_interface_or_an_error(stdout, stderr):
    found = parse_route(stdout, stderr)
    assert bool(found.device) != bool(found.problem)


def test_local_ports_are_parsed_from_socket_table():
    table = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
  123: 00000000:12B5 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 45 2 0000 0
 9123: 0B00600A:0035 00000000:12B6 07 00000000:00000000 00:00000000 00000000     0        0 46 2 0000 0
  sl  local_address                         remote_address                        st tx_queue
   17: 00000000000000000000000000000000:1F0A 00000000000000000000000000000000:0000 07 00000000:00000000
"""
    assert parse_udp_ports(table) == {4789, 53, 7946}
    assert parse_udp_ports("nonsense: 12B5") == frozenset()


@pytest.mark.parametrize(
    ("value", "address"),
    [
        ("10.0.0.1:2376", "10.0.0.1"),
        ("eth0:2376", "10.96.0.11"),
        ("eth0", "10.96.0.11"),
        ("eth9:2376", ""),
        ("", ""),
    ],
)
def test_advertise_setting_resolves_to_ip_address(value, address):
    assert parse_advertised(value, NAMESPACES[HOST_NAMESPACE]) == address


def test_traced_host_exposes_its_ip_addresses_and_defaults_to_vxlan_port_4789():
    side = PathHost("host1", NAMESPACES[HOST_NAMESPACE], NAMESPACES[OVERLAY], {}, "10.96.0.11")
    assert {"10.96.0.11", "172.17.0.1"} <= side.addresses
    assert side.port == 4789
    assert PathHost("host1", None, None, {}, "").port == 4789
