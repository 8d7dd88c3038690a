"""Flows: connections with the same client, server and port. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace

from overweave.agent.model.policy import ConnectionEnd, Denial, Policy
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key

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
class FlowParty:
    """The client or the server of observed connections: a container, a service, a host or an outside address.

    - ``name``: its name, or its address if nothing else is known, or a range if it stands for many outside
      addresses.
    - ``address``: its address or, for a range, one of the addresses.
    - ``host``: for a container, the host on which it runs.
    - ``terms``: its name and labels, for the selectors of a network policy.
    - ``by_name``: for a host's address, the rule directions (ingress, egress) in which a policy's ``host:``
      matches this address.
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
    """The connections from one client to one port of a server.

    - ``port``: the server's port; 0 for a protocol without ports.
    - ``connections``: the number of connections that the kernels remember, whether open or not.
    - ``open``: how many of them are still open.
    - ``denial``: why a network policy forbids the flow; None if it is allowed, or was not judged.
    """

    client: FlowParty
    server: FlowParty
    protocol: str
    port: int
    connections: int = 0
    open: int = 0
    denial: Denial | None = None

    @property
    def ports(self) -> str:
        """The protocol and port as text, such as tcp/80."""
        protocol = f"protocol {self.protocol}" if self.protocol.isdigit() else self.protocol
        return f"{protocol}/{self.port}" if self.port else protocol

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts of the flow's containers, the server's first."""
        return tuple(party.host for party in (self.server, self.client) if party.host)

    @property
    def is_named(self) -> bool:
        """Whether both client and server are identified, so that a network policy rule could select them."""
        return UNKNOWN not in (self.client.kind, self.server.kind)

    def with_policy_verdict(self, policy: Policy) -> Flow:
        """Return a copy whose ``denial`` is the policy's verdict on this flow."""
        # An address of the network without a container has only the rights that anybody has.
        unowned_address = policy.config.subnet.partition("/")[0]
        client, server = (
            ConnectionEnd(party.address or unowned_address, party.terms)
            for party in (self.client, self.server)
        )
        return replace(self, denial=policy.find_denial(client, server, self.protocol, self.port))


@frozen
class NetworkFlows:
    """The connections observed on a network.

    - ``flows``: the connections that pass.
    - ``dropped``: the connections that the network policy dropped.
    - ``unread``: for each host whose report is missing or incomplete, the reason.
    - ``seconds``: how long the connections were watched.
    """

    network: str
    flows: tuple[Flow, ...]
    dropped: tuple[Flow, ...]
    unread: Mapping[str, str]
    seconds: float = 0.0


def sum_flows_by_name(flows: Iterable[Flow]) -> list[Flow]:
    """Add up the flows that would be displayed identically, such as those over IPv4 and IPv6."""
    groups = group_by_key(
        ((str(flow.client), str(flow.server), flow.ports, flow.denial), flow) for flow in flows
    )
    return [
        replace(
            group[0],
            connections=sum(flow.connections for flow in group),
            open=sum(flow.open for flow in group),
        )
        for group in groups.values()
    ]
