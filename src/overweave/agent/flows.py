"""The hosts' part of `fab flows`: the connections of a network's containers, counted. It answers requests as
`agent.check` does, and the tool shares its types.

A host's own table lacks what crosses an overlay, and without br_netfilter what stays on its bridge. But each
container's namespace tracks IPv4, because Docker's resolver has NAT rules there. A connection is in several
of these tables, so a flow gets the highest of their counts, and not the sum.
"""

from __future__ import annotations

import contextlib
import re
import sys
from bisect import bisect
from functools import lru_cache
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

from .engine import Engine, EngineError
from .flow_sources import TCP, Alike, dropped, ipv6_sockets, tracked
from .namespaces import inside
from .policy import label_term, terms_of
from .protocol import report
from .records import encode, parse
from .resolv_conf import host_name_servers
from .routing import route
from .survey import OWN_KERNEL, UNROUTED

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

ENGINE_SECONDS = 30
MOST_FLOWS = 5000
"""Of one host; the busiest come first."""
MOST_STRANGERS = 16
"""More outside addresses than these, at one container and port, become one flow."""
PROXY, MESH = "docker-proxy", "routing mesh"
"""In place of the address of a client that these hide."""
BY_CLIENT, BY_SERVER = 1, 2
SWARM_SERVICE_LABEL = "com.docker.swarm.service.name"
NO_PEER = re.compile(r"(?:0|127|22[4-9]|2[3-5]\d)\.|::1?$|(?:fe80|ff\w\w):")
"""Loopback, multicast, broadcast, IPv6 link-local, and no address at all."""
PROTOCOL_NAMES = {1: "icmp", 6: "tcp", 17: "udp", 47: "gre", 58: "icmp", 132: "sctp"}


class Owner(NamedTuple):
    """Who has some addresses of the network: a container, or a swarm's service. Overweave's containers and
    load balancers have no ``terms``. ``tracks``: its namespace knows each of its IPv4 connections."""

    name: str
    addresses: list[str]
    terms: list[str]
    tracks: bool = False
    is_service: bool = False


class Counted(NamedTuple):
    """``witnesses`` says which ends have it in their own namespace. With ``last``, the outside end stands for
    many addresses, up to that one. Without ``connections``, it only says who the sender is."""

    client: str
    server: str
    protocol: str
    port: int
    connections: int = 0
    open: int = 0
    witnesses: int = 0
    last: str = ""

    def joined(self, other: Counted) -> Counted:
        """The same flow as another table has it."""
        return self._replace(
            connections=max(self.connections, other.connections),
            open=max(self.open, other.open),
            witnesses=self.witnesses | other.witnesses,
        )


def merged(flows: Iterable[Counted]) -> list[Counted]:
    found: dict[object, Counted] = {}
    for flow in flows:
        key = flow[:4]
        found[key] = flow.joined(found[key]) if key in found else flow
    return list(found.values())


def _counted(client: str, server: str, protocol: int, port: int, *counts: Any) -> Counted:
    return Counted(client, server, PROTOCOL_NAMES.get(protocol, str(protocol)), port, *counts)


def _summed(found: Iterable[tuple[Alike, int, int]]) -> Iterator[Counted]:
    """Of one table: connections, their number, and their witnesses."""
    sums: dict[tuple[str, str, int, int], list[int]] = {}
    for alike, count, witnesses in found:
        its = sums.setdefault(alike[:4], [0, 0, witnesses])
        its[0] += count
        if alike.is_open:
            its[1] += count
    return (_counted(*key, *its) for key, its in sums.items())


class Host:
    """``ranges`` are the network's, and ``own`` the host's addresses."""

    def __init__(self, network: str, ranges: Sequence[str], own: Collection[str]) -> None:
        self.owners: list[Owner] = []
        self._network, self._own = network, frozenset(own)
        self._ranges = [ip_network(one) for one in ranges]
        self._resolvers = set(host_name_servers())
        self._published: dict[tuple[str, str, int], tuple[str, int]] = {}
        self._local: set[str] = set()
        self._parsed = lru_cache(maxsize=None)(ip_address)

    def flows(self) -> list[Counted]:
        """Raises `EngineError` and `OSError`."""
        engine = Engine(ENGINE_SECONDS)
        ingress = {one["Name"] for one in engine.get("/networks") if one.get("Ingress")}
        found: list[Counted] = []
        for listed in engine.get("/containers/json"):
            if self._network in ((listed.get("NetworkSettings") or {}).get("Networks") or {}):
                # It may stop meanwhile.
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    found += self.read_container(
                        engine.get(f"/containers/{listed['Id']}/json"), listed, ingress
                    )
        self.owners += _of_swarm(engine, self._network)
        found += _summed(self._of_host())
        return merged(filter(self.matters, found))

    def read_container(
        self, raw: Any, listed: Any, ingress: Collection[str], namespace: str = ""
    ) -> Iterator[Counted]:
        """Yield a container's flows, and add it to the owners. ``namespace`` is for one that has ended."""
        endpoints = raw["NetworkSettings"]["Networks"] if raw and raw["State"]["Pid"] else {}
        if not (first := endpoints.get(self._network, {}).get("IPAddress")):
            return
        addresses = list(filter(None, (first, endpoints[self._network].get("GlobalIPv6Address"))))
        name = raw["Name"].lstrip("/")
        terms = sorted(terms_of(name, raw["Config"]["Labels"] or {}))
        tracks = not OWN_KERNEL.search(raw["HostConfig"].get("Runtime") or "")
        self.owners.append(Owner(name, addresses, terms, tracks))
        if not terms:
            return
        self._local.update(addresses)
        for port in listed.get("Ports") or ():
            bound = port.get("IP", "") if port.get("IP", "").strip("0.:") else ""
            self._published[port["Type"], bound, port.get("PublicPort", -1)] = first, port["PrivatePort"]
        own = {address: address for address in addresses}
        with inside(namespace or f"/proc/{raw['State']['Pid']}/ns/net"):
            tables = [tracked(), *([ipv6_sockets()] if addresses[1:] else [])]
            with contextlib.suppress(OSError):
                # An overlay's containers leave by docker_gwbridge, which is none of their listed networks.
                if (leaving := route(UNROUTED)[0]) not in {one["IPAddress"] for one in endpoints.values()}:
                    own[leaving] = first
        mesh = {endpoints[network]["IPAddress"] for network in ingress if network in endpoints}

        def its(table: dict[Alike, int]) -> Iterator[tuple[Alike, int, int]]:
            for alike, count in table.items():
                if alike.client in own and alike.server in own:
                    continue
                if alike.server in mesh:
                    yield alike._replace(client=MESH, server=first), count, BY_SERVER
                elif alike.server in own:
                    yield alike._replace(server=own[alike.server]), count, BY_SERVER
                elif alike.client in own:
                    arrived = count if self._arrives(alike) else 0
                    yield alike._replace(client=own[alike.client]), arrived, BY_CLIENT

        for table in tables:
            yield from _summed(its(table))

    def _of_host(self) -> Iterator[tuple[Alike, int, int]]:
        for alike, count in tracked().items():
            translated = alike.called != (alike.server, alike.port)
            if alike.server in self._own and alike.client not in self._own and not translated:
                protocol = PROTOCOL_NAMES.get(alike.protocol, "")
                at = ((protocol, bound, alike.port) for bound in (alike.server, ""))
                if inner := next(filter(None, map(self._published.get, at)), None):
                    yield alike._replace(client=PROXY, server=inner[0], port=inner[1]), count, BY_SERVER
                    continue
            ends = self._local & {alike.client, alike.server}
            # A host begins to track a connection when it can, and then takes the next sender for the client.
            is_backwards = alike.backwards and alike.protocol == TCP
            if ends and not is_backwards and (alike.server in self._local or self._arrives(alike)):
                # Without docker-proxy, neither end of such a connection sees the other's address.
                yield alike, count, (BY_CLIENT | BY_SERVER) if translated and len(ends) == 2 else 0

    def _arrives(self, alike: Alike) -> bool:
        """Whether datagrams without an answer reach a container, only its host knows."""
        return alike.answered or alike.server in self._own or not self.is_inside(alike.server)

    def is_inside(self, address: str) -> bool:
        return address in (PROXY, MESH) or any(self._parsed(address) in whole for whole in self._ranges)

    def matters(self, flow: Counted) -> bool:
        """Not what no rule is about: names, loopback, and what has no single receiver."""
        if flow.port == 53 and flow.server in self._resolvers:
            return False
        return not any(map(NO_PEER.match, flow[:2]))

    def folded(self, flows: Iterable[Counted], apart: Iterable[str]) -> Iterator[Counted]:
        """No flow stands for addresses both inside and outside one of the ranges ``apart``, so a policy with
        these says the same of all its addresses."""
        edges = sorted(
            (whole.version, edge)
            for whole in map(ip_network, apart)
            for edge in (int(whole.network_address), int(whole.broadcast_address) + 1)
        )
        groups: dict[object, list[tuple[int, str, Counted]]] = {}
        for flow in flows:
            if self.is_inside(flow.client) == self.is_inside(flow.server):
                yield flow
                continue
            outer = flow.server if self.is_inside(flow.client) else flow.client
            version, number = self._parsed(outer).version, int(self._parsed(outer))
            ends = (end if end != outer else "" for end in flow[:2])
            key = (*ends, flow.protocol, flow.port, flow.witnesses, version, bisect(edges, (version, number)))
            groups.setdefault(key, []).append((number, outer, flow))
        for group in groups.values():
            its = [flow for _, _, flow in group]
            if len(group) <= MOST_STRANGERS:
                yield from its
            else:
                total, still_open = sum(flow.connections for flow in its), sum(flow.open for flow in its)
                yield min(group)[2]._replace(connections=total, open=still_open, last=max(group)[1])


def _of_swarm(engine: Engine, network: str) -> Iterator[Owner]:
    """A client calls a service's virtual address, and the task sees that of a load balancer."""
    raw = engine.get(f"/networks/{network}?verbose=true") or {}
    for key, endpoint in (raw.get("Containers") or {}).items():
        if key.startswith("lb-"):
            yield Owner(key, [endpoint["IPv4Address"].partition("/")[0]], [])
    for name, service in (raw.get("Services") or {}).items():
        if name and service.get("VIP", "")[:1].isdigit():
            yield Owner(
                name, [service["VIP"]], [label_term(f"{SWARM_SERVICE_LABEL}={name}")], is_service=True
            )


def read(network: str, ranges: list[str], own: list[str], apart: list[str], has_policy: bool) -> object:
    """The owners of addresses, the flows, what the policy dropped, and how many flows are left out."""
    host = Host(network, ranges, own)
    flows = sorted(host.folded(host.flows(), apart), key=lambda flow: (-flow.open, -flow.connections))
    denied = filter(host.matters, (_counted(*key) for key in dropped())) if has_policy else ()
    return host.owners, flows[:MOST_FLOWS], list(host.folded(denied, apart)), len(flows[MOST_FLOWS:])


def main(token: str) -> None:
    for line in sys.stdin:
        try:
            report(token, "answer", encode(read(*parse(line)[1:])))
        except (EngineError, OSError) as e:
            report(token, "failed", e)
        except (LookupError, TypeError, AttributeError) as e:
            report(token, "failed", f"the engine's answer makes no sense: {type(e).__name__}: {e}")
