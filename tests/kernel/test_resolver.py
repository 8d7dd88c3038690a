"""The agent answers for the fleet's names, and leaves all others to the engine. dnspython is the client."""

import socketserver

import dns.message
import dns.query
import dns.reversename
import dns.rrset
import pytest
from tests.kernel.engine import serving
from tests.kernel.routed_fleet import OUTSIDER

from overweave.lab.waiting import wait_for
from overweave.remote.facts.routed import KEY

pytestmark = pytest.mark.kernel
RESOLVER, UPSTREAM = "127.0.0.11", "198.51.100.53"
"""The engine's address in a container, and what any server but the agent answers here."""
TRANSPORTS = (dns.query.udp, dns.query.tcp)
# As an engine leads port 53 to its own sockets.
TRANSLATE = f"""\
nft 'add table ip engine; add chain ip engine out {{ type nat hook output priority -100; }}
add rule ip engine out ip daddr {RESOLVER} meta l4proto {{ tcp, udp }} th dport 53 dnat to {RESOLVER}:5353'
"""


def answer_anything(query):
    response = dns.message.make_response(query)
    response.answer.append(dns.rrset.from_text(query.question[0].name, 1, "IN", "A", UPSTREAM))
    return response


class Datagrams(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(answer_anything(dns.message.from_wire(self.packet)).to_wire())


class Streams(socketserver.BaseRequestHandler):
    def handle(self):
        dns.query.send_tcp(self.request, answer_anything(dns.query.receive_tcp(self.request)[0]))


def serve_upstream(namespace, address):
    with namespace.entered():
        for server in (socketserver.UDPServer(address, Datagrams), socketserver.TCPServer(address, Streams)):
            namespace.stack.enter_context(serving(server))


def look_up(namespace, name, kind="A", transport=dns.query.udp, server=RESOLVER):
    with namespace.entered():
        response = transport(dns.message.make_query(name, kind), server, timeout=15)
    return {record.to_text() for records in response.answer for record in records}


def await_answer(namespace, name, *addresses, **options):
    wait_for(lambda: look_up(namespace, name, **options) == {*addresses}, 30, f"{name} as {addresses}")


@pytest.fixture
def client(fleet):
    container = fleet.host1.run("client")
    container.sh(TRANSLATE)
    serve_upstream(container, (RESOLVER, 5353))
    await_answer(container, "client", container.address)
    return container


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_container_resolves_every_form_of_a_remote_name(fleet, client, transport):
    db = fleet.host2.run("db", aliases=["db.example.com"])
    await_answer(client, "db", db.address)
    for name in ("DB", "db.overweave", "db.example.com", db.id[:12]):
        assert look_up(client, name, "A", transport) == {db.address}
        assert look_up(client, name, "AAAA", transport) == {db.address6}
    for address in db.addresses:
        assert look_up(client, dns.reversename.from_address(address), "PTR", transport) == {"db.overweave."}
    assert look_up(client, "example.org", "A", transport) == {UPSTREAM}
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


def test_engine_answers_while_the_agent_is_away_and_the_next_agent_remembers_a_silent_peer(fleet, client):
    db = fleet.host2.run("db")
    await_answer(client, "db", db.address)
    for host in fleet.hosts:
        host.stop_agent()
    wait_for(lambda: client.sh("ss -Hlntu").count("\n") == 2, 30, "the end of the agent's sockets")
    assert [look_up(client, "example.org", "A", one) for one in TRANSPORTS] == [{UPSTREAM}] * 2
    fleet.host1.start_agent()
    await_answer(client, "db", db.address)


def test_host_resolves_short_names_and_no_alias_takes_a_public_name_from_it(fleet):
    serve_upstream(fleet.outsider, (OUTSIDER, 53))
    db = fleet.host2.run("db", aliases=["example.com"])
    for name in ("db", "db.overweave"):
        await_answer(fleet.host1, name, db.address, server=OUTSIDER)
    assert look_up(fleet.host1, "example.com", server=OUTSIDER) == {UPSTREAM}
    fleet.host2.remove(db)
    await_answer(fleet.host1, "db", UPSTREAM, server=OUTSIDER)


def test_peer_is_heard_only_with_the_fleets_key(fleet, client):
    key, peer = fleet.host2.find_file(KEY).read_text(), fleet.host2
    peer.stop_agent()
    db = peer.run("db")
    peer.find_file(KEY).write_text("x" * 64)
    peer.start_agent()
    refused = {"1": "it has closed the connection"}
    wait_for(lambda: peer.read_state().get("unheard") == refused, 30, "the refusal")
    assert look_up(client, "db") == {UPSTREAM}
    peer.find_file(KEY).write_text(key)
    await_answer(client, "db", db.address)
