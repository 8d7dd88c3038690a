"""What `check` and the monitor know of containers and what they measure. The tool shares these types.

Records travel as JSON arrays, between hosts and to the tool. Each field has a default, which gives its type.
"""

from __future__ import annotations

import fnmatch
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

KINDS = PEERS, NAMES, EGRESS, PORTS, POLICY = "peers", "names", "egress", "ports", "policy"
"""What a user depends on. The name of each check begins with one of these."""
PLACEMENT, VISITS = "placement", "visits"
"""The kinds of the checks of projects. Their results have an `Ailment.alias` as ``source_id``."""
REACH, SIZE, LOOKUP = "peers.reach", "peers.size", "names.lookup"
ISOLATED = "peers.isolation"
TO_FLEET, TO_TARGET, NO_TARGET = "egress.fleet", "egress.target", "egress.unmeasured"
EGRESS_SIZE, OUTSIDE_NAMES = "egress.size", "egress.names"
SERVICE_CHECKS = SERVICE_NAME, VIRTUAL_ADDRESS, MESH_PORT = "names.service", "peers.service", "ports.mesh"
NOT_STARTED, POOL_FULL = "containers.start", "addresses.use"
CONNTRACK_FULL, VACANT_CALL = "kernel.conntrack", "containers.calls"
FULL_CONNTRACK_SHARE = 0.9
LOCAL_PORT, REMOTE_PORT, LISTED_PORT = "ports.local", "ports.remote", "ports.listed"
ALLOWED, FORBIDDEN, OTHER_POLICY = "policy.allowed", "policy.forbidden", "policy.differs"
NO_ENGINE, NO_PEER, AGENT_ERROR = "monitor.engine", "monitor.peer", "monitor.agent"
STATES = PASSED, SUSPECT, FAILED, ACCEPTED = "passed", "suspect", "failed", "accepted"
"""A suspect has failed, but not for long enough: its container may be starting or stopping."""
RESERVED_ADDRESSES = 3
"""How many addresses of a subnet no container can have: its own address, its gateway and its broadcast."""
UNKNOWN_PORTS = 0
"""In place of a list of ports: any may be in use."""
MAX_RECORDS, MAX_TEXT_LENGTH, MAX_FIELD_ITEMS = 100_000, 1000, 1000
"""Limits of what is decoded: records in a list, characters of a text, and items in a field."""


class Endpoint(NamedTuple):
    """A running container's attachment to a multi-host network.

    The last three fields listed here are only for a network with a policy.

    - ``id``: an identifier that changes when the container restarts.
    - ``name``: the DNS name by which other containers find the container; "" if there is none.
    - ``ports``: the TCP ports at which the container listens.
    - ``young``: whether the attachment or its policy is so new that other hosts may not know of it yet.
    - ``aliases``: the short DNS names that applications ask for.
    - ``service``: the swarm service, if the container is one of its tasks.
    - ``policy``: the digest of the policy rules on the container's host.
    - ``terms``: the container's name and labels, as far as these rules use them.
    - ``udp_ports``: the container's bound UDP ports; `UNKNOWN_PORTS` means that any may be in use.
    """

    id: str = ""
    host: str = ""
    container: str = ""
    namespace: str = ""
    network: str = ""
    network_id: str = ""
    address: str = ""
    name: str = ""
    ports: tuple[int, ...] = ()
    young: bool = False
    address6: str = ""
    policy: str = ""
    terms: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    service: str = ""
    udp_ports: tuple[int, ...] = (UNKNOWN_PORTS,)


class Published(NamedTuple):
    """A published TCP port of a host, which should lead to a container.

    - ``id``: the ID of the container's first endpoint.
    - ``address``, ``port``: where the port is bound on the host.
    - ``inner_address``, ``inner_port``: the container's address and port to which it is mapped.
    """

    id: str = ""
    host: str = ""
    container: str = ""
    address: str = ""
    port: int = 0
    inner_address: str = ""
    inner_port: int = 0
    young: bool = False


class RunningVersion(NamedTuple):
    """A service that runs on a host. What the host does not know is empty.

    - ``serial``: that of the host's `History`.
    - ``version``, ``settings``: short digests of its `Version` there, and of what it was started with.
    - ``images``: the `HostImage.content` of its containers.
    """

    project: str = ""
    service: str = ""
    serial: str = ""
    version: str = ""
    settings: str = ""
    images: tuple[str, ...] = ()


class Result(NamedTuple):
    """The result of one connectivity measurement, made from a container or from a host itself.

    - ``check``: the name of the check.
    - ``source``: the container that sent the probes; "" if the host itself did.
    - ``target``: the probed container, or a target that the inventory lists.
    - ``problem``: what went wrong; "" if the measurement passed.
    - ``address``, ``port``: where the TCP SYN went. They are set only if it failed, or if it tested a host, a
      published port or a network policy.
    - ``protocol``: the probe's protocol; "" for a TCP SYN.
    """

    check: str = ""
    state: str = PASSED
    network: str = ""
    source_host: str = ""
    source: str = ""
    source_id: str = ""
    target_host: str = ""
    target: str = ""
    target_id: str = ""
    problem: str = ""
    address: str = ""
    port: int = 0
    protocol: str = ""

    @property
    def kind(self) -> str:
        """The part of the check's name before the dot, such as "peers"."""
        return self.check.partition(".")[0]

    @property
    def direction(self) -> str:
        """The source and the target as text, as in "web (host1) -> db (host2)"."""
        ends = ((self.source, self.source_host), (self.target, self.target_host))
        return " -> ".join(f"{n} ({host})" if n and host else n or host for n, host in ends if n or host)

    @property
    def line(self) -> str:
        """A one-line summary with the direction, the network and the problem."""
        network = f" on {self.network}" if self.network else ""
        return f"{self.direction}{network}: {self.problem or 'ok'}"


class Call(NamedTuple):
    """A container's recent tries to connect to one TCP port within its network, none of them answered.

    - ``client_id``: the id of the container's endpoint on that network.
    - ``swarm_service``: the container's swarm service, if it is a task.
    - ``reached_address``: where the packets go, after any translation of ``address``.
    - ``silence``: the seconds since the last try.
    - ``duration``, ``pause``: the seconds from the first try to the last, and the most between two.
    - ``service``: the service to which a project has given ``address``; "" if none has.
    - ``replica_addresses``: the addresses recorded for its containers, if ``address`` is one of them.
    - ``is_left_by_member``: a member of a set has left ``address``.
    """

    client_id: str = ""
    host: str = ""
    client: str = ""
    swarm_service: str = ""
    network: str = ""
    network_id: str = ""
    address: str = ""
    port: int = 0
    reached_address: str = ""
    silence: int = 0
    duration: int = 0
    pause: int = 0
    service: str = ""
    replica_addresses: tuple[str, ...] = ()
    is_left_by_member: bool = False

    @property
    def key(self) -> tuple[str, str, str]:
        """What identifies the call from one reading to the next."""
        return self.client_id, self.target, self.reached_address

    @property
    def target(self) -> str:
        """The address and the port as text."""
        return f"[{self.address}]:{self.port}" if ":" in self.address else f"{self.address}:{self.port}"


class Hop(NamedTuple):
    """An interface at which a traced SYN probe, or the ``reply`` to it, was captured.

    ``addressed`` says that the frame came in for this interface's MAC address. The fields after it are from
    the packet's outermost headers.
    """

    trace: int = 0
    reply: bool = False
    namespace: str = ""
    interface: str = ""
    outgoing: bool = False
    in_vxlan: bool = False
    addressed: bool = False
    source_address: str = ""
    target_address: str = ""
    source_port: int = 0
    port: int = 0
    length: int = 0
    ttl: int = 0


class Route(NamedTuple):
    """How a kernel routes a packet.

    - ``entry``: the matching route, as `ip route` prints it.
    - ``refusal``: the route, rule or policy that stops the packet, as the subject of a sentence.
    - ``mtu``: the route's own MTU, or the one that ICMP has taught the kernel; 0 for that of the interface.
    """

    interface: str = ""
    gateway_address: str = ""
    source_address: str = ""
    entry: str = ""
    refusal: str = ""
    mtu: int = 0


class LookupTrace(NamedTuple):
    """The name servers that take part in a container's lookup.

    - ``resolvers``: those in its resolv.conf.
    - ``hosts_file_address``: what its /etc/hosts gives for the name.
    - ``own_servers``, ``host_servers``: those from ``--dns``, and those that a new container would get.
    - ``recorded``: those to which the engine says that it forwards.
    - ``asked``: those to whose port 53 the query was seen to go.
    """

    resolvers: tuple[str, ...] = ()
    hosts_file_address: str = ""
    own_servers: tuple[str, ...] = ()
    host_servers: tuple[str, ...] = ()
    recorded: tuple[str, ...] = ()
    asked: tuple[str, ...] = ()


class Accept(NamedTuple):
    """An inventory entry that marks a reported problem as intended, so that it does not count as a failure.

    - ``finding``: the name of a check, or the part of that name before a dot.
    - ``hosts``: the hosts to which the entry applies; empty for all.
    - ``containers``: the container names to which it applies, which may have wildcards; empty for all.
    """

    finding: str = ""
    hosts: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()
    reason: str = ""

    def covers(self, check: str, hosts: Iterable[str], containers: Iterable[str] = ()) -> bool:
        """Return whether this entry accepts a finding of the check that involves these hosts and
        containers."""
        name_matches = (
            fnmatch.fnmatchcase(name, pattern) for name in containers for pattern in self.containers
        )
        return (
            f"{check}.".startswith(f"{self.finding}.")
            and (not self.hosts or not set(self.hosts).isdisjoint(hosts))
            and (not self.containers or any(name_matches))
        )

    def covers_result(self, result: Result) -> bool:
        """Return whether this entry marks the failed measurement as intended."""
        # Egress is a matter of the sender's host alone.
        hosts = (result.source_host, *([result.target_host] if result.kind != EGRESS else []))
        alias = result.source_id if result.kind in (PLACEMENT, VISITS) else ""
        return self.covers(result.check, hosts, filter(None, (result.source, result.target, alias)))


class Host(NamedTuple):
    """A host of the fleet, with the addresses at which probes reach it.

    - ``address``: its IPv4 address outside any WireGuard tunnel; "" if it has none.
    - ``port``: a port of ``address`` at which other hosts get an answer, unless a firewall drops the probe.
    - ``inner_address``: its address inside the tunnel or, without a tunnel, the address that it advertises.
    """

    name: str = ""
    address: str = ""
    port: int = 0
    inner_address: str = ""


class Target(NamedTuple):
    """What containers must reach outside: a name or an address, and a TCP port; 0 for a ping."""

    host: str = ""
    port: int = 0

    def __str__(self) -> str:
        return f"{self.host}:{self.port}" if self.port else self.host
