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
    assert list_peers(sockets) == set(peers)


def test_containers_of_a_former_network_are_no_peers(tmp_path):
    (tmp_path / "table").write_text(
        "tcp src=172.28.0.2 dst=172.28.0.3 sport=1 dport=2 src=172.28.0.3 dst=172.28.0.2 sport=2 dport=1\n"
        "tcp src=172.28.0.2 dst=10.0.0.7 sport=1 dport=2 src=10.0.0.7 dst=192.0.2.1 sport=2 dport=1\n"
        "tcp src=10.0.0.8 dst=192.0.2.1 sport=1 dport=2 src=172.28.0.3 dst=10.0.0.8 sport=2 dport=1\n"
        "tcp src=172.28.0.2 dst=192.0.2.10 sport=1 dport=2 src=192.0.2.10 dst=192.0.2.1 sport=2 dport=1\n"
    )
    sockets = "tcp TIME-WAIT 0 0 172.28.0.1:1 172.28.0.3:80 \n"
    sockets += "tcp ESTAB 0 0 [::ffff:192.0.2.1]:22 [::ffff:10.0.0.9]:1 \n"
    assert list_peers(sockets, tmp_path / "table") == {"10.0.0.7", "10.0.0.8", "10.0.0.9", "192.0.2.10"}


def list_peers(sockets, table=os.devnull):
    """Run the query as on the host 192.0.2.1, with this output of ss and this table of connections."""
    script = question.queries[2].words[2].replace("/proc/net/nf_conntrack", str(table))
    tools = "ss() { cat; }; ip() { echo '2: eth0    inet 192.0.2.1/24 scope global eth0'; }"
    return set(subprocess.check_output(["sh", "-c", f"{tools}; {script}"], input=sockets, text=True).split())
