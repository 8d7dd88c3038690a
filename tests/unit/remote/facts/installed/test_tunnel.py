"""Tests how the tunnel of a host is read, and that its private key is not."""

from __future__ import annotations

import os
import subprocess
from ipaddress import IPv4Network

import pytest
from tests.unit.remote.facts.answers import answer_queries

from overweave.remote.facts.installed.tunnel import (
    CONFIG,
    RunningTunnel,
    TunnelFacts,
    TunnelPeer,
    WireGuardSupport,
    question,
)
from overweave.remote.facts.installed.tunnel_files import PeerEntry, parse_peer_entries

OWN_PUBLIC_KEY = "own+" * 10 + "key="
DUMP = (
    f"PRIVATE=\t{OWN_PUBLIC_KEY}\t51820\toff\n"
    "FIRST=\tSHARED=\t192.0.2.12:51820\t10.213.0.2/32,10.213.0.4/32\t1766419200\t4096\t8192\t25\n"
    "SECOND=\t(none)\t(none)\t(none)\t0\t0\t0\toff\n"
)
PEERS = (
    TunnelPeer(
        "FIRST=",
        "192.0.2.12:51820",
        (IPv4Network("10.213.0.2/32"), IPv4Network("10.213.0.4/32")),
        1766419200,
        4096,
        8192,
        25,
    ),
    TunnelPeer("SECOND=", "", ()),
)


def run_tunnel_query(dump, folder):
    """Return the query's output on a host whose ``wg`` prints ``dump``."""
    (folder / "dump").write_text(dump)
    program = folder / "wg"
    program.write_text(f"#!/bin/sh\n[ \"$*\" = 'show overweave0 dump' ] && cat {folder}/dump\n")
    program.chmod(0o755)
    query = next(query for query in question.queries if "wg show" in query.to_shell_line())
    environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    return subprocess.run(query.words, env=environment, capture_output=True, text=True, check=True).stdout


def test_tunnel_query_omits_private_and_preshared_keys(tmp_path):
    printed = run_tunnel_query(DUMP, tmp_path)
    assert "PRIVATE=" not in printed
    assert "SHARED=" not in printed
    facts = question.parse(answer_queries(question.queries, {"wg show": printed}))
    assert facts == TunnelFacts(running=RunningTunnel(OWN_PUBLIC_KEY, 51820, PEERS))


def test_host_without_wireguard_interface_has_no_running_tunnel(tmp_path):
    assert run_tunnel_query("", tmp_path) == ""
    assert question.parse(answer_queries(question.queries, {})) == TunnelFacts()


def test_wireguard_config_files_service_state_and_installed_packages_are_parsed():
    outputs = {
        "systemctl show": "UnitFileState=enabled\nActiveState=active\n",
        f"sh {CONFIG}": "port=51820\n",
        "/peers.conf": "[Peer]\n",
        "/packages": "wireguard-tools\nwireguard-go\n",
    }
    assert question.parse(answer_queries(question.queries, outputs)) == TunnelFacts(
        files={CONFIG: "port=51820\n"},
        peers="[Peer]\n",
        enabled=True,
        active=True,
        packages=("wireguard-tools", "wireguard-go"),
    )


@pytest.mark.parametrize(
    ("words", "tools"),
    [
        ("wg\nkernel\nnft\n", WireGuardSupport(wg=True, kernel=True, nft=True)),
        ("wg\nprogram\ndevice\n", WireGuardSupport(wg=True, program=True, device=True)),
        ("wg\nprogram\n", WireGuardSupport(wg=True, program=True)),
        ("kernel\n", WireGuardSupport(kernel=True)),
        ("", WireGuardSupport()),
    ],
)
def test_wireguard_support_is_read(words, tools):
    found = question.parse(answer_queries(question.queries, {"command -v nft": words})).tools
    assert found == tools


@pytest.mark.parametrize("text", ["# ", "# a\n# \n[Peer]", "\n\n", "AllowedIPs"])
def test_malformed_peers_file_parses_without_error(text):
    for entry in parse_peer_entries(text):
        assert entry.allowed == ("",)


def test_peer_entries_round_trip():
    entry = PeerEntry("web1", "10.0.0.1:51820", ("10.9.0.1", "10.9.0.2"), True, OWN_PUBLIC_KEY)
    assert parse_peer_entries(entry.text() * 2) == (entry, entry)
