"""What an engine reports about its own place in a swarm, and a manager about all nodes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from ipaddress import ip_network

from overweave.agent.model.docker_insides import NODE_KEY
from overweave.core.command import query
from overweave.core.frozen import frozen
from overweave.core.ip import strip_port
from overweave.core.printable import to_safe_line
from overweave.core.protocols import EngineReader, Json, Reader
from overweave.remote.facts.base.parsing import (
    get_nested,
    get_text_at,
    require_list,
    require_text,
    require_uint,
    translate_parse_errors,
)

from .contents import SwarmContents

INACTIVE, LOCKED, ERROR = "inactive", "locked", "error"
READY, ACTIVE = "ready", "active"
UNKNOWN = "unknown"
"""The state that a new leader gives each node, until the node registers with it or counts as down."""
REACHABLE = "reachable"


@frozen
class SwarmMembership:
    """A Docker engine's swarm membership, as ``docker info`` reports it.

    - ``state``: inactive, pending, active, error or locked.
    - ``error``: the engine's swarm error message, if any.
    - ``node``, ``address``: the engine's node ID and advertised address.
    - ``remotes``: the managers that the engine knows, each as ``address:port``.

    Only a manager reports these fields:

    - ``cluster``: the swarm's ID.
    - ``port``: the UDP port for VXLAN; 0 for the default.
    - ``pools``: the address ranges from which new networks get their subnets.
    """

    state: str = INACTIVE
    node: str = ""
    address: str = ""
    manager: bool = False
    remotes: tuple[str, ...] = ()
    error: str = ""
    cluster: str = ""
    port: int = 0
    pools: tuple[str, ...] = ()

    @property
    def there(self) -> bool:
        """Whether the engine is in a swarm, in whatever state."""
        return self.state != INACTIVE

    @property
    def active(self) -> bool:
        """Whether the engine is an active node of a swarm."""
        return self.state == "active"

    @property
    def managers(self) -> dict[str, int]:
        """The port of each manager that the engine knows, by address."""
        parts = ((strip_port(remote), remote.rpartition(":")[2]) for remote in self.remotes)
        return {address: int(port) for address, port in parts if port.isdecimal() and len(port) < 6}


@frozen
class Node:
    """A swarm node, as a manager lists it.

    - ``state``: ready, down, unknown or disconnected.
    - ``manager``: a manager's status (reachable, unreachable or unknown); "" for a worker.
    - ``authority``: the node's trust root and its certificate's issuer key, for comparison with
      `Cluster.authority`. Engines before 17.06 don't report them.
    - ``address``: the address from which the node connects to the managers.
    - ``raft_address``: the address at which the node listens if it is a manager.
    - ``engine``: the version of its Docker.
    """

    id: str
    name: str
    role: str
    availability: str
    state: str
    address: str
    manager: str = ""
    leader: bool = False
    version: int = 0
    spec: Mapping[str, Json] = field(default_factory=dict, compare=False)
    authority: str = ""
    raft_address: str = ""
    engine: str = ""

    @property
    def ready(self) -> bool:
        """Whether the node is ready and, if it is a manager, reachable."""
        return self.state == READY and self.manager in ("", REACHABLE)


@frozen
class Cluster:
    """The swarm-wide settings, from ``GET /swarm``.

    - ``spec``, ``version``: the swarm's raw specification, and the version at which it was read.
    - ``authority``: the identity of the CA that should have issued every node's certificate.
    - ``rotating``: whether a CA rotation is under way. ``authority`` stays the old CA until all nodes have
      new certificates.
    - ``external``: the URL of an external CA; "" if the managers issue the certificates.
    - ``autolock``: whether managers wait for an unlock key when they start.
    - ``pools``: the address ranges from which new networks get their subnets; empty before Docker 18.09.
    """

    version: int = 0
    spec: Mapping[str, Json] = field(default_factory=dict, compare=False)
    authority: str = ""
    rotating: bool = False
    external: str = ""
    autolock: bool = False
    pools: tuple[str, ...] = ()


@frozen
class SwarmFacts:
    """The state of a swarm, as one manager sees it.

    - ``nodes``: all nodes, by ID.
    - ``contents``: the services and other objects that users have in the swarm; None if no manager listed
      them.
    - ``leader``: the name of the leading manager; "" while there is none.
    """

    nodes: Mapping[str, Node]
    cluster: Cluster = Cluster()
    contents: SwarmContents | None = None

    @property
    def leader(self) -> str:
        """The name of the leading manager, or "" while there is none."""
        return next((node.name for node in self.nodes.values() if node.leader), "")

    def called(self, node: Node) -> str:
        """Return the name by which ``docker node`` finds a node, or its id if other nodes have the same
        name."""
        namesakes = sum(other.name == node.name for other in self.nodes.values())
        return node.name if node.name and namesakes == 1 else node.id


def parse_membership(info: Mapping[str, Json]) -> SwarmMembership:
    """Parse an engine's swarm state, role and known managers from the answer to ``GET /info``. Engines before
    1.12 report none, and count as inactive."""
    swarm = info.get("Swarm") or {}
    cluster = swarm.get("Cluster") or {}
    return SwarmMembership(
        state=require_text(swarm.get("LocalNodeState") or INACTIVE),
        node=get_text_at(swarm, "NodeID"),
        address=get_text_at(swarm, "NodeAddr"),
        manager=swarm.get("ControlAvailable") is True,
        remotes=tuple(get_text_at(remote, "Addr") for remote in require_list(swarm.get("RemoteManagers"))),
        error=to_safe_line(swarm.get("Error") or ""),
        cluster=get_text_at(cluster, "ID"),
        port=require_uint(cluster.get("DataPathPort") or 0),
        pools=_parse_address_pools(cluster),
    )


def fetch_membership(engine: EngineReader) -> SwarmMembership:
    """Ask a Docker engine for its swarm state and role. Raises `EngineError` if the request fails or the
    answer is malformed."""
    info = engine.info()
    with translate_parse_errors("the engine's answer about its swarm can't be read", "`docker info`"):
        return parse_membership(info)


def is_autolock_enabled(reader: Reader, data_root: str) -> bool:
    """Return whether the swarm of a host has autolock on. Autolock encrypts the key file of the node, so this
    works even if no manager answers."""
    (result,) = reader.ask(query("grep", "-q", "ENCRYPTED", f"{data_root}/{NODE_KEY}"))
    return result.ok


def gather_nodes(engine: EngineReader) -> SwarmFacts:
    """Ask a manager for the swarm's nodes and settings. Raises `EngineError` if the swarm has no leader, or
    the answer is malformed."""
    nodes, cluster = engine.nodes(), engine.cluster()
    with translate_parse_errors("the swarm's nodes make no sense", "`docker node ls`"):
        return SwarmFacts({node.id: node for node in map(_parse_node, nodes)}, _parse_cluster(cluster))


def _parse_cluster(raw: Json) -> Cluster:
    """Parse the swarm-wide settings (CA, autolock, address pools) from the answer to ``GET /swarm``."""
    spec = raw.get("Spec") or {}
    external_cas = list(require_list(get_nested(spec, "CAConfig", "ExternalCAs")))
    return Cluster(
        version=require_uint(get_nested(raw, "Version", "Index") or 0),
        spec=dict(spec),
        authority=_parse_ca_identity(raw),
        rotating=raw.get("RootRotationInProgress") is True,
        external=to_safe_line(external_cas[0].get("URL") or "somebody else", 200) if external_cas else "",
        autolock=get_nested(spec, "EncryptionConfig", "AutoLockManagers") is True,
        pools=_parse_address_pools(raw),
    )


def _parse_address_pools(cluster: Json) -> tuple[str, ...]:
    return tuple(
        str(ip_network(require_text(pool), strict=False)) for pool in cluster.get("DefaultAddrPool") or ()
    )


def _parse_ca_identity(raw: Json) -> str:
    """Return the trust root and issuer key that identify a CA. All CAs of engines have the same subject, so
    only their keys distinguish them."""
    return " ".join(get_text_at(raw, "TLSInfo", key) for key in ("TrustRoot", "CertIssuerPublicKey")).strip()


def _parse_node(raw: Json) -> Node:
    spec, status, manager = raw.get("Spec") or {}, raw.get("Status") or {}, raw.get("ManagerStatus") or {}
    return Node(
        id=require_text(raw["ID"]),
        name=get_text_at(raw, "Description", "Hostname"),
        role=get_text_at(spec, "Role"),
        availability=get_text_at(spec, "Availability"),
        state=get_text_at(status, "State"),
        address=get_text_at(status, "Addr"),
        manager=get_text_at(manager, "Reachability"),
        leader=manager.get("Leader") is True,
        version=require_uint(get_nested(raw, "Version", "Index") or 0),
        spec=dict(spec),
        authority=_parse_ca_identity(raw.get("Description") or {}),
        raft_address=strip_port(get_text_at(manager, "Addr")),
        engine=get_text_at(raw, "Description", "Engine", "EngineVersion"),
    )
