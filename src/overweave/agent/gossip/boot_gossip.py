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
from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Interface

from overweave.agent.model.docker_insides import GOSSIP_PORT

from .memberlist import MAX_ANSWER_BYTES, GossipMember, GossipState, push_pull
from .serf import SerfEndpoint, encode_serf_event, parse_event_clock

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

EXIT_SILENT, EXIT_MERGED = 2, 3
"""Exit codes. A crash has 1."""
CONNECT_SECONDS, STORE_SECONDS = 2, 5
ENGINE_ENV_FILE = "/etc/overweave/engine.env"
ENDPOINT_KEY_PREFIX = "docker/network/v1.0/endpoint/"


def exchange_gossip_state(address: str, push: Iterable[GossipMember] = ()) -> GossipState | None:
    """Send the member records ``push`` to the gossip port of the Docker engine at ``address``. Return that
    engine's member list and Serf state, or None without a valid answer."""
    port = int(os.environ.get("OVERWEAVE_GOSSIP_PORT") or GOSSIP_PORT)
    with contextlib.suppress(OSError, ValueError):  # noqa: SIM117
        with socket.create_connection((address, port), CONNECT_SECONDS) as connection:
            return push_pull(connection, push)
    return None


def index_members_by_address(state: GossipState | None) -> dict[str, GossipMember]:
    return {str(member.address): member for member in state.members} if state else {}


def announce_endpoints(
    local_address: str, state: GossipState, action: str, endpoints: Iterable[SerfEndpoint]
) -> None:
    """Send a Serf event for each endpoint to this host's Docker engine, ignoring errors.

    ``action`` is "join" or "leave". The engine's gossip ``state`` supplies the events' Lamport time.
    """
    with contextlib.suppress(OSError, ValueError), socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        time = parse_event_clock(state)
        for endpoint in endpoints:
            datagrams.sendto(
                encode_serf_event(action, endpoint, time, tcp=False), (local_address, GOSSIP_PORT)
            )


def parse_endpoint(vtep: str, network: str, endpoint: str, cidr: str, mac: str) -> SerfEndpoint:
    """Build an endpoint from its text fields. Raises `ValueError` for values that no engine would send."""
    if not re.fullmatch(
        r"[0-9.]{7,15}( [0-9a-f]{64}){2} [0-9a-f:]{17}", f"{vtep} {network} {endpoint} {mac}"
    ):
        raise ValueError("no endpoint")
    interface = IPv4Interface(cidr)
    return SerfEndpoint(vtep, network, endpoint, str(interface.ip), str(interface.netmask), mac)


def parse_local_endpoints(local_address: str, lines: Iterable[str]) -> list[SerfEndpoint]:
    """Parse this host's endpoints, skipping malformed lines.

    Each line has the ids of the network and the endpoint, the address, the prefix length and the MAC.
    """
    endpoints = []
    for line in lines:
        with contextlib.suppress(ValueError):
            network, endpoint, address, length, mac = line.split()
            endpoints.append(parse_endpoint(local_address, network, endpoint, f"{address}/{length}", mac))
    return endpoints


def fetch_store_json(server: str, path: str, certificate: str, headers: Mapping[str, str]) -> Any:
    """Return a store server's answer to a GET request, or None if it gives none that can be read.

    ``certificate`` is a file with the key, the certificate and the CA.
    """
    try:
        connection = http.client.HTTPConnection(server, timeout=STORE_SECONDS)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(certificate)
            context.load_cert_chain(certificate)
            connection = http.client.HTTPSConnection(server, timeout=STORE_SECONDS, context=context)
        connection.request("GET", path, headers=headers)
        return json.loads(connection.getresponse().read(16 * MAX_ANSWER_BYTES))
    except (OSError, ValueError, http.client.HTTPException):
        return None


def read_consul_records(server: str, certificate: str) -> dict[str, str]:
    """Return the JSON that Docker stores in Consul for each overlay endpoint, by Consul key."""
    headers = {}
    with contextlib.suppress(OSError), open(ENGINE_ENV_FILE) as file:
        for token in re.findall(r"^CONSUL_HTTP_TOKEN=(\S+)", file.read(), re.MULTILINE):
            headers["X-Consul-Token"] = token
    entries = fetch_store_json(server, f"/v1/kv/{ENDPOINT_KEY_PREFIX}?recurse=true", certificate, headers)
    records = {}
    for entry in entries if isinstance(entries, list) else ():
        with contextlib.suppress(ValueError, LookupError, TypeError):
            records[str(entry["Key"])] = base64.b64decode(entry["Value"]).decode()
    return records


def read_etcd_records(servers: Iterable[str], certificate: str) -> dict[str, str]:
    """Return the JSON that Docker stores for each overlay endpoint, by etcd key, from the first server that
    has a quorum."""
    for server in servers:
        answer = fetch_store_json(
            server, f"/v2/keys/{ENDPOINT_KEY_PREFIX}?recursive=true&quorum=true", certificate, {}
        )
        with contextlib.suppress(LookupError, TypeError, AttributeError):
            networks = answer["node"].get("nodes", ())
            return {
                str(node["key"]): node.get("value", "")
                for network in networks
                for node in network.get("nodes", ())
            }
    return {}


def read_stored_endpoints(store: str, certificate: str) -> dict[SerfEndpoint, str]:
    """Return the container name of each overlay endpoint in the cluster store, or nothing if the store
    does not answer. ``store`` is a consul:// or etcd:// URL."""
    records = {}
    if url := re.match(r"consul://([0-9.]+:\d+)", store):
        records = read_consul_records(url[1], certificate)
    elif url := re.match(r"etcd://([0-9.:,]+)", store):
        records = read_etcd_records(url[1].split(","), certificate)
    endpoints = {}
    for key, record in records.items():
        with contextlib.suppress(ValueError, LookupError, TypeError):
            network, endpoint = key.strip("/")[len(ENDPOINT_KEY_PREFIX) :].split("/")
            value = json.loads(record)
            interface = value["ep_iface"]
            found = parse_endpoint(value["locator"], network, endpoint, interface["addr"], interface["mac"])
            endpoints[found] = value.get("name", "")
    return endpoints


def select_peer_endpoints(stored: Collection[SerfEndpoint], peers: Collection[str]) -> list[SerfEndpoint]:
    """Return the peers' stored endpoints, except those whose address is recorded more than once."""
    # Of two records of one address, one is of a container that is gone.
    record_counts = Counter((endpoint.network, endpoint.address) for endpoint in stored)
    return [
        endpoint
        for endpoint in stored
        if endpoint.vtep in peers and record_counts[endpoint.network, endpoint.address] == 1
    ]


def merge_split_gossip(store: str, certificate: str, local_address: str, *peers: str) -> int:
    """Join this Docker engine and the reachable engines at ``peers`` into one gossip cluster. Return
    `EXIT_MERGED` if it was split, 0 if not, and `EXIT_SILENT` if the local engine does not answer.

    An engine joins the gossip only once, through one neighbour, so engines that start together can form
    separate clusters (moby#35807).

    If there is no split, announce the overlay endpoints again: this host's, read from standard input, and
    the live peers', read from the cluster store at the URL ``store``. An engine never announces a
    container that it attached before joining the gossip, and answers queries for that container with
    "vtep:<nil>" (measured with 20.10, after reboots).
    """
    state = exchange_gossip_state(local_address)
    known = index_members_by_address(state)
    if state is None or local_address not in known:
        return EXIT_SILENT
    seen = {peer for peer in peers if peer in known and known[peer].alive}
    unseen = [peer for peer in peers if peer not in seen]
    # All at once, since most of them may be off.
    with ThreadPoolExecutor(len(unseen) or 1) as pool:
        views = dict(zip(unseen, map(index_members_by_address, pool.map(exchange_gossip_state, unseen))))
    answering = {peer: view for peer, view in views.items() if peer in view}
    if not answering:
        remote = select_peer_endpoints(read_stored_endpoints(store, certificate), seen)
        announce_endpoints(
            local_address, state, "join", parse_local_endpoints(local_address, sys.stdin) + remote
        )
        return 0
    for peer, view in answering.items():
        if not (local_address in view and view[local_address].alive):
            exchange_gossip_state(peer, [known[local_address].build_alive_record(view.get(local_address))])
    exchange_gossip_state(
        local_address, [view[peer].build_alive_record(known.get(peer)) for peer, view in answering.items()]
    )
    print(f"the gossip was split: introduced this engine to those at {' '.join(answering)}")
    return EXIT_MERGED


def print_peer_endpoints(store: str, certificate: str, local_address: str, *peers: str) -> int:
    """Print the peers' endpoints as the cluster store records them."""
    for endpoint in select_peer_endpoints(read_stored_endpoints(store, certificate), peers):
        print(endpoint.vtep, endpoint.network, endpoint.address, endpoint.mac)
    return 0


def announce_leave(store: str, certificate: str, local_address: str, network: str, name: str) -> int:
    """Tell the other engines by gossip that the container ``name`` has left an overlay, as its engine would
    have. Return exit code 1 unless the cluster store has the container on this host."""
    stored = read_stored_endpoints(store, certificate)
    endpoints = [endpoint for endpoint in stored if endpoint.network == network and stored[endpoint] == name]
    if {endpoint.vtep for endpoint in endpoints} != {local_address}:
        return 1
    # Without gossip, no peer has stale FDB entries.
    if state := exchange_gossip_state(local_address):
        announce_endpoints(local_address, state, "leave", endpoints)
    return 0


def main(action: str, *arguments: str) -> int:
    """Run an action: ``leave`` announces that a container is gone, ``merge`` repairs a split gossip cluster,
    and any other prints the peers' endpoints."""
    if action == "leave":
        return announce_leave(*arguments)
    return merge_split_gossip(*arguments) if action == "merge" else print_peer_endpoints(*arguments)
