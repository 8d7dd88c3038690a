"""What an engine reports about its own place in a swarm, and a manager about all nodes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from ipaddress import ip_network

from overweave.core.command import query_script
from overweave.core.frozen import frozen
from overweave.core.ip import without_port
from overweave.core.printable import one_line
from overweave.core.protocols import EngineReader, Json, Reader
from overweave.remote.facts.parsing import nested, objects, reading_answer, text, text_at, whole

from .contents import Contents

INACTIVE, LOCKED, ERROR = "inactive", "locked", "error"
READY, ACTIVE = "ready", "active"
REACHABLE = "reachable"


@frozen
class SwarmMembership:
    """An engine's place in a swarm.

    - ``state`` is the engine's own word: inactive, pending, active, error or locked. ``error`` is the reason.
    - ``address`` is the one that it advertises.
    - ``remotes`` are the managers that it knows, each as ``address:port``.
    - ``cluster`` is the id of the swarm, and ``port`` the UDP port of its VXLAN, 0 for the usual one.
      ``pools`` are as in `Cluster`. Only a manager knows them.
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
        return self.state == "active"

    @property
    def managers(self) -> dict[str, int]:
        """The ports of the ``remotes``, by address."""
        parts = ((without_port(remote), remote.rpartition(":")[2]) for remote in self.remotes)
        return {address: int(port) for address, port in parts if port.isdecimal() and len(port) < 6}


@frozen
class Node:
    """A node as a manager lists it.

    - ``state`` is ready, down, unknown or disconnected.
    - ``manager`` is reachable, unreachable or unknown, and "" for a worker.
    - ``authority`` is the CA that issued its certificate, and the one that it trusts, in the form of
      `Cluster`. Engines before 17.06 don't report it.
    - ``address`` is the one from which it calls the managers. A manager is called at its ``raft_address``.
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

    @property
    def ready(self) -> bool:
        return self.state == READY and self.manager in ("", REACHABLE)


@frozen
class Cluster:
    """The swarm itself.

    - ``authority`` is the CA whose certificates all nodes should have.
    - ``rotating``: the nodes are getting certificates of a new CA. The swarm reports that one when all
      have them.
    - ``external`` is the URL of a CA outside the swarm, "" if the managers issue the certificates.
    - ``autolock``: managers wait for a key when they start.
    - ``pools`` are the ranges from which new networks get their subnets. Before 18.09, it reports none.
    - ``spec`` belongs to ``version``.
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
    """All nodes by id, as one manager sees them. ``leader`` is a node's name, "" while there is none.
    ``contents`` is None if no manager listed them."""

    nodes: Mapping[str, Node]
    cluster: Cluster = Cluster()
    contents: Contents | None = None

    @property
    def leader(self) -> str:
        return next((node.name for node in self.nodes.values() if node.leader), "")

    def called(self, node: Node) -> str:
        """The name by which ``docker node`` finds a node, or its id if other nodes have the same name."""
        namesakes = sum(other.name == node.name for other in self.nodes.values())
        return node.name if node.name and namesakes == 1 else node.id


def parse_member(info: Mapping[str, Json]) -> SwarmMembership:
    """Read the answer to ``GET /info``. Engines before 1.12 have no swarm in it."""
    swarm = info.get("Swarm") or {}
    cluster = swarm.get("Cluster") or {}
    return SwarmMembership(
        state=text(swarm.get("LocalNodeState") or INACTIVE),
        node=text_at(swarm, "NodeID"),
        address=text_at(swarm, "NodeAddr"),
        manager=swarm.get("ControlAvailable") is True,
        remotes=tuple(text_at(remote, "Addr") for remote in objects(swarm.get("RemoteManagers"))),
        error=one_line(swarm.get("Error") or ""),
        cluster=text_at(cluster, "ID"),
        port=whole(cluster.get("DataPathPort") or 0),
        pools=_pools(cluster),
    )


def member(engine: EngineReader) -> SwarmMembership:
    """Ask an engine about its place in a swarm. Raises `EngineError`, also if its answer makes no sense."""
    info = engine.info()
    with reading_answer("the engine's answer about its swarm can't be read", "`docker info`"):
        return parse_member(info)


def locks(reader: Reader, root: str) -> bool:
    """Whether the managers of a host's swarm lock themselves. If no manager answers, the key file of the node
    shows it: then it is encrypted. ``root`` is the engine's folder."""
    (result,) = reader.ask(query_script('grep -q ENCRYPTED "$1"/swarm/certificates/*.key', root))
    return result.ok


def gather_nodes(engine: EngineReader) -> SwarmFacts:
    """Ask a manager. Raises `EngineError` if the swarm has no leader, or the answer makes no sense."""
    nodes, cluster = engine.nodes(), engine.cluster()
    with reading_answer("the swarm's nodes make no sense", "`docker node ls`"):
        return SwarmFacts({node.id: node for node in map(_node, nodes)}, _cluster(cluster))


def _cluster(raw: Json) -> Cluster:
    spec = raw.get("Spec") or {}
    external_cas = list(objects(nested(spec, "CAConfig", "ExternalCAs")))
    return Cluster(
        version=whole(nested(raw, "Version", "Index") or 0),
        spec=dict(spec),
        authority=_ca(raw),
        rotating=raw.get("RootRotationInProgress") is True,
        external=one_line(external_cas[0].get("URL") or "somebody else", 200) if external_cas else "",
        autolock=nested(spec, "EncryptionConfig", "AutoLockManagers") is True,
        pools=_pools(raw),
    )


def _pools(cluster: Json) -> tuple[str, ...]:
    return tuple(str(ip_network(text(pool), strict=False)) for pool in cluster.get("DefaultAddrPool") or ())


def _ca(raw: Json) -> str:
    """All CAs of engines have the same subject, so only their keys distinguish them."""
    return " ".join(text_at(raw, "TLSInfo", key) for key in ("TrustRoot", "CertIssuerPublicKey")).strip()


def _node(raw: Json) -> Node:
    spec, status, manager = raw.get("Spec") or {}, raw.get("Status") or {}, raw.get("ManagerStatus") or {}
    return Node(
        id=text(raw["ID"]),
        name=text_at(raw, "Description", "Hostname"),
        role=text_at(spec, "Role"),
        availability=text_at(spec, "Availability"),
        state=text_at(status, "State"),
        address=text_at(status, "Addr"),
        manager=text_at(manager, "Reachability"),
        leader=manager.get("Leader") is True,
        version=whole(nested(raw, "Version", "Index") or 0),
        spec=dict(spec),
        authority=_ca(raw.get("Description") or {}),
        raft_address=without_port(text_at(manager, "Addr")),
    )
