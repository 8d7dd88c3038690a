"""Tests how the tunnel of a host is read, and that its private key is not."""

from __future__ import annotations

import os
import subprocess
from ipaddress import IPv4Network

import pytest

from overweave.remote.facts.tunnel import (
    CONFIG,
    RunningTunnel,
    Tools,
    TunnelFacts,
    TunnelPeer,
    question,
)
from overweave.remote.facts.tunnel_files import Entry, parse_entries

from .answers import answers

OWN = "own+" * 10 + "key="
DUMP = (
    f"PRIVATE=\t{OWN}\t51820\toff\n"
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


def printed_by_a_host_with(dump, folder):
    """What the query prints where ``wg`` gives this dump."""
    (folder / "dump").write_text(dump)
    program = folder / "wg"
    program.write_text(f"#!/bin/sh\n[ \"$*\" = 'show overweave0 dump' ] && cat {folder}/dump\n")
    program.chmod(0o755)
    query = next(query for query in question.queries if "wg show" in query.shell())
    environment = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    return subprocess.run(query.words, env=environment, capture_output=True, text=True, check=True).stdout


def test_no_secret_leaves_the_host(tmp_path):
    printed = printed_by_a_host_with(DUMP, tmp_path)
    assert "PRIVATE=" not in printed
    assert "SHARED=" not in printed
    facts = question.parse(answers(question.queries, {"wg show": printed}))
    assert facts == TunnelFacts(running=RunningTunnel(OWN, 51820, PEERS))


def test_a_host_without_the_interface_has_no_running_tunnel(tmp_path):
    assert printed_by_a_host_with("", tmp_path) == ""
    assert question.parse(answers(question.queries, {})) == TunnelFacts()


def test_the_files_the_unit_and_the_packages_are_read():
    told = {
        "systemctl show": "UnitFileState=enabled\nActiveState=active\n",
        f"sh {CONFIG}": "port=51820\n",
        "/peers.conf": "[Peer]\n",
        "/packages": "wireguard-tools\nwireguard-go\n",
    }
    assert question.parse(answers(question.queries, told)) == TunnelFacts(
        files={CONFIG: "port=51820\n"},
        peers="[Peer]\n",
        enabled=True,
        active=True,
        packages=("wireguard-tools", "wireguard-go"),
    )


@pytest.mark.parametrize(
    ("words", "tools", "complete"),
    [
        (
            "wg\nkernel\nnft\n",
            Tools(wg=True, kernel=True, nft=True),
            True,
        ),
        ("wg\nprogram\ndevice\n", Tools(wg=True, program=True, device=True), True),
        ("wg\nprogram\n", Tools(wg=True, program=True), False),
        ("kernel\n", Tools(kernel=True), False),
        ("", Tools(), False),
    ],
)
def test_wireguard_needs_its_tools_and_the_kernel_or_a_program(words, tools, complete):
    found = question.parse(answers(question.queries, {"command -v nft": words})).tools
    assert (found, found.complete) == (tools, complete)


@pytest.mark.parametrize("text", ["# ", "# a\n# \n[Peer]", "\n\n", "AllowedIPs"])
def test_peers_that_make_no_sense_are_no_error(text):
    for entry in parse_entries(text):
        assert entry.allowed == ("",)


def test_peers_are_read_as_they_are_written():
    entry = Entry("web1", "10.0.0.1:51820", ("10.9.0.1", "10.9.0.2"), True, OWN)
    assert parse_entries(entry.text() * 2) == (entry, entry)
