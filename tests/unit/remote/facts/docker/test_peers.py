"""Tests how the addresses that a host talks to are read."""

from __future__ import annotations

import os
import subprocess
from ipaddress import IPv4Address

import pytest

from overweave.core.command import CommandResult, query_script
from overweave.core.render import read_bundled_script
from overweave.remote.facts.docker.peers import Peers, question
from overweave.remote.facts.needed_subnets import PRIVATE_BLOCKS, SHARED_BLOCKS


def make_results(*outputs):
    return [CommandResult(query, 0, text, "") for query, text in zip(question.queries, outputs, strict=True)]


def test_addresses_host_talks_to_are_parsed_as_ssh_client_dns_servers_and_other_peers():
    assert question.parse(
        make_results("172.18.0.5", "nameserver 10.0.0.2\n", "10.0.0.7\n127.0.0.1\nnonsense\n")
    ) == Peers(IPv4Address("172.18.0.5"), (IPv4Address("10.0.0.2"),), (IPv4Address("10.0.0.7"),))


@pytest.mark.parametrize(
    ("printed", "address"),
    [("::ffff:172.18.0.5", IPv4Address("172.18.0.5")), ("fe80::1%eth0", None), ("", None), ("UNKNOWN", None)],
)
def test_ssh_client_parser_unwraps_mapped_ipv4_and_ignores_non_ipv4(printed, address):
    assert question.parse(make_results(printed, "", "")).came_from == address


def test_ssh_client_address_is_found_in_ancestor_process_environment():
    """sudo drops SSH_CONNECTION and starts one shell inside another."""
    query = query_script(read_bundled_script("remote/came-from.sh") + "came_from")
    inner = ["env", "-u", "SSH_CONNECTION", "sh", "-c", 'sh -c "$0"; true', query.words[2]]
    shell = ["sh", "-c", '"$@"; true', "sh", *inner]
    environment = os.environ | {"SSH_CONNECTION": "172.18.0.5 50000 10.0.0.1 22"}
    process = subprocess.run(shell, env=environment, capture_output=True, text=True, check=True)
    assert process.stdout == "172.18.0.5"


@pytest.mark.parametrize("block", [*PRIVATE_BLOCKS, *SHARED_BLOCKS], ids=str)
def test_open_connection_list_keeps_remote_ips_of_all_private_ranges_and_omits_public(block):
    peers = [str(block[1]), str(block[-2])]
    sockets = "".join(f"tcp ESTAB 0 0 192.0.2.1:22 {peer}:5000\n" for peer in (*peers, "198.51.100.1"))
    script = question.queries[2].words[2].replace("/proc/net/nf_conntrack", os.devnull)
    process = subprocess.run(
        ["sh", "-c", f"ss() {{ cat; }}; {script}"], input=sockets, capture_output=True, text=True, check=True
    )
    assert set(process.stdout.split()) == set(peers)
