"""Steps on the cluster store: its servers, its access, its data."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from overweave.core.model import CONTAINER
from overweave.remote.facts.credentials import Credentials

from .base import HostStep, some


@dataclass(frozen=True)
class _StopsStore(HostStep):
    @property
    def restarts(self) -> tuple[str, ...]:
        return ("consul",)


@dataclass(frozen=True)
class RunService(HostStep):
    """Run the store as a systemd service, now and after each boot. ``replace``: it already runs, and is
    restarted. ``new_data`` is the data folder that this creates, "" if it exists."""

    unit: str
    path: str
    content: str = field(repr=False)
    previous: str = field(default="", repr=False)
    replace: bool = False
    new_data: str = ""

    def __str__(self) -> str:
        return f"{'restart' if self.replace else 'run'} service {self.unit}"

    @property
    def restarts(self) -> tuple[str, ...]:
        return ("consul",) if self.replace else ()


@dataclass(frozen=True)
class StartService(HostStep):
    unit: str

    def __str__(self) -> str:
        return f"start service {self.unit}"


@dataclass(frozen=True)
class RemoveService(_StopsStore):
    """Stop the store's service on a host, and remove its unit and its ``data``."""

    unit: str
    path: str
    data: str
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"remove service {self.unit}, and its data"


@dataclass(frozen=True)
class MoveStore(_StopsStore):
    """Stop the store on a host, and copy its data for what it is moved ``to``: a container or a service.

    The old container or service is removed when the whole plan has succeeded, and so is the ``image`` that a
    deployment had uploaded.
    """

    to: str
    image: str = ""

    def __str__(self) -> str:
        return f"stop the store, and copy its data for a {self.to}"


@dataclass(frozen=True)
class AwaitLeader(HostStep):
    """Wait until the store has a leader."""

    def __str__(self) -> str:
        return "wait until the store has elected a leader"


@dataclass(frozen=True)
class AwaitAgent(HostStep):
    """Wait until the store's agent on a host has joined the servers. If it ``votes``, wait until raft counts
    its vote and it has caught up with them. ``others`` are hosts with servers."""

    others: tuple[str, ...] = ()
    votes: bool = False

    def __str__(self) -> str:
        if self.votes:
            return "wait until its server votes and has caught up with the leader"
        return "wait until its agent has joined the servers"


@dataclass(frozen=True)
class RetireServer(HostStep):
    """Make a host's server leave the quorum, stop it, and delete its copy of the store.

    ``id`` is its id in raft, "" if raft does not know it. ``name`` is its agent's. ``others`` are hosts with
    servers that stay.
    """

    id: str
    name: str
    others: tuple[str, ...]
    run_as: str = CONTAINER

    def __str__(self) -> str:
        return "remove its server from the quorum, and delete its copy of the store"


@dataclass(frozen=True)
class _ServerGoes(HostStep):
    id: str
    name: str
    address: str

    def __str__(self) -> str:
        return f"remove the server {self.name or '?'} at {self.address} from the quorum"


@dataclass(frozen=True)
class RemovePeer(_ServerGoes):
    """Remove a server from the quorum whose host is gone. ``id`` is its id in raft, ``name`` its agent's, ""
    if unknown. ``host`` has a server that stays."""


@dataclass(frozen=True)
class AddMember(HostStep):
    """Let another host's server join a store in etcd. ``host`` has a server that stays."""

    name: str
    address: str

    def __str__(self) -> str:
        return f"add the server on {self.name} at {self.address} to the store"


@dataclass(frozen=True)
class MoveMember(HostStep):
    """Tell a store in etcd the new address of the server on ``host``. ``via`` has a server that answers."""

    via: str
    address: str

    def __str__(self) -> str:
        return f"tell the store that its server moves to {self.address}"


@dataclass(frozen=True)
class RemoveMember(_ServerGoes):
    """Remove a server from a store in etcd by its ``id``. ``host`` has a server that stays."""


@dataclass(frozen=True)
class ForgetQuorum(_StopsStore):
    """Stop a server and delete its copy of the store, so that it can't vote in an old quorum."""

    run_as: str = CONTAINER
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return "stop its server, and delete its copy of the store"


@dataclass(frozen=True)
class RecoverQuorum(_StopsStore):
    """Make a server that has lost its quorum the only voter. ``id`` is its id in raft, and ``address``
    includes the port."""

    id: str
    address: str
    run_as: str = CONTAINER
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return "restart its server as the only voter (raft/peers.json)"


@dataclass(frozen=True)
class CheckVersion(HostStep):
    """Check the version in an image: it must be a valid upgrade from those that are ``running``."""

    image: str
    running: tuple[str, ...]

    def __str__(self) -> str:
        return f"check which version {self.image} has"


@dataclass(frozen=True)
class GrantAccess(HostStep):
    """Give the store the tokens of its agents and of the engines, and encrypt its agents' gossip with the
    fleet's key."""

    credentials: Credentials = field(repr=False)

    def __str__(self) -> str:
        return "restrict the store to the fleet's agents and engines"


@dataclass(frozen=True)
class RestoreStore(HostStep):
    """Replace all data in the store with a ``snapshot``.

    ``label`` describes the backup. ``engines`` has the name under which each host's engine must be registered
    after that. ``credentials`` are the present ones: the backup may be older.
    """

    label: str
    snapshot: bytes = field(repr=False)
    engines: Mapping[str, str] = field(repr=False)
    credentials: Credentials | None = field(default=None, repr=False)
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"replace all data in the store with the backup {self.label}"


@dataclass(frozen=True)
class RestoreKeys(HostStep):
    """Replace all data in a store in etcd with these ``keys``, except for the registrations of engines. Keys
    that have the right value are left alone."""

    label: str
    keys: Mapping[str, bytes] = field(repr=False)
    engines: Mapping[str, str] = field(repr=False)
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"replace all data in the store with the backup {self.label}"


@dataclass(frozen=True)
class HoldAddresses(HostStep):
    """Mark addresses as taken in the store, so that no other container gets them. ``key`` is the one of the
    subnet's address mask."""

    key: str
    subnet: str
    addresses: tuple[str, ...]

    def __str__(self) -> str:
        return f"mark {some(self.addresses)} of {self.subnet} as taken in the store"


@dataclass(frozen=True)
class KeyWrite:
    """A key of the store, with its old and its new value. None means that the key does not exist."""

    key: str
    old: bytes | None
    new: bytes | None


@dataclass(frozen=True)
class PutKeys(HostStep):
    """Write keys of the store in this order, each only if its value has not changed. ``does`` describes that
    in a few words."""

    does: str
    writes: tuple[KeyWrite, ...] = field(repr=False)

    def __str__(self) -> str:
        return self.does


@dataclass(frozen=True)
class ForgetAgent(HostStep):
    """Remove the agent of a host that is gone from the store's gossip and catalog. ``host`` is any that runs
    the store. ``server`` is the agent's id in raft, "" if it has none: it is removed from there first."""

    agent: str
    server: str = ""
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        what = "server" if self.server else "agent"
        return f"remove the {what} {self.agent} from the store"


StoreStep = (
    RunService
    | StartService
    | RemoveService
    | MoveStore
    | AwaitLeader
    | AwaitAgent
    | RetireServer
    | RemovePeer
    | AddMember
    | MoveMember
    | RemoveMember
    | ForgetQuorum
    | RecoverQuorum
    | CheckVersion
    | GrantAccess
    | RestoreStore
    | RestoreKeys
    | HoldAddresses
    | PutKeys
    | ForgetAgent
)
