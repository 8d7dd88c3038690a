"""Repairs the gossip of engines with a cluster store after a boot. finish-boot.sh runs it.

Arguments: an action, the engine's ``--cluster-store`` and its ``kv.certfile`` (both may be empty), its gossip
address, and those of the action.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import sys
from collections import Counter
from collections.abc import Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Interface

from .memberlist import LIMIT, PORT, Member, State, push_pull
from .serf import Endpoint, event, event_time

SILENT, MERGED = 2, 3
"""Exit codes. A crash has 1."""
CONNECT_SECONDS, STORE_SECONDS = 2, 5
ENVIRONMENT = "/etc/overweave/engine.env"
ENDPOINTS = "docker/network/v1.0/endpoint/"


def ask(address: str, push: Iterable[Member] = ()) -> State | None:
    """A push/pull with an engine; None if it gives no answer."""
    port = int(os.environ.get("OVERWEAVE_GOSSIP_PORT") or PORT)
    with contextlib.suppress(OSError, ValueError):  # noqa: SIM117
        with socket.create_connection((address, port), CONNECT_SECONDS) as connection:
            return push_pull(connection, push)
    return None


def members(state: State | None) -> dict[str, Member]:
    return {str(member.address): member for member in state.members} if state else {}


def announce(own: str, state: State, action: str, endpoints: Iterable[Endpoint]) -> None:
    with contextlib.suppress(OSError, ValueError), socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        time = event_time(state)
        for endpoint in endpoints:
            datagrams.sendto(event(action, endpoint, time, tcp=False), (own, PORT))


def endpoint_of(vtep: str, network: str, endpoint: str, cidr: str, mac: str) -> Endpoint:
    """Raises `ValueError` for words that no engine would send."""
    if not re.fullmatch(
        r"[0-9.]{7,15}( [0-9a-f]{64}){2} [0-9a-f:]{17}", f"{vtep} {network} {endpoint} {mac}"
    ):
        raise ValueError("no endpoint")
    interface = IPv4Interface(cidr)
    return Endpoint(vtep, network, endpoint, str(interface.ip), str(interface.netmask), mac)


def local_endpoints(own: str, lines: Iterable[str]) -> list[Endpoint]:
    """A line has the ids of the network and the endpoint, the address, the prefix length and the MAC."""
    endpoints = []
    for line in lines:
        with contextlib.suppress(ValueError):
            network, endpoint, address, length, mac = line.split()
            endpoints.append(endpoint_of(own, network, endpoint, f"{address}/{length}", mac))
    return endpoints


def read_store(store: str, certificate: str) -> dict[Endpoint, str]:
    """The endpoints in Consul, each with its container's name; none if it does not answer, or is etcd.
    ``certificate`` is a file with the key, the certificate and the CA."""
    url = re.match(r"consul://([0-9.]+:\d+)", store)
    if not url:
        return {}
    headers = {}
    with contextlib.suppress(OSError), open(ENVIRONMENT) as file:
        for token in re.findall(r"^CONSUL_HTTP_TOKEN=(\S+)", file.read(), re.MULTILINE):
            headers["X-Consul-Token"] = token
    try:
        connection = http.client.HTTPConnection(url[1], timeout=STORE_SECONDS)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(certificate)
            context.load_cert_chain(certificate)
            connection = http.client.HTTPSConnection(url[1], timeout=STORE_SECONDS, context=context)
        connection.request("GET", f"/v1/kv/{ENDPOINTS}?recurse=true", headers=headers)
        keys = json.loads(connection.getresponse().read(16 * LIMIT))
    except (OSError, ValueError, http.client.HTTPException):
        return {}
    endpoints = {}
    for key in keys if isinstance(keys, list) else ():
        with contextlib.suppress(ValueError, LookupError, TypeError):
            network, endpoint, _ = key["Key"][len(ENDPOINTS) :].split("/")
            value = json.loads(base64.b64decode(key["Value"]))
            interface = value["ep_iface"]
            found = endpoint_of(value["locator"], network, endpoint, interface["addr"], interface["mac"])
            endpoints[found] = value.get("name", "")
    return endpoints


def of_peers(stored: Collection[Endpoint], peers: Collection[str]) -> list[Endpoint]:
    # Of two records of one address, one is of a container that is gone.
    records = Counter((one.network, one.address) for one in stored)
    return [one for one in stored if one.vtep in peers and records[one.network, one.address] == 1]


def merge(store: str, certificate: str, own: str, *peers: str) -> int:
    """Make this engine and the peers that answer see each other. An engine joins the gossip through one
    neighbour, once, so engines that start together end up in islands (moby#35807).

    If the gossip is whole, announce again this host's endpoints, which standard input has, and those of the
    peers that it sees. An engine that puts a container on an overlay before it is in the gossip announces
    nothing, and answers all later queries for it with "vtep:<nil>" (measured with 20.10, after reboots).
    """
    state = ask(own)
    known = members(state)
    if state is None or own not in known:
        return SILENT
    seen = {peer for peer in peers if peer in known and known[peer].alive}
    unseen = [peer for peer in peers if peer not in seen]
    # All at once, since most of them may be off.
    with ThreadPoolExecutor(len(unseen) or 1) as pool:
        views = dict(zip(unseen, map(members, pool.map(ask, unseen))))
    answering = {peer: view for peer, view in views.items() if peer in view}
    if not answering:
        remote = of_peers(read_store(store, certificate), seen)
        announce(own, state, "join", local_endpoints(own, sys.stdin) + remote)
        return 0
    for peer, view in answering.items():
        if not (own in view and view[own].alive):
            ask(peer, [known[own].revived(view.get(own))])
    ask(own, [view[peer].revived(known.get(peer)) for peer, view in answering.items()])
    print(f"the gossip was split: introduced this engine to those at {' '.join(answering)}")
    return MERGED


def list_peers(store: str, certificate: str, own: str, *peers: str) -> int:
    """Print the endpoints that the store has of the peers."""
    for one in of_peers(read_store(store, certificate), peers):
        print(one.vtep, one.network, one.address, one.mac)
    return 0


def leave(store: str, certificate: str, own: str, network: str, name: str) -> int:
    """Announce that a container's endpoint is gone, as its engine would have. Fails unless it is this
    host's."""
    stored = read_store(store, certificate)
    endpoints = [one for one in stored if one.network == network and stored[one] == name]
    if {one.vtep for one in endpoints} != {own}:
        return 1
    # Without gossip, no peer has stale FDB entries.
    if state := ask(own):
        announce(own, state, "leave", endpoints)
    return 0


def main(action: str, *arguments: str) -> int:
    if action == "leave":
        return leave(*arguments)
    return merge(*arguments) if action == "merge" else list_peers(*arguments)
