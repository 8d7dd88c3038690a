"""What a trace says of the name and the port that an application uses."""

from __future__ import annotations

import pytest

from overweave.cli.report.trace_port import alias_lines, port_verdict, port_words
from overweave.core.errors import UsageError
from overweave.networks.trace.find_container import Alias, Backend, in_order
from overweave.networks.trace.port import Port, PortCheck, parse_port, with_sockets
from overweave.remote.facts.containers import ContainerFact

CLIENT = ContainerFact("host1", "shop-app-1", "a" * 64, "", running=True, pid=1, mode="", endpoints=())
NEAR = Backend("host1", "shop-db-1", "overweave", "10.211.0.7", "shop")
FAR = Backend("host2", "blog-db-1", "overweave", "10.211.0.9", "blog")
SOCKETS = """\
State  Recv-Q Send-Q      Local Address:Port  Peer Address:PortProcess
LISTEN 0      4096           127.0.0.11:40123      0.0.0.0:*
LISTEN 0      9               127.0.0.1:81         0.0.0.0:*
LISTEN 0      9                       *:80               *:*
LISTEN 0      9                    [::]:82            [::]:*
LISTEN 0      9     [::ffff:10.211.0.9]:83               *:*
LISTEN 0      9            0.0.0.0%eth0:84         0.0.0.0:*
"""


def test_the_trace_follows_a_container_that_dns_gives_and_prefers_another_host():
    both = frozenset({NEAR.address, FAR.address})
    assert in_order(Alias("db", (NEAR, FAR), both), CLIENT).backends == (FAR, NEAR)
    alias = in_order(Alias("db", (NEAR, FAR, NEAR), frozenset({NEAR.address})), CLIENT)
    assert (alias.backends, alias.ok) == ((NEAR, FAR), True)
    assert list(alias_lines(alias)) == [
        "db leads to 2 containers; the trace follows the first:",
        "  shop-db-1 on host1 (10.211.0.7, project shop)",
        "  blog-db-1 on host2 (10.211.0.9, project blog), which DNS does not give to the client",
        "host2:blog-db-1 as the target follows another",
        "they are not of one Compose project: give each project's service a name of its own",
    ]


def test_a_name_that_does_not_resolve_fails_and_one_that_could_not_be_asked_does_not():
    assert Alias("db", (FAR,), None).ok
    alias = Alias("db", (FAR,), frozenset())
    assert not alias.ok
    assert list(alias_lines(alias))[-1] == "the client's DNS gives no address for it"


@pytest.mark.parametrize(
    ("text", "port"), [("80", Port(80)), ("53/UDP", Port(53, "udp")), ("65535/tcp", Port(65535))]
)
def test_a_port(text, port):
    assert parse_port(text) == port


@pytest.mark.parametrize("text", ["0", "65536", "http", "80/sctp", "-1", "80/"])
def test_what_is_no_port(text):
    with pytest.raises(UsageError, match="this is no port"):
        parse_port(text)


@pytest.mark.parametrize(
    ("number", "said"),
    [
        (80, "a program listens"),
        (81, "the program listens only on 127.0.0.1: let it listen on 0.0.0.0"),
        (82, "the program listens only on [::]: let it listen on 0.0.0.0"),
        (83, "a program listens"),
        (84, "a program listens"),
        (5432, "nothing listens (the container listens at 80, 81, 82, 83, 84)"),
    ],
)
def test_who_listens(number, said):
    check = with_sockets(PortCheck(Port(number, "udp"), FAR.address, arrives=True), SOCKETS)
    assert port_words(check) == f"10.211.0.9, UDP {number}: the packet arrives; {said}"
    assert check.ok == (said == "a program listens")


@pytest.mark.parametrize(
    ("seen", "said", "verdict"),
    [
        ({"arrives": False}, "the packet does NOT arrive", "firewall rule"),
        ({"arrives": False, "answer": "closed"}, "refused before it arrives", "firewall rule"),
        ({"arrives": True}, "NO answer comes back", "firewall rule"),
        ({"problem": "no Python"}, "not sent: no Python", "could not be checked"),
        ({}, "could not be watched", "could not be checked"),
    ],
)
def test_a_program_listens_and_the_connection_fails(seen, said, verdict):
    check = PortCheck(Port(80), FAR.address, ("*",), **seen)
    assert not check.ok
    assert said in port_words(check)
    assert verdict in port_verdict(check)
