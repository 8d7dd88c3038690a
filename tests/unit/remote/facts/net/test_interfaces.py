"""Tests how addresses and routes are read from `ip -json`."""

from __future__ import annotations

import json
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.command import CommandResult
from overweave.core.errors import OverweaveError
from overweave.remote.facts.net.interfaces import Interface, Route, question

CAPTURED = Path(__file__).parents[1] / "captured"


def parse_ip_output(address, route, address6=""):
    return question.parse(
        [
            CommandResult(q, 0, text, "")
            for q, text in zip(question.queries, (address, route, address6), strict=True)
        ]
    )


def test_captured_ip_output_yields_interfaces_and_routes():
    found = parse_ip_output((CAPTURED / "address.json").read_text(), (CAPTURED / "route.json").read_text())
    assert found.all == (
        Interface("lo", 65536, ()),
        Interface("eth0", 1500, (IPv4Interface("10.96.0.11/24"),)),
        Interface("docker0", 1500, (IPv4Interface("172.17.0.1/16"),)),
        Interface("docker_gwbridge", 1500, (IPv4Interface("172.18.0.1/16"),)),
    )
    assert found.routes == (
        Route(IPv4Network("10.96.0.0/24"), "eth0"),
        Route(IPv4Network("172.17.0.0/16"), "docker0"),
        Route(IPv4Network("172.18.0.0/16"), "docker_gwbridge"),
    )
    assert found.named("eth0") == found.find_by_address("10.96.0.11") == found.all[1]
    assert (
        found.named("eth9")
        is found.find_by_address("10.96.0.12")
        is found.find_by_address("127.0.0.1")
        is None
    )


def test_only_global_ipv4_addresses_are_kept_in_kernel_order():
    link = {
        "ifname": "eth1",
        "mtu": 9000,
        "addr_info": [
            {"family": "inet", "local": "10.0.0.2", "prefixlen": 24, "scope": "global", "secondary": True},
            {"family": "inet", "local": "169.254.1.1", "prefixlen": 16, "scope": "link"},
            {"family": "inet6", "local": "fd00::1", "prefixlen": 64, "scope": "global"},
            {"family": "inet", "local": "10.0.0.1", "prefixlen": 32, "scope": "global"},
        ],
    }
    # iproute2 prints an empty object for each link that has no IPv4 address.
    found = parse_ip_output(json.dumps([{}, link]), "[]")
    assert found.all == (
        Interface("eth1", 9000, (IPv4Interface("10.0.0.2/24"), IPv4Interface("10.0.0.1/32"))),
    )


@pytest.mark.parametrize(
    ("raw", "routes"),
    [
        (
            {"dst": "default", "gateway": "10.0.0.1", "dev": "eth0"},
            (Route(IPv4Network("0.0.0.0/0"), "eth0", gateway=True, router=IPv4Address("10.0.0.1")),),
        ),
        (
            {"dst": "10.0.0.0/8", "nexthops": [{"gateway": "10.9.0.1", "dev": "eth1"}, {"dev": "eth2"}]},
            (Route(IPv4Network("10.0.0.0/8"), "eth1", gateway=True, router=IPv4Address("10.9.0.1")),),
        ),
        ({"dst": "default", "nexthops": []}, (Route(IPv4Network("0.0.0.0/0"), ""),)),
        ({"dst": "10.9.8.7", "dev": "tun0"}, (Route(IPv4Network("10.9.8.7/32"), "tun0"),)),
        ({"type": "blackhole", "dst": "10.0.0.0/8"}, ()),
        ({"type": "unreachable", "dst": "default"}, ()),
    ],
)
def test_routes_are_parsed_except_blackhole_and_unreachable(raw, routes):
    assert parse_ip_output("[]", json.dumps([raw])).routes == routes


def test_empty_ip_output_yields_no_interfaces():
    assert parse_ip_output("", "") == parse_ip_output("[]", "[]")


UNKNOWN_OPTION_RESULT = (255, "", 'Option "-json" is unknown, try "ip -help".\n')
OLD_IPROUTE2_MESSAGE = (
    "its `ip` prints no JSON: Overweave needs iproute2 4.17 or later\n  -> upgrade the host's system"
)


@pytest.mark.parametrize(
    ("addresses", "routes", "said"),
    [
        (UNKNOWN_OPTION_RESULT, UNKNOWN_OPTION_RESULT, OLD_IPROUTE2_MESSAGE),
        ((0, "[]", ""), (0, "default via 10.0.0.1 dev eth0 proto dhcp \n", ""), OLD_IPROUTE2_MESSAGE),
        ((0, "[]", ""), (0, "10.0.0.0/24 dev eth0 proto kernel scope link \n", ""), OLD_IPROUTE2_MESSAGE),
        ((127, "", "sh: ip: not found"), (127, "", ""), "ip: not found\n  -> install iproute2"),
    ],
    ids=["4.11", "4.15", "4.15 without a default route", "missing"],
)
def test_iproute2_without_json_output_is_refused(addresses, routes, said):
    answers = zip(question.queries, (addresses, routes, addresses), strict=True)
    with pytest.raises(OverweaveError) as caught:
        question.parse([CommandResult(query, *answer) for query, answer in answers])
    assert said in str(caught.value)


KEYS = st.sampled_from(
    ["ifname", "mtu", "addr_info", "family", "local", "prefixlen", "scope", "dst", "dev", "type"]
)
JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | st.sampled_from(["inet", "global", "10.0.0.1", "x", ""]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=6),
    max_leaves=15,
)


@given(JSON.map(json.dumps) | st.text(max_size=20), JSON.map(json.dumps) | st.text(max_size=20))
def test_interface_parser_raises_only_expected_errors_on_arbitrary_output(address, route):
    try:
        parse_ip_output(address, route)
    except (ValueError, KeyError, TypeError, AttributeError):
        return
