"""The hosts' part of `fab flows`: the connections of a network's containers, counted. The tool shares its
types.

A host's own table lacks what crosses an overlay, and without br_netfilter what stays on its bridge. But each
container's namespace tracks IPv4, because Docker's resolver has NAT rules there. A connection is in several
of these tables, so a flow gets the highest of their counts, and not the sum.
"""

from __future__ import annotations

import contextlib
import re
from bisect import bisect
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

from overweave.agent.check.survey import DEFAULT_ROUTE_TARGET, SANDBOXED_RUNTIME
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.routing import find_source_and_mtu
from overweave.agent.model.docker_insides import BALANCER_PREFIX
from overweave.agent.model.policy import build_container_terms, make_label_term
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.requests import serve_requests
from overweave.agent.runtime.resolv_conf import read_host_name_servers

from .flow_sources import (
    TCP,
    ConnectionGroup,
    count_ipv6_sockets,
    count_tracked_connections,
    read_dropped_flows,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

ENGINE_SECONDS = 30
MAX_FLOWS = 5000
"""The limit on the flows that one host reports; the busiest come first."""
MAX_OUTSIDE_ADDRESSES = 16
"""More outside addresses than these, at one container and port, become one flow."""
PROXY, MESH = "docker-proxy", "routing mesh"
"""In place of the address of a client that these hide."""
SEEN_BY_CLIENT, SEEN_BY_SERVER = 1, 2
SWARM_SERVICE_LABEL = "com.docker.swarm.service.name"
NON_PEER_ADDRESS = re.compile(r"(?:0|127|22[4-9]|2[3-5]\d)\.|::1?$|(?:fe80|ff\w\w):")
"""Loopback, multicast, broadcast, IPv6 link-local, and no address at all."""
PROTOCOL_NAMES = {1: "icmp", 6: "tcp", 17: "udp", 47: "gre", 58: "icmp", 132: "sctp"}


class AddressOwner(NamedTuple):
    """A container or swarm service that owns addresses of the network.

    - ``terms``: its name and labels, for network policy rules; empty for Overweave's containers and for load
      balancers.
    - ``tracks``: whether conntrack in its network namespace sees all its IPv4 connections.
    """

    name: str
    addresses: list[str]
    terms: list[str]
    tracks: bool = False
    is_service: bool = False


class FlowCount(NamedTuple):
    """The number of connections from one client to one port of a server.

    - ``connections``: how many connections were seen; 0 if the client sent packets that are not known to
      have arrived.
    - ``open``: how many of them are still open.
    - ``witnesses``: a bit mask of the sides (client, server) that track the flow in their own network
      namespace.
    - ``last``: if many outside addresses were merged into this entry, the highest of them, with the lowest
      in ``client`` or ``server``; otherwise "".
    """

    client: str
    server: str
    protocol: str
    port: int
    connections: int = 0
    open: int = 0
    witnesses: int = 0
    last: str = ""

    def joined(self, other: FlowCount) -> FlowCount:
        """Merge two observations of the same flow, keeping the higher counts, and each side (client or
        server) that saw it."""
        return self._replace(
            connections=max(self.connections, other.connections),
            open=max(self.open, other.open),
            witnesses=self.witnesses | other.witnesses,
        )


class HostFlowReport(NamedTuple):
    """One host's report of its tracked connections.

    - ``owners``: the containers and services that own the addresses.
    - ``flows``: the connections, counted by client, server and port.
    - ``dropped``: the connections that the network policy blocked, counted in the same way.
    - ``left_out``: the number of flows omitted because of the report's size limit.
    """

    owners: list[AddressOwner]
    flows: list[FlowCount]
    dropped: list[FlowCount]
    left_out: int


def merge_duplicate_flows(flows: Iterable[FlowCount]) -> list[FlowCount]:
    found: dict[object, FlowCount] = {}
    for flow in flows:
        key = flow[:4]
        found[key] = flow.joined(found[key]) if key in found else flow
    return list(found.values())


def _build_flow_count(client: str, server: str, protocol: int, port: int, *counts: Any) -> FlowCount:
    """Build a `FlowCount`, turning the IP protocol number into its name. ``counts`` are the remaining
    fields."""
    return FlowCount(client, server, PROTOCOL_NAMES.get(protocol, str(protocol)), port, *counts)


def _sum_into_flows(groups: Iterable[tuple[ConnectionGroup, int, int]]) -> Iterator[FlowCount]:
    """Add up connections by client, server, protocol and port. Each item is a group of connections, its size,
    and a bit mask of the sides (client, server) that saw it."""
    sums: dict[tuple[str, str, int, int], list[int]] = {}
    for group, count, witnesses in groups:
        totals = sums.setdefault(group[:4], [0, 0, witnesses])
        totals[0] += count
        if group.is_open:
            totals[1] += count
    return (_build_flow_count(*key, *totals) for key, totals in sums.items())


class FlowCollector:
    """Collects the flows of some networks' containers on this host, given the networks' ranges and the host's
    own addresses."""

    def __init__(self, networks: Sequence[str], ranges: Sequence[str], own: Collection[str]) -> None:
        self.owners: list[AddressOwner] = []
        self._networks, self._own = networks, frozenset(own)
        self._ranges = [ip_network(one) for one in ranges]
        self._resolvers = set(read_host_name_servers())
        self._published: dict[tuple[str, str, int], tuple[str, int]] = {}
        self._local: set[str] = set()
        self._parsed = lru_cache(maxsize=None)(ip_address)

    def collect_flows(self) -> list[FlowCount]:
        """Return the merged flows from the tables of the containers and the host, and record who owns each
        address. Raises `EngineError` and `OSError`."""
        engine = EngineClient(ENGINE_SECONDS)
        ingress = {network["Name"] for network in engine.get("/networks") if network.get("Ingress")}
        found: list[FlowCount] = []
        for listed in engine.get("/containers/json"):
            if ((listed.get("NetworkSettings") or {}).get("Networks") or {}).keys() & self._networks:
                # It may stop meanwhile.
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    found += self.read_container(
                        engine.get(f"/containers/{listed['Id']}/json"), listed, ingress
                    )
        for network in self._networks:
            self.owners += _list_swarm_owners(engine, network)
        found += _sum_into_flows(self._read_host_conntrack())
        return merge_duplicate_flows(filter(self.is_policy_relevant, found))

    def read_container(
        self, inspected: Any, listed: Any, ingress: Collection[str], namespace: str = ""
    ) -> Iterator[FlowCount]:
        """Yield a container's connection counts, and record its addresses in ``owners``.

        ``inspected`` and ``listed`` are Docker's inspect and list data for it, and ``ingress`` names Swarm's
        ingress networks. Pass ``namespace`` for a container that has ended.
        """
        endpoints = (
            inspected["NetworkSettings"]["Networks"] if inspected and inspected["State"]["Pid"] else {}
        )
        joined = [
            endpoints[network] for network in self._networks if endpoints.get(network, {}).get("IPAddress")
        ]
        if not joined:
            return
        addresses = [e[key] for key in ("IPAddress", "GlobalIPv6Address") for e in joined if e.get(key)]
        ipv4_address = addresses[0]
        name = inspected["Name"].lstrip("/")
        terms = sorted(build_container_terms(name, inspected["Config"]["Labels"] or {}))
        tracks = not SANDBOXED_RUNTIME.search(inspected["HostConfig"].get("Runtime") or "")
        self.owners.append(AddressOwner(name, addresses, terms, tracks))
        if not terms:
            return
        self._local.update(addresses)
        for port in listed.get("Ports") or ():
            bound = port.get("IP", "") if port.get("IP", "").strip("0.:") else ""
            self._published[port["Type"], bound, port.get("PublicPort", -1)] = (
                ipv4_address,
                port["PrivatePort"],
            )
        network_addresses = {address: address for address in addresses}
        with enter_namespace(namespace or f"/proc/{inspected['State']['Pid']}/ns/net"):
            tables = [count_tracked_connections(), *([count_ipv6_sockets()] if ":" in addresses[-1] else [])]
            with contextlib.suppress(OSError):
                # An overlay's containers leave by docker_gwbridge, which is none of their listed networks.
                if (egress_address := find_source_and_mtu(DEFAULT_ROUTE_TARGET)[0]) not in {
                    endpoint["IPAddress"] for endpoint in endpoints.values()
                }:
                    network_addresses[egress_address] = ipv4_address
        mesh = {endpoints[network]["IPAddress"] for network in ingress if network in endpoints}

        def select_container_groups(
            table: dict[ConnectionGroup, int],
        ) -> Iterator[tuple[ConnectionGroup, int, int]]:
            """Yield (group, count, `SEEN_BY_CLIENT` or `SEEN_BY_SERVER`) for the connections in which this
            container is either client or server. Its end is rewritten to its address on the observed
            network."""
            for group, count in table.items():
                if group.client in network_addresses and group.server in network_addresses:
                    continue
                if group.server in mesh:
                    yield group._replace(client=MESH, server=ipv4_address), count, SEEN_BY_SERVER
                elif group.server in network_addresses:
                    yield group._replace(server=network_addresses[group.server]), count, SEEN_BY_SERVER
                elif group.client in network_addresses:
                    arrived = count if self._counts_as_delivered(group) else 0
                    yield group._replace(client=network_addresses[group.client]), arrived, SEEN_BY_CLIENT

        for table in tables:
            yield from _sum_into_flows(select_container_groups(table))

    def _read_host_conntrack(self) -> Iterator[tuple[ConnectionGroup, int, int]]:
        """Yield the groups of connections in the host's conntrack table that involve a local container, each
        with its count and a bit mask of the sides (client, server) that count as having seen it."""
        for group, count in count_tracked_connections().items():
            translated = group.called != (group.server, group.port)
            if group.server in self._own and group.client not in self._own and not translated:
                protocol = PROTOCOL_NAMES.get(group.protocol, "")
                bindings = ((protocol, bound, group.port) for bound in (group.server, ""))
                if container_port := next(filter(None, map(self._published.get, bindings)), None):
                    yield (
                        group._replace(client=PROXY, server=container_port[0], port=container_port[1]),
                        count,
                        SEEN_BY_SERVER,
                    )
                    continue
            local_ends = self._local & {group.client, group.server}
            # A host begins to track a connection when it can, and then takes the next sender for the client.
            is_backwards = group.backwards and group.protocol == TCP
            if (
                local_ends
                and not is_backwards
                and (group.server in self._local or self._counts_as_delivered(group))
            ):
                # Without docker-proxy, neither end of such a connection sees the other's address.
                yield (
                    group,
                    count,
                    (SEEN_BY_CLIENT | SEEN_BY_SERVER) if translated and len(local_ends) == 2 else 0,
                )

    def _counts_as_delivered(self, group: ConnectionGroup) -> bool:
        """Return whether connections seen at the client count as having reached the server.

        They do if they were answered, or went to this host or out of the network. Whether unanswered
        datagrams reached a container is known only on that container's host.
        """
        return group.answered or group.server in self._own or not self.is_in_network(group.server)

    def is_in_network(self, address: str) -> bool:
        """Return whether an address is in the network's ranges, or is the placeholder for docker-proxy
        (`PROXY`) or for Swarm's routing mesh (`MESH`)."""
        return address in (PROXY, MESH) or any(self._parsed(address) in subnet for subnet in self._ranges)

    def is_policy_relevant(self, flow: FlowCount) -> bool:
        """Return whether a policy rule could be about this flow. No rule is about DNS to the host's
        resolvers, loopback, or traffic without a single receiver."""
        if flow.port == 53 and flow.server in self._resolvers:
            return False
        return not any(map(NON_PEER_ADDRESS.match, flow[:2]))

    def fold_outside_addresses(
        self, flows: Iterable[FlowCount], boundary_ranges: Iterable[str]
    ) -> Iterator[FlowCount]:
        """Yield the flows, folding each large group that differs only in the outside address into one flow.

        No folded flow spans addresses both inside and outside one of the ``boundary_ranges``, so a policy
        with these ranges treats all its addresses alike.
        """
        edges = sorted(
            (subnet.version, edge)
            for subnet in map(ip_network, boundary_ranges)
            for edge in (int(subnet.network_address), int(subnet.broadcast_address) + 1)
        )
        groups: dict[object, list[tuple[int, str, FlowCount]]] = {}
        for flow in flows:
            if self.is_in_network(flow.client) == self.is_in_network(flow.server):
                yield flow
                continue
            outside_address = flow.server if self.is_in_network(flow.client) else flow.client
            version, number = self._parsed(outside_address).version, int(self._parsed(outside_address))
            ends = (end if end != outside_address else "" for end in flow[:2])
            key = (*ends, flow.protocol, flow.port, flow.witnesses, version, bisect(edges, (version, number)))
            groups.setdefault(key, []).append((number, outside_address, flow))
        for group in groups.values():
            group_flows = [flow for _, _, flow in group]
            if len(group) <= MAX_OUTSIDE_ADDRESSES:
                yield from group_flows
            else:
                total, still_open = (
                    sum(flow.connections for flow in group_flows),
                    sum(flow.open for flow in group_flows),
                )
                yield min(group)[2]._replace(connections=total, open=still_open, last=max(group)[1])


def _list_swarm_owners(engine: EngineClient, network: str) -> Iterator[AddressOwner]:
    """Yield the network's Swarm services and load balancers, with their addresses.

    Both appear in connections: a client connects to the service's virtual address, and the task sees a
    load balancer's address as the client.
    """
    raw = engine.get(f"/networks/{network}?verbose=true") or {}
    for key, endpoint in (raw.get("Containers") or {}).items():
        if key.startswith(BALANCER_PREFIX):
            yield AddressOwner(key, [endpoint["IPv4Address"].partition("/")[0]], [])
    for name, service in (raw.get("Services") or {}).items():
        if name and service.get("VIP", "")[:1].isdigit():
            yield AddressOwner(
                name, [service["VIP"]], [make_label_term(f"{SWARM_SERVICE_LABEL}={name}")], is_service=True
            )


def read_host_flows(
    networks: list[str],
    ranges: list[str],
    host_addresses: list[str],
    boundary_ranges: list[str],
    has_policy: bool,
) -> HostFlowReport:
    """Collect the connection counts (flows) of this host's containers on ``networks``, whose subnets are
    ``ranges``. For ``boundary_ranges``, see `FlowCollector.fold_outside_addresses`."""
    collector = FlowCollector(networks, ranges, host_addresses)
    flows = sorted(
        collector.fold_outside_addresses(collector.collect_flows(), boundary_ranges),
        key=lambda flow: (-flow.open, -flow.connections),
    )
    denied = (
        filter(collector.is_policy_relevant, (_build_flow_count(*key) for key in read_dropped_flows()))
        if has_policy
        else ()
    )
    return HostFlowReport(
        collector.owners,
        flows[:MAX_FLOWS],
        list(collector.fold_outside_addresses(denied, boundary_ranges)),
        len(flows[MAX_FLOWS:]),
    )


class FlowRequestHandler:
    """The handler of the request of `fab flows` on one host."""

    PROGRAM: ClassVar[str] = "flows"

    def read_flows(
        self,
        networks: list[str],
        ranges: list[str],
        host_addresses: list[str],
        boundary_ranges: list[str],
        has_policy: bool,
    ) -> HostFlowReport:
        """Return the report of `read_host_flows`."""
        try:
            return read_host_flows(networks, ranges, host_addresses, boundary_ranges, has_policy)
        except (LookupError, TypeError, AttributeError) as e:
            raise EngineError(f"the engine's answer makes no sense: {type(e).__name__}: {e}") from e


def main(token: str) -> None:
    serve_requests(token, FlowRequestHandler(), (EngineError, OSError))
