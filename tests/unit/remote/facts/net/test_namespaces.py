"""Tests how network namespaces are read, from answers of a real host and from malformed ones."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.command import CommandResult
from overweave.remote.facts.net.namespaces import (
    HOST_NAMESPACE,
    FdbEntry,
    NamespaceRoute,
    Neighbour,
    build_namespace_query,
    parse_namespaces,
)

CAPTURED = (Path(__file__).parents[1] / "captured/namespaces.txt").read_text()
"""The namespaces of a host, a container and an overlay on Debian 11 (iproute2 5.10), separated by MARK."""
SANDBOX, OVERLAY = "/proc/1060/ns/net", "1-df8f31cc76"


def parse_output(stdout, mark="MARK"):
    return parse_namespaces(CommandResult(build_namespace_query("").query, 0, stdout, ""), mark)


def format_namespace(links, neighbours="[]", fdb_entries="[]", routes="[]", title="ns 7"):
    parts = (
        title,
        *(p if isinstance(p, str) else json.dumps(p) for p in (links, neighbours, fdb_entries, routes)),
    )
    return "".join(f"{part}\nMARK\n" for part in parts)


def test_captured_namespaces_yield_links_neighbours_fdb_and_routes():
    found = parse_output(CAPTURED)
    assert list(found) == [HOST_NAMESPACE, SANDBOX, OVERLAY]
    assert [space.inode for space in found.values()] == [4026532315, 4026533711, 4026532724]
    eth = found[SANDBOX].link("eth0")
    assert (eth.kind, eth.mac, eth.mtu, eth.up, eth.carrier) == (
        "veth",
        "02:42:0a:d3:00:05",
        1450,
        True,
        True,
    )
    assert eth.addresses == ("10.211.0.5/16",)
    port = found[OVERLAY].link("veth2")
    assert (port.index, port.peer, port.master) == (eth.peer, eth.index, "br0")
    (vxlan,) = found[OVERLAY].vxlans()
    assert (vxlan.name, vxlan.vni, vxlan.port, vxlan.local, vxlan.master) == ("vxlan0", 256, 4789, "", "br0")
    assert vxlan.sent > 0 < vxlan.received
    assert found[OVERLAY].link("br0").kind == "bridge"
    # docker0 is up, with nothing plugged in.
    docker0 = found[HOST_NAMESPACE].link("docker0")
    assert (docker0.up, docker0.carrier, docker0.addresses) == (True, False, ("172.17.0.1/16",))
    assert found[HOST_NAMESPACE].link("eth9") is None
    assert Neighbour("10.211.0.6", "02:42:0a:d3:00:06", "vxlan0", True) in found[OVERLAY].neighbours
    assert FdbEntry("02:42:0a:d3:00:06", "vxlan0", "10.96.0.12", True) in found[OVERLAY].forwarding
    assert found[OVERLAY].vtep_of("10.211.0.6") == "10.96.0.12"
    assert found[OVERLAY].vtep_of("10.211.0.99") == ""
    assert found[OVERLAY].vtep_of("10.211.0.99", "02:42:0a:d3:00:06") == "10.96.0.12", "no neighbour row"
    assert found[OVERLAY].vtep_of("10.211.0.6", "02:42:0a:d3:00:63") == "10.96.0.12", "the row counts"
    assert NamespaceRoute("default", "172.18.0.1", "eth1", "") in found[SANDBOX].routes
    assert NamespaceRoute("10.211.0.0/16", "", "eth0", "10.211.0.5") in found[SANDBOX].routes


def test_vanished_or_truncated_namespace_is_skipped():
    assert parse_output(format_namespace("")) == {}
    # One whose parts are cut off is not taken for another's.
    complete_output = format_namespace([{"ifname": "lo"}])
    assert parse_output(complete_output + "late 8\nMARK\n[]\nMARK\n") == parse_output(complete_output)


def test_neighbour_without_mac_has_no_vtep():
    rows = [{"mac": "02:42:00:00:00:01", "ifname": "vxlan0", "dst": "10.0.0.2", "state": "permanent"}]
    dead = [{"dst": "10.1.0.1", "dev": "vxlan0", "state": ["FAILED"]}]
    (space,) = parse_output(format_namespace([{"ifname": "vxlan0"}], dead, rows)).values()
    assert space.neighbours == (Neighbour("10.1.0.1", "", "vxlan0", False),)
    assert space.vtep_of("10.1.0.1") == ""


@pytest.mark.parametrize("links", ["{", "[" * 5000, '{"ifname": "x"}', "7", "null", '["x", 1, null]', "[{}]"])
def test_namespace_without_valid_links_is_skipped(links):
    assert parse_output(format_namespace(links)) == {}


def test_wrongly_typed_fields_become_empty_and_names_are_sanitized():
    raw = {
        "ifname": "e\n\x1b[31mth",
        "ifindex": True,
        "mtu": "1500",
        "flags": "UP",
        "linkinfo": [],
        "address": None,
        "addr_info": [{"family": "inet", "local": "10.0.0.1", "prefixlen": "24"}, 7],
    }
    (space,) = parse_output(format_namespace([raw], {"dst": 1}, [None], [[]], title="a\tb x")).values()
    (link,) = space.links
    assert (space.name, space.inode) == ("a b", 0)
    assert link.name.isprintable()
    assert (link.index, link.mtu, link.up, link.kind, link.mac) == (0, 0, False, "", "")
    assert link.addresses == ("10.0.0.1/0",)
    assert space.neighbours == space.forwarding == space.routes == ()


ARBITRARY_JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: (
        st.lists(inner)
        | st.dictionaries(
            st.sampled_from(["ifname", "linkinfo", "info_data", "dst", "flags"]) | st.text(), inner
        )
    ),
)


@given(st.lists(ARBITRARY_JSON, min_size=4, max_size=4), st.text())
def test_namespace_parser_survives_arbitrary_json(parts, title):
    parse_output(format_namespace(*(json.dumps(part) for part in parts), title=title.replace("MARK", "")))


@given(st.text())
def test_namespace_parser_survives_arbitrary_text(text):
    parse_output(text)


def test_veth_peer_is_matched_by_both_interface_indices():
    found = parse_output(CAPTURED)
    eth, port = found[SANDBOX].link("eth0"), found[OVERLAY].link("veth2")
    assert found[OVERLAY].other_end(eth) == port
    assert found[SANDBOX].other_end(port) == eth
    # An index alone is that of other devices in other namespaces.
    assert found[OVERLAY].other_end(replace(eth, index=eth.index + 1000)) is None
    assert found[OVERLAY].other_end(replace(eth, peer=port.index + 1000)) is None


def test_endpoint_interface_is_found_by_mac_or_address():
    sandbox = parse_output(CAPTURED)[SANDBOX]
    eth = sandbox.link("eth0")
    assert sandbox.interface(eth.mac, "") == sandbox.interface("", "10.211.0.5") == eth
    assert sandbox.interface("02:42:00:00:00:09", "10.211.0.5") == eth
    assert sandbox.interface("", "") is None


def test_listing_only_interfaces_of_a_namespace_needs_just_one_ip_command(tmp_path):
    """With hundreds of namespaces, it pays to run one program in each instead of four."""
    links = json.dumps([{"ifname": "lo", "addr_info": [{"family": "inet", "local": "127.0.0.1"}]}])
    for program in ("ip", "bridge"):
        (tmp_path / program).write_text(f"#!/bin/sh\necho {program} \"$@\" >&2\necho '{links}'\n")
        (tmp_path / program).chmod(0o755)
    request = build_namespace_query("", links_only=True)
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    process = subprocess.run(request.query.words, env=env, capture_output=True, text=True)
    assert process.stderr == "ip -json -d address\n"
    (space,) = parse_namespaces(
        CommandResult(request.query, process.returncode, process.stdout, process.stderr), request.mark
    ).values()
    assert space.link("lo").addresses
    assert (space.neighbours, space.forwarding, space.routes) == ((), (), ())


def test_namespace_patterns_are_passed_as_separate_arguments():
    request = build_namespace_query("", "*-abc", "/proc/1/ns/net; reboot")
    assert request.query.words[-3:] == ("", "*-abc", "/proc/1/ns/net; reboot")
    assert request.mark in request.query.words
