"""What a trace says of the name and the port that an application uses."""

from __future__ import annotations

import pytest

from overweave.cli.report.trace.trace_port import describe_alias, describe_port_check, format_port_verdict
from overweave.core.errors import UsageError
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.traffic.trace.find_container import Replica, ResolvedAlias, rank_replicas
from overweave.traffic.trace.port import Port, PortCheck, parse_listening_sockets, parse_port

CLIENT = ContainerFact("host1", "shop-app-1", "a" * 64, "", running=True, pid=1, mode="", endpoints=())
LOCAL_BACKEND = Replica("host1", "shop-db-1", "overweave", "10.211.0.7", "shop")
REMOTE_BACKEND = Replica("host2", "blog-db-1", "overweave", "10.211.0.9", "blog")
SOCKETS = """\
State  Recv-Q Send-Q      Local Address:Port  Peer Address:PortProcess
LISTEN 0      4096           127.0.0.11:40123      0.0.0.0:*
LISTEN 0      9               127.0.0.1:81         0.0.0.0:*
LISTEN 0      9                       *:80               *:*
LISTEN 0      9                    [::]:82            [::]:*
LISTEN 0      9     [::ffff:10.211.0.9]:83               *:*
LISTEN 0      9            0.0.0.0%eth0:84         0.0.0.0:*
"""


def test_tracing_dns_alias_prefers_remote_container_among_those_that_dns_returns():
    both = frozenset({LOCAL_BACKEND.address, REMOTE_BACKEND.address})
    assert rank_replicas(ResolvedAlias("db", (LOCAL_BACKEND, REMOTE_BACKEND), both), CLIENT).backends == (
        REMOTE_BACKEND,
        LOCAL_BACKEND,
    )
    alias = rank_replicas(
        ResolvedAlias(
            "db", (LOCAL_BACKEND, REMOTE_BACKEND, LOCAL_BACKEND), frozenset({LOCAL_BACKEND.address})
        ),
        CLIENT,
    )
    assert (alias.backends, alias.ok) == ((LOCAL_BACKEND, REMOTE_BACKEND), True)
    assert list(describe_alias(alias)) == [
        "db leads to 2 containers; the trace follows the first:",
        "  shop-db-1 on host1 (10.211.0.7, project shop)",
        "  blog-db-1 on host2 (10.211.0.9, project blog), which DNS does not give to the client",
        "host2:blog-db-1 as the target follows another",
        "they are not of one Compose project: give each project's service a name of its own",
    ]


def test_dns_alias_check_fails_on_empty_answer_but_passes_if_dns_was_not_queried():
    assert ResolvedAlias("db", (REMOTE_BACKEND,), None).ok
    alias = ResolvedAlias("db", (REMOTE_BACKEND,), frozenset())
    assert not alias.ok
    assert list(describe_alias(alias))[-1] == "the client's DNS gives no address for it"


@pytest.mark.parametrize(
    ("text", "port"), [("80", Port(80)), ("53/UDP", Port(53, "udp")), ("65535/tcp", Port(65535))]
)
def test_parse_port_accepts_number_with_optional_protocol(text, port):
    assert parse_port(text) == port


@pytest.mark.parametrize("text", ["0", "65536", "http", "80/sctp", "-1", "80/"])
def test_parse_port_refuses_invalid_number_or_protocol(text):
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
def test_port_check_passes_only_with_listener_on_reachable_address(number, said):
    check = parse_listening_sockets(
        PortCheck(Port(number, "udp"), REMOTE_BACKEND.address, arrives=True), SOCKETS
    )
    assert describe_port_check(check) == f"10.211.0.9, UDP {number}: the packet arrives; {said}"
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
def test_port_check_gives_reason_when_probe_fails_although_a_program_listens(seen, said, verdict):
    check = PortCheck(Port(80), REMOTE_BACKEND.address, ("*",), **seen)
    assert not check.ok
    assert said in describe_port_check(check)
    assert verdict in format_port_verdict(check)
