"""Name servers and lookups in namespaces, with dnspython."""

import socketserver

import dns.message
import dns.query
import dns.rrset
from tests.kernel.engine import serve_in_background

from overweave.lab.waiting import wait_for

RESOLVER, UPSTREAM = "127.0.0.11", "198.51.100.53"
"""The engine's address in a container, and what any server but the agent answers here."""
# As an engine leads port 53 to its own sockets.
RESOLVER_DNAT_SCRIPT = f"""\
nft 'add table ip engine; add chain ip engine out {{ type nat hook output priority -100; }}
add rule ip engine out ip daddr {RESOLVER} meta l4proto {{ tcp, udp }} th dport 53 dnat to {RESOLVER}:5353'
"""


def answer_anything(query):
    response = dns.message.make_response(query)
    response.answer.append(dns.rrset.from_text(query.question[0].name, 1, "IN", "A", UPSTREAM))
    return response


class UdpDnsHandler(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(answer_anything(dns.message.from_wire(self.packet)).to_wire())


class TcpDnsHandler(socketserver.BaseRequestHandler):
    def handle(self):
        dns.query.send_tcp(self.request, answer_anything(dns.query.receive_tcp(self.request)[0]))


def serve_upstream(namespace, address):
    with namespace.entered():
        for server in (
            socketserver.UDPServer(address, UdpDnsHandler),
            socketserver.TCPServer(address, TcpDnsHandler),
        ):
            namespace.stack.enter_context(serve_in_background(server))


def resolve_name(namespace, name, kind="A", transport=dns.query.udp, server=RESOLVER):
    with namespace.entered():
        response = transport(dns.message.make_query(name, kind), server, timeout=15)
    return {record.to_text() for records in response.answer for record in records}


def await_answer(namespace, name, *addresses, **options):
    wait_for(lambda: resolve_name(namespace, name, **options) == {*addresses}, 30, f"{name} as {addresses}")


def add_engine_resolver(container):
    """Give a container the engine's resolver, and wait until the agent answers before it."""
    container.sh(RESOLVER_DNAT_SCRIPT)
    serve_upstream(container, (RESOLVER, 5353))
    await_answer(container, container.name, container.address)
    return container
