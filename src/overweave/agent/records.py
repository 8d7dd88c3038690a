"""What `check` and the monitor know of containers and what they measure. The tool shares these types.

Records travel as JSON arrays, between hosts and to the tool. Each field has a default, which gives its type.
"""

from __future__ import annotations

import fnmatch
import json
import socket
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from .sockets import family_of

if TYPE_CHECKING:
    from collections.abc import Iterable

PROBE_LABEL = "io.overweave.probe"
"""Of the containers that a proof starts for a moment."""
ROUTED_LABEL = "io.overweave.routed"
"""Of each host's bridge of a routed network. Its value is the range."""
SWARM_TASK_LABEL = "com.docker.swarm.task.id"
"""The label of a container that a swarm created. The swarm replaces it by itself, and an old one that is
started again would run beside the new one."""
KINDS = PEERS, NAMES, EGRESS, PORTS, POLICY = "peers", "names", "egress", "ports", "policy"
"""What a user depends on. The name of each check begins with one of these."""
REACH, SIZE, LOOKUP = "peers.reach", "peers.size", "names.lookup"
TO_FLEET, TO_TARGET, NO_TARGET = "egress.fleet", "egress.target", "egress.unmeasured"
EGRESS_SIZE, OUTSIDE_NAMES = "egress.size", "egress.names"
OF_SERVICES = SERVICE_NAME, VIRTUAL_ADDRESS, MESH_PORT = "names.service", "peers.service", "ports.mesh"
NOT_STARTED, POOL_FULL = "containers.start", "addresses.use"
LOCAL_PORT, REMOTE_PORT = "ports.local", "ports.remote"
ALLOWED, FORBIDDEN, OTHER_POLICY = "policy.allowed", "policy.forbidden", "policy.differs"
NO_ENGINE, NO_PEER, AGENT_ERROR = "monitor.engine", "monitor.peer", "monitor.agent"
STATES = PASSED, SUSPECT, FAILED, ACCEPTED = "passed", "suspect", "failed", "accepted"
"""A suspect has failed, but not for long enough: its container may be starting or stopping."""
RESERVED_ADDRESSES = 3
"""Of a subnet: its own address, its gateway and its broadcast."""
UNKNOWN_PORTS = 0
"""In place of a list of ports: any may be in use."""
MOST_RECORDS, MOST_CHARACTERS, MOST_ITEMS = 100_000, 1000, 1000
"""Limits of what is decoded: records in a list, characters of a text, and items in a field."""


class Endpoint(NamedTuple):
    """A running container on a network that spans the fleet.

    ``id`` changes when the container restarts. ``name`` is what other containers resolve, "" for nothing.
    ``ports`` are TCP ports at which it accepts connections. ``young``: it or its policy is new, and the other
    hosts may not know that yet. On a network with a policy, ``policy`` is the digest of its host's rules, and
    ``terms`` are those of its terms that these rules have, and ``udp_ports`` those that it has bound.
    ``aliases`` are the short names that applications ask for. ``service`` is the swarm service of a task.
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
    """A TCP port of a host, bound at ``address``, that should lead to a container. ``id`` is that of the
    container's first endpoint."""

    id: str = ""
    host: str = ""
    container: str = ""
    address: str = ""
    port: int = 0
    inner_address: str = ""
    inner_port: int = 0
    young: bool = False


class Result(NamedTuple):
    """One measurement, from a container or from a host itself (``source`` is "").

    ``target`` is a container, or what the inventory lists. ``problem`` is "" if it passed. ``address`` and
    ``port`` are where its SYN went, if that failed or was for a host, a published port or a policy.
    ``protocol`` is "" for a SYN.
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
        return self.check.partition(".")[0]

    @property
    def direction(self) -> str:
        ends = ((self.source, self.source_host), (self.target, self.target_host))
        return " -> ".join(f"{n} ({host})" if n and host else n or host for n, host in ends if n or host)

    @property
    def line(self) -> str:
        network = f" on {self.network}" if self.network else ""
        return f"{self.direction}{network}: {self.problem or 'ok'}"


class Hop(NamedTuple):
    """Where a packet of a trace was seen: the SYN, or the ``reply`` to it."""

    trace: int = 0
    reply: bool = False
    namespace: str = ""
    interface: str = ""
    outgoing: bool = False
    in_vxlan: bool = False


class Accept(NamedTuple):
    """What the operator intends. ``finding`` is the name of a check, or its part before a dot. Without
    ``hosts`` or ``containers`` it holds for all; containers may have wildcards."""

    finding: str = ""
    hosts: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()
    reason: str = ""

    def covers(self, check: str, hosts: Iterable[str], containers: Iterable[str] = ()) -> bool:
        named = (fnmatch.fnmatchcase(name, wanted) for name in containers for wanted in self.containers)
        return (
            f"{check}.".startswith(f"{self.finding}.")
            and (not self.hosts or not set(self.hosts).isdisjoint(hosts))
            and (not self.containers or any(named))
        )

    def covers_result(self, result: Result) -> bool:
        # Egress is a matter of the sender's host alone.
        hosts = (result.source_host, *([result.target_host] if result.kind != EGRESS else []))
        return self.covers(result.check, hosts, filter(None, (result.source, result.target)))


class Host(NamedTuple):
    """``address`` is its IPv4 address outside any tunnel, "" for none. Other hosts get an answer there at
    ``port``, unless a firewall drops it. ``inner_address`` is the one inside the tunnel; without a tunnel,
    the one that it advertises."""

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


class Listing(NamedTuple):
    """What a host tells the others of its containers."""

    endpoints: tuple[Endpoint, ...] = ()
    published: tuple[Published, ...] = ()

    @classmethod
    def decode(cls, value: Any) -> Listing:
        """Raises `ValueError`."""
        endpoints, published = _array(value, 2)
        return cls(decode(Endpoint, endpoints), decode(Published, published))


class Settings(NamedTuple):
    """``hosts`` are all of the fleet, in the order of the ring."""

    host: str = ""
    hosts: tuple[Host, ...] = ()
    targets: tuple[Target, ...] = ()
    accepts: tuple[Accept, ...] = ()

    @classmethod
    def decode(cls, value: Any) -> Settings:
        """Raises `ValueError`."""
        host, hosts, targets, accepts = _array(value, 4)
        return cls(str(host), decode(Host, hosts), decode(Target, targets), decode(Accept, accepts))

    @property
    def own(self) -> Host:
        return next(host for host in self.hosts if host.name == self.host)

    @property
    def others(self) -> tuple[Host, ...]:
        """The other hosts, beginning with the next one in the ring."""
        at = self.hosts.index(self.own)
        return self.hosts[at + 1 :] + self.hosts[:at]


FIELDS_IN_FORMAT_1: dict[type, int] = {Endpoint: 13, Result: 12}
"""Monitors of that format write so many fields, and accept no more."""
R = TypeVar("R", Endpoint, Published, Result, Hop, Accept, Host, Target)


def encode(value: object) -> str:
    """JSON without a blank, so that it is one word of a line."""
    return json.dumps(value, separators=(",", ":")).replace(" ", "\\u0020")


def parse(text: str | bytes) -> Any:
    """Raises `ValueError`."""
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("JSON is nested too deeply") from None


def decode(kind: type[R], rows: Any) -> tuple[R, ...]:
    """Records from JSON that is not trusted. Raises `ValueError`."""
    if not isinstance(rows, list) or len(rows) > MOST_RECORDS:
        raise ValueError(f"expected at most {MOST_RECORDS} of {kind.__name__}")
    fields = kind._field_defaults.items()
    return tuple(
        kind._make(_field(name, default, value) for (name, default), value in zip(fields, row))
        for row in (_array(_add_new_fields(kind, row), len(fields)) for row in rows)
    )


def _add_new_fields(kind: type[R], row: Any) -> Any:
    if isinstance(row, list) and len(row) == FIELDS_IN_FORMAT_1.get(kind):
        return row + [list(one) if isinstance(one, tuple) else one for one in kind()[len(row) :]]
    return row


def _array(value: Any, length: int) -> list[Any]:
    if not isinstance(value, list) or len(value) != length:
        raise ValueError(f"expected an array of {length}")
    return value


def _field(name: str, default: object, value: Any) -> object:
    if isinstance(default, tuple) and isinstance(value, list) and len(value) <= MOST_ITEMS:
        return tuple(_field(name, 0 if name.endswith("ports") else "", item) for item in value)
    if type(value) is type(default):
        if isinstance(value, int) and 0 <= value <= 0xFFFF:
            return value
        # A socket would take anything but an address for a name, and resolve it.
        is_text = not value or "address" not in name
        # A term is a text of the inventory behind a prefix.
        most = 2 * MOST_CHARACTERS if name == "terms" else MOST_CHARACTERS
        if isinstance(value, str) and len(value) <= most and (is_text or is_ip(value)):
            return value
    raise ValueError(f"{name} is not valid")


def is_ip(text: str) -> bool:
    try:
        socket.inet_pton(family_of(text), text)
    except (OSError, ValueError):
        return False
    return True
