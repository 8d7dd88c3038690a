"""Steps on a swarm: its nodes, its keys, its lock."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from overweave.core.command import Secret
from overweave.core.ip import with_port
from overweave.core.model import MANAGER_PORT
from overweave.core.printable import one_line

from .base import HostStep, some


@dataclass(frozen=True)
class InitSwarm(HostStep):
    """Other hosts reach the manager and its containers at ``address``. ``port`` is that of VXLAN (UDP)."""

    address: str
    port: int
    pool: str = ""

    def __str__(self) -> str:
        pool = f", networks from {self.pool}" if self.pool else ""
        return f"create a swarm at {self.address} (VXLAN on UDP {self.port}{pool})"


@dataclass(frozen=True)
class ResizeIngress(HostStep):
    """``host`` is the only manager of a new swarm. ``mtu`` is the underlay's: engines take 1500 by
    themselves."""

    mtu: int

    def __str__(self) -> str:
        return f"create the swarm's network for published ports anew, with MTU {self.mtu}"


@dataclass(frozen=True)
class JoinSwarm(HostStep):
    """``via`` is a manager's host: it is asked for the join token only when this step runs. ``remotes`` are
    the managers' addresses with their ports. For the last three, see `Engine.join_swarm`."""

    address: str
    via: str
    remotes: tuple[str, ...]
    manager: bool
    port: int = MANAGER_PORT
    data_path: str = ""
    availability: str = ""

    def __str__(self) -> str:
        at = self.address if self.port == MANAGER_PORT else with_port(self.address, self.port)
        apart = f" (VXLAN at {self.data_path})" if self.data_path not in ("", self.address) else ""
        return f"join the swarm at {at}{apart} as a {'manager' if self.manager else 'worker'}"


@dataclass(frozen=True)
class ChangeRole(HostStep):
    """``host`` is a manager's, and ``node`` the id of the node that it promotes or demotes."""

    node: str
    name: str
    manager: bool

    def __str__(self) -> str:
        return f"make {self.name} a {'manager' if self.manager else 'worker'} of the swarm"


@dataclass(frozen=True)
class LabelNode(HostStep):
    """Give the node of ``host`` these labels. ``via`` is a manager's host."""

    via: str
    labels: Mapping[str, str]

    def __str__(self) -> str:
        return f"label its node: {some(one_line(key, 60) for key in self.labels)}"


@dataclass(frozen=True)
class LeaveSwarm(HostStep):
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return "leave the swarm"


@dataclass(frozen=True)
class RemoveNode(HostStep):
    """``host`` is a manager's."""

    node: str
    name: str
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"remove the node {self.name} ({self.node[:12]}) from the swarm"


@dataclass(frozen=True)
class TakeOverSwarm(HostStep):
    """``host`` is a manager's whose swarm has lost its leader. It keeps its addresses and its port."""

    address: str
    port: int = MANAGER_PORT
    data_path: str = ""
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return "make its engine the only manager of the swarm (--force-new-cluster)"


@dataclass(frozen=True)
class RenewAuthority(HostStep):
    """``host`` is a manager's, in a swarm of so many ``nodes``."""

    nodes: int

    def __str__(self) -> str:
        return f"renew the swarm's certificate authority, and the certificates of its {self.nodes} nodes"


@dataclass(frozen=True)
class RenewJoinTokens(HostStep):
    """``host`` is a manager's."""

    def __str__(self) -> str:
        return "renew the swarm's join tokens"


@dataclass(frozen=True)
class ChangeAutolock(HostStep):
    """``host`` is a manager's. ``on``: all managers wait for the unlock key when they start."""

    on: bool

    def __str__(self) -> str:
        if self.on:
            return "lock the swarm's managers: when they start, they wait for the unlock key"
        return "let the swarm's managers start without an unlock key"


@dataclass(frozen=True)
class RenewUnlockKey(HostStep):
    """``host`` is a manager's."""

    def __str__(self) -> str:
        return "renew the swarm's unlock key"


@dataclass(frozen=True)
class UnlockSwarm(HostStep):
    """Unlock a manager with a saved ``key``, or with the key of the manager on the host ``via``, which is
    asked for it only when this step runs."""

    via: str = ""
    key: Secret | None = field(default=None, repr=False)

    def __str__(self) -> str:
        return f"unlock its manager with {f'the key from {self.via}' if self.via else 'the saved key'}"


SwarmStep = (
    InitSwarm
    | ResizeIngress
    | JoinSwarm
    | ChangeRole
    | LabelNode
    | LeaveSwarm
    | RemoveNode
    | TakeOverSwarm
    | RenewAuthority
    | RenewJoinTokens
    | ChangeAutolock
    | RenewUnlockKey
    | UnlockSwarm
)
