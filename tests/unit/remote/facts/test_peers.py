"""Tests how the addresses that a host talks to are read."""

from __future__ import annotations

import os
import subprocess
from ipaddress import IPv4Address

import pytest

from overweave.core.command import Result, query_script
from overweave.core.render import script
from overweave.remote.facts.peers import Peers, question


def results(*outputs):
    return [Result(query, 0, text, "") for query, text in zip(question.queries, outputs, strict=True)]


def test_addresses_are_told_apart_by_what_they_are_for():
    assert question.parse(
        results("172.18.0.5", "nameserver 10.0.0.2\n", "10.0.0.7\n127.0.0.1\nnonsense\n")
    ) == Peers(IPv4Address("172.18.0.5"), (IPv4Address("10.0.0.2"),), (IPv4Address("10.0.0.7"),))


@pytest.mark.parametrize(
    ("printed", "address"),
    [("::ffff:172.18.0.5", IPv4Address("172.18.0.5")), ("fe80::1%eth0", None), ("", None), ("UNKNOWN", None)],
)
def test_ssh_may_come_from_an_address_of_the_other_kind_or_from_nowhere(printed, address):
    assert question.parse(results(printed, "", "")).came_from == address


def test_where_ssh_comes_from_is_known_behind_programs_that_drop_the_variable():
    """As sudo does, which starts one shell in another."""
    query = query_script(script("came-from.sh") + "came_from")
    inner = ["env", "-u", "SSH_CONNECTION", "sh", "-c", 'sh -c "$0"; true', query.words[2]]
    shell = ["sh", "-c", '"$@"; true', "sh", *inner]
    environment = os.environ | {"SSH_CONNECTION": "172.18.0.5 50000 10.0.0.1 22"}
    ran = subprocess.run(shell, env=environment, capture_output=True, text=True, check=True)
    assert ran.stdout == "172.18.0.5"
