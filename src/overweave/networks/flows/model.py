"""Flows: connections with the same client, server and port. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace

from overweave.agent.policy import Denial, End, Policy
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped

CONTAINER, SERVICE, HOST, OUTSIDE, HIDDEN, UNKNOWN = (
    "container",
    "service",
    "host",
    "outside",
    "hidden",
    "unknown",
)
"""A `SERVICE` is a swarm's virtual address. A `HIDDEN` client came through docker-proxy or the routing mesh.
An `UNKNOWN` address is of the network: its container has gone, or its host was not read."""


@frozen
class Party:
    """One end of a flow.

    - ``name`` is the address if nothing else is known, or a range that has many outside addresses. Then
      ``address`` is one of them.
    - ``host`` is that of a container.
    - ``by_name`` has the directions of the rules in which ``host:`` matches this address of a host.
    """

    kind: str
    name: str
    address: str
    host: str = ""
    terms: frozenset[str] = field(default=frozenset(), compare=False)
    by_name: tuple[str, ...] = ()

    def __str__(self) -> str:
        where = SERVICE if self.kind == SERVICE else self.host
        return f"{self.name} ({where})" if where else self.name


@frozen
class Flow:
    """``connections`` are all that the kernels remember, ``open`` or not. ``port`` is 0 for a protocol
    without ports. ``denial`` says why a policy forbids it."""

    client: Party
    server: Party
    protocol: str
    port: int
    connections: int = 0
    open: int = 0
    denial: Denial | None = None

    @property
    def ports(self) -> str:
        protocol = f"protocol {self.protocol}" if self.protocol.isdigit() else self.protocol
        return f"{protocol}/{self.port}" if self.port else protocol

    @property
    def hosts(self) -> tuple[str, ...]:
        """Those of its containers, the server's first."""
        return tuple(party.host for party in (self.server, self.client) if party.host)

    @property
    def is_named(self) -> bool:
        """Whether a rule could name both ends."""
        return UNKNOWN not in (self.client.kind, self.server.kind)

    def judged(self, policy: Policy) -> Flow:
        # An address of the network without a container has only the rights that anybody has.
        nobody = policy.config.subnet.partition("/")[0]
        client, server = (End(party.address or nobody, party.terms) for party in (self.client, self.server))
        return replace(self, denial=policy.denial(client, server, self.protocol, self.port))


@frozen
class Flows:
    """``seconds``: for how long they were watched. ``unread`` says why the list of a host is missing, or not
    whole."""

    network: str
    flows: tuple[Flow, ...]
    dropped: tuple[Flow, ...]
    unread: Mapping[str, str]
    seconds: float = 0.0


def by_names(flows: Iterable[Flow]) -> list[Flow]:
    """Adds up those that look the same to people, as of IPv4 and IPv6."""
    alike = grouped(((str(flow.client), str(flow.server), flow.ports, flow.denial), flow) for flow in flows)
    return [
        replace(
            its[0], connections=sum(flow.connections for flow in its), open=sum(flow.open for flow in its)
        )
        for its in alike.values()
    ]
