"""The agent answers for the fleet's names, and leaves all others to the engine. dnspython is the client."""

import os
import socket

import dns.message
import dns.query
import dns.rcode
import dns.reversename
import pytest
from tests.kernel.resolvers import (
    UPSTREAM,
    add_engine_resolver,
    await_answer,
    resolve_name,
    serve_upstream,
)
from tests.kernel.routed_fleet import OUTSIDER

from overweave.backends.routed.facts.routed import KEY
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.kernel
TRANSPORTS = (dns.query.udp, dns.query.tcp)


@pytest.fixture
def client(fleet):
    return add_engine_resolver(fleet.host1.run("client"))


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_remote_container_resolves_by_name_alias_id_and_reverse_lookup(fleet, client, transport):
    db = fleet.host2.run("db", aliases=["db.example.com"])
    await_answer(client, "db", db.address)
    for name in ("DB", "db.overweave", "db.example.com", db.id[:12]):
        assert resolve_name(client, name, "A", transport) == {db.address}
        assert resolve_name(client, name, "AAAA", transport) == {db.address6}
    for address in db.addresses:
        assert resolve_name(client, dns.reversename.from_address(address), "PTR", transport) == {
            "db.overweave."
        }
    assert resolve_name(client, "example.org", "A", transport) == {UPSTREAM}
    fleet.host2.remove(db)
    await_answer(client, "db", UPSTREAM)


def test_answers_leave_out_replicas_that_are_unhealthy_or_stopping(fleet, client):
    near = fleet.host1.run("api-1", aliases=["api"])
    far = fleet.host2.run("api-2", aliases=["api"], health="unhealthy")
    await_answer(client, "api-2", far.address)
    await_answer(client, "api", near.address)
    far.health = "healthy"
    fleet.host2.engine.announce("health_status: healthy", far)
    await_answer(client, "api", near.address, far.address)
    fleet.host1.engine.announce("kill", near, signal="15")
    await_answer(client, "api", far.address)


def test_docker_dns_answers_while_agent_is_down_and_remote_names_survive_its_restart(fleet, client):
    db = fleet.host2.run("db")
    await_answer(client, "db", db.address)
    for host in fleet.hosts:
        host.stop_agent()
    wait_for(lambda: client.sh("ss -Hlntu").count("\n") == 2, 30, "the end of the agent's sockets")
    assert [resolve_name(client, "example.org", "A", one) for one in TRANSPORTS] == [{UPSTREAM}] * 2
    fleet.host1.start_agent()
    await_answer(client, "db", db.address)


def test_host_resolves_container_names_but_alias_cannot_shadow_public_name(fleet):
    serve_upstream(fleet.outsider, (OUTSIDER, 53))
    db = fleet.host2.run("db", aliases=["example.com"])
    for name in ("db", "db.overweave"):
        await_answer(fleet.host1, name, db.address, server=OUTSIDER)
    assert resolve_name(fleet.host1, "example.com", server=OUTSIDER) == {UPSTREAM}
    fleet.host2.remove(db)
    await_answer(fleet.host1, "db", UPSTREAM, server=OUTSIDER)


def test_engine_query_for_a_container_name_gets_the_outcome_of_the_outside_server(fleet):
    serve_upstream(fleet.outsider, (OUTSIDER, 53))
    await_answer(fleet.host1, "db", fleet.host2.run("db").address, server=OUTSIDER)
    fleet.host1.find_file("/run/docker.pid").write_text(str(os.getpid()))

    def ask_as_engine(server):
        with fleet.host1.entered(), socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.connect((server, 53))
            sock.setblocking(False)
            return dns.query.udp(dns.message.make_query("db", "A"), server, timeout=10, sock=sock)

    assert [record.address for record in ask_as_engine(OUTSIDER).answer[0]] == [UPSTREAM]
    # No name server listens there.
    assert ask_as_engine(fleet.host2.address).rcode() == dns.rcode.SERVFAIL


def test_container_names_from_another_host_are_accepted_only_with_the_shared_key(fleet, client):
    key, peer = fleet.host2.find_file(KEY).read_text(), fleet.host2
    peer.stop_agent()
    db = peer.run("db")
    peer.find_file(KEY).write_text("x" * 64)
    peer.start_agent()
    refused = {"1": "it has closed the connection"}
    wait_for(lambda: peer.read_state().get("unheard") == refused, 30, "the refusal")
    assert resolve_name(client, "db") == {UPSTREAM}
    peer.find_file(KEY).write_text(key)
    await_answer(client, "db", db.address)
