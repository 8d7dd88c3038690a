"""Steps on networks, their containers, and their forwarding tables in the kernel."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from overweave.core.printable import visible

from .base import HostStep, some
from .store import HoldAddresses

GATEWAY_BRIDGE = "docker_gwbridge"
"""The bridge through which containers of an overlay leave their host. Its options are always the same."""


@dataclass(frozen=True)
class CreateNetwork(HostStep):
    name: str
    spec: Mapping[str, Any] = field(repr=False)

    def __str__(self) -> str:
        subnets = ", ".join(_pool(c) for c in self.spec["IPAM"]["Config"])
        shown = {} if self.name == GATEWAY_BRIDGE else self.spec["Options"]
        options = "".join(f", {visible(key)}={visible(value)}" for key, value in sorted(shown.items()))
        internal = ", internal" if self.spec.get("Internal") else ""
        details = f"{subnets or 'any subnet'}{internal}{options}"
        return f"create {self.spec['Driver']} network {self.name} ({details})"


def _pool(config: Mapping[str, Any]) -> str:
    """A subnet, and the part of it that containers get."""
    part = f", containers in {config['IPRange']}" if config.get("IPRange") else ""
    return f"{config['Subnet']}{part}"


@dataclass(frozen=True)
class RemoveNetwork(HostStep):
    """``former`` is the specification of a network that is replaced: it is created again if the new one can't
    be."""

    name: str
    former: Mapping[str, Any] | None = field(default=None, repr=False)
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"remove network {self.name}"


@dataclass(frozen=True)
class ReconnectContainer(HostStep):
    """Connect a container to a network that it has lost, with the ``settings`` that it had there."""

    container: str
    network: str
    settings: Mapping[str, Any] = field(repr=False)

    def __str__(self) -> str:
        return f"connect {self.container} to {self.network} again"


@dataclass(frozen=True)
class LeaveNetwork(HostStep):
    """Disconnect a container, running or not, for good. ``network`` is an id."""

    container: str
    network: str
    network_name: str
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"disconnect container {self.container} from network {self.network_name}"


@dataclass(frozen=True)
class ConnectContainer(HostStep):
    """Connect a container, running or not, to a network by its name. ``address`` is "" for any."""

    container: str
    network: str
    aliases: tuple[str, ...] = ()
    address: str = ""

    def __str__(self) -> str:
        at = f" at {self.address}" if self.address else ""
        known = f" as {', '.join(self.aliases)}" if self.aliases else ""
        return f"connect container {self.container} to network {self.network}{at}{known}"


@dataclass(frozen=True)
class Row:
    """Where an overlay sends packets for a container: its address, its MAC, and the VTEP of its host."""

    address: str
    mac: str
    vtep: str

    def __str__(self) -> str:
        return f"{self.address} ({self.mac}) at {self.vtep}"


@dataclass(frozen=True)
class MendRows(HostStep):
    """Correct the forwarding tables of an overlay on a host, in its ``namespace``: ``write`` the right rows
    of containers, and delete wrong neighbours (by address) and wrong forwarding rows (by MAC and VTEP)."""

    network: str
    namespace: str
    device: str
    write: tuple[Row, ...] = ()
    drop_neighbours: tuple[str, ...] = ()
    drop_forwarding: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        dropped = [*self.drop_neighbours, *map(" at ".join, self.drop_forwarding)]
        parts = [
            *([f"write rows of {some(map(str, self.write))}"] if self.write else []),
            *([f"delete rows of {some(dropped)}"] if dropped else []),
        ]
        return f"on network {self.network}: {'; '.join(parts)}"


@dataclass(frozen=True)
class DisconnectEndpoint(HostStep):
    """Remove the record of an endpoint that no host has, and release its address.

    ``host`` is any whose engine has no container of that name. ``network`` is an id. ``gone`` is the address
    of the endpoint's own engine, if that could not be asked and no other engine knows it.
    """

    endpoint: str
    name: str
    network: str
    network_name: str
    gone: str = ""

    @property
    def asks(self) -> str:
        return f"the host at {self.gone} does not come back" if self.gone else ""

    def __str__(self) -> str:
        return f"disconnect {self.name} (endpoint {self.endpoint[:10]}) from network {self.network_name}"


@dataclass(frozen=True)
class RemoveVxlan(HostStep):
    """Remove a vxlan device that no engine uses. ``namespace`` is the path of its namespace, "" for the
    host's own. ``with_namespace``: remove that namespace of Docker's, too."""

    namespace: str
    device: str
    vni: int
    with_namespace: bool = False

    def __str__(self) -> str:
        inside = f" in {self.namespace}" if self.namespace else ""
        if not self.device:
            return f"remove namespace {self.namespace}"
        more = ", and the namespace" if self.with_namespace else ""
        return f"remove vxlan device {self.device} (VNI {self.vni}){inside}{more}"


@dataclass(frozen=True)
class RejoinNetwork(HostStep):
    """Disconnect a running container and connect it again, with another address. Its connections end.

    ``network`` is an id. ``keep`` reserves its old address, which another container has, too: otherwise the
    engine would give it out next. ``endpoint`` is the container's present one: if that has changed, somebody
    else has reconnected the container, and nothing is done.
    """

    container: str
    network: str
    network_name: str
    keep: HoldAddresses | None = None
    endpoint: str = ""

    def __str__(self) -> str:
        return f"reconnect {self.container} to network {self.network_name} with another address"


NetworkStep = (
    CreateNetwork
    | RemoveNetwork
    | ReconnectContainer
    | LeaveNetwork
    | ConnectContainer
    | MendRows
    | DisconnectEndpoint
    | RemoveVxlan
    | RejoinNetwork
)
