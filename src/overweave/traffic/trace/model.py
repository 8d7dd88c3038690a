"""The path of a packet: its hops in order, what each shows, and what is wrong there."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from enum import StrEnum

from overweave.checks.probing.verdict import Verdict
from overweave.core.findings import Finding
from overweave.core.frozen import frozen

from .echo import EchoResult
from .find_container import ResolvedAlias
from .port import PortCheck


class HopKind(StrEnum):
    """What a step on a traced packet's path is: a container, a device, a table entry, a DNS lookup or a
    service's virtual address."""

    CONTAINER = "container"
    INTERFACE = "interface"
    VETH = "veth"
    BRIDGE = "bridge"
    ROUTE = "route"
    VXLAN = "vxlan"
    NEIGHBOUR = "neighbour row"
    FORWARDING = "forwarding row"
    TUNNEL = "tunnel"
    UNDERLAY = "underlay"
    NAME = "name"
    VIRTUAL = "virtual address"

    @property
    def label(self) -> str:
        """The name that is printed. JSON reports have the enum's value instead."""
        return {HopKind.NEIGHBOUR: "neighbour entry", HopKind.FORWARDING: "FDB entry"}.get(self, self.value)


@frozen
class TracedNetwork:
    """The network that two containers share."""

    name: str
    id: str
    driver: str


@frozen
class NamespaceRef:
    """A reference to a network namespace on a host.

    - ``name``: the name that is shown to users.
    - ``path``: the namespace's file on the host; empty for the host's own namespace.
    - ``inode``: the inode number that identifies the namespace; 0 if unknown.
    """

    host: str
    name: str
    path: str
    inode: int


@frozen
class HopProblem:
    """What is wrong, and the command or the change that repairs it."""

    seen: str
    fix: str


@frozen
class Sighting:
    """The ping requests and replies that were captured at one hop.

    - ``request_after``, ``reply_after``: the milliseconds from the first request captured on this host to
      the first request or reply at this hop; None if there was none.
    - ``length``, ``ttl``: those of the first packet.
    - ``outer``: the addresses and VNI of the enclosing VXLAN packet, if any.
    """

    requests: int
    replies: int
    request_after: float | None
    reply_after: float | None
    length: int
    ttl: int
    outer: str = ""


@frozen
class Hop:
    """One step on a packet's path, such as an interface, a bridge or a table entry.

    - ``space``: the network namespace that the hop is in.
    - ``what``: a few words that explain what such a hop does.
    - ``shows``: the hop's addresses and state, as text.
    - ``index``: the index of its interface; 0 for a hop without one.
    - ``mtu``: its MTU in bytes; 0 if it has none.
    - ``overhead``: the bytes of encapsulation around a packet at this hop.
    - ``seen``: what a packet capture saw here; None without a capture.
    - ``tunnel``: whether the interface encapsulates its packets, so that the path below it sets its MTU.
    """

    kind: HopKind
    space: NamespaceRef
    name: str
    what: str
    shows: tuple[str, ...] = ()
    problems: tuple[HopProblem, ...] = ()
    index: int = 0
    mtu: int = 0
    overhead: int = 0
    seen: Sighting | None = None
    tunnel: bool = False

    @property
    def ok(self) -> bool:
        return not self.problems

    @property
    def wire(self) -> bool:
        """Whether packets can be captured at this hop. Table entries have no interface, and a bridge's own
        device does not see the frames that it forwards."""
        return self.index > 0 and self.kind not in (HopKind.BRIDGE, HopKind.NEIGHBOUR, HopKind.FORWARDING)

    @property
    def where(self) -> str:
        """The hop's host, namespace, kind and name, as text."""
        return f"{self.space.host}, {self.space.name}: {self.kind.label} {self.name}"

    def with_problem(self, problem: HopProblem) -> Hop:
        return replace(self, problems=(*self.problems, problem))


@frozen
class SelectingRule:
    """A network policy rule that applies to a traced container: its number from 1, and its selector in
    words."""

    number: int
    selector: str


@frozen
class ForbiddenPacket:
    """A test packet that a trace sent although the network policy forbids it.

    - ``packet``: the kind of packet, such as icmp or tcp/5432.
    - ``direction``: whether the policy limits the target's ingress or the source's egress.
    - ``rules``: the policy rules that set this limit.
    - ``allowed``: the ports that the source may connect to.
    - ``dropped``: whether the packet was really blocked.
    """

    source: str
    target: str
    packet: str
    direction: str
    rules: tuple[SelectingRule, ...]
    allowed: tuple[str, ...]
    dropped: bool


@frozen
class TracedPath:
    """The hops that a packet passes from one container to another, in one direction.

    - ``source``, ``target``: the containers, written as ``NAME on HOST``.
    - ``address``: the target's IP address.
    - ``echo``: the result of pinging the target; None if no echo request was sent.
    - ``forbidden``: set if the network policy forbids these pings.
    """

    source: str
    target: str
    address: str
    hops: tuple[Hop, ...]
    echo: EchoResult | None = None
    forbidden: ForbiddenPacket | None = None

    @property
    def broken(self) -> Hop | None:
        """The first hop that has a problem, or None."""
        return next((hop for hop in self.hops if not hop.ok), None)

    @property
    def arrives(self) -> bool:
        """Whether echo requests of all sizes were answered."""
        return self.echo is not None and self.echo.all_sizes_answered

    @property
    def is_blocked_by_policy(self) -> bool:
        """Whether the network policy dropped the pings on this path, so that their loss does not indicate
        a fault."""
        return self.forbidden is not None and self.forbidden.dropped


@frozen
class NoPathReason:
    """Why no path between two containers can be traced (``seen``), and the remedy (``fix``). ``networks``
    has a label and a list of networks for each container, for display."""

    seen: str
    fix: str
    networks: tuple[tuple[str, str], ...] = ()


@frozen
class ServiceCalls:
    """The result of TCP connection attempts from the client container to a swarm service. ``seen_as`` are the
    source addresses that its tasks saw."""

    address: str
    port: int
    verdict: Verdict
    seen_as: tuple[str, ...]


@frozen
class Translation:
    """An address that the source container sends to another, ``target``, on behalf of a project.

    - ``project``: "" for a detour, which a monitor has written and our probes don't take.
    - ``expires``: whether it ends by itself, as one does that hides a container during an update.
    - ``container``: the one that has ``target``, as ``NAME on HOST``; "" if none has.
    """

    address: str
    target: str
    project: str
    expires: bool
    container: str = ""


@frozen
class Trace:
    """The result of `overweave trace`: the paths between two containers, in both directions.

    - ``there``, ``back``: the forward and the return path; both None if there is no path.
    - ``stopped``: the reason if there is no path.
    - ``notes``: remarks that are not faults.
    - ``captured``: whether packets were captured on the forward path.
    - ``calls``: the result of connection attempts, if the target is a swarm service.
    - ``alias``: the network alias, if the target was named by one.
    - ``port``: the result of the port probe, if a port was probed.
    - ``cause``: the fault of a lower layer that cuts the two hosts apart, if one was found.
    - ``uses_store``: whether either host's engine has a cluster store (Consul or etcd).
    - ``forbidden_port``: the port probe's packet, if the network policy forbids it.
    - ``translations``: those in the source that lead from or to the target.
    """

    source: str
    target: str
    network: str = ""
    driver: str = ""
    there: TracedPath | None = None
    back: TracedPath | None = None
    stopped: NoPathReason | None = None
    notes: tuple[str, ...] = ()
    captured: bool = False
    calls: ServiceCalls | None = None
    alias: ResolvedAlias | None = None
    port: PortCheck | None = None
    cause: Finding | None = None
    uses_store: bool = False
    forbidden_port: ForbiddenPacket | None = None
    translations: tuple[Translation, ...] = ()

    @property
    def ways(self) -> Iterator[TracedPath]:
        """The forward and the return path, where they exist."""
        yield from (path for path in (self.there, self.back) if path is not None)

    @property
    def broken(self) -> Hop | None:
        """The first broken hop, on the forward path or else on the return path."""
        return next((path.broken for path in self.ways if path.broken), None)

    @property
    def arrives(self) -> bool:
        """Whether real packets of all sizes were answered, in both directions."""
        paths = tuple(self.ways)
        called = self.calls is None or self.calls.verdict.ok
        return self.stopped is None and called and bool(paths) and all(path.arrives for path in paths)

    @property
    def forbidden(self) -> tuple[ForbiddenPacket, ...]:
        """The packets that were sent although the policy forbids them."""
        return tuple(filter(None, (*(path.forbidden for path in self.ways), self.forbidden_port)))

    @property
    def passes(self) -> bool:
        """Whether pings were answered in each direction that the network policy does not block.

        If the policy blocks the source's pings, a port must have been probed instead. If it blocks none, this
        equals `arrives`.
        """
        if not any(path.is_blocked_by_policy for path in self.ways):
            return self.arrives
        is_tried = self.port is not None or (self.there is not None and self.there.arrives)
        return is_tried and all(path.arrives or path.is_blocked_by_policy for path in self.ways)

    @property
    def ok(self) -> bool:
        """Whether allowed packets pass, forbidden ones are dropped, and no hop or check has failed."""
        checks = (check for check in (self.alias, self.port) if check)
        is_policy_enforced = all(packet.dropped for packet in self.forbidden)
        return (
            self.passes and is_policy_enforced and self.broken is None and all(check.ok for check in checks)
        )
