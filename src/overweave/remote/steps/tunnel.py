"""Steps on the encrypted tunnel between the hosts, and on the packages that it needs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from overweave.remote.facts.tunnel import CONFIG
from overweave.remote.facts.tunnel_files import Entry, Routes, parse_settings

from .base import HostStep, some


@dataclass(frozen=True)
class InstallPackages(HostStep):
    """Install packages with ``manager``, the host's own package manager."""

    manager: str
    packages: tuple[str, ...]

    def __str__(self) -> str:
        return f"install {' and '.join(self.packages)}"


@dataclass(frozen=True)
class RemovePackages(HostStep):
    """Remove the packages that `InstallPackages` brought, unless others need them by now."""

    manager: str
    packages: tuple[str, ...]

    def __str__(self) -> str:
        return f"remove {' and '.join(self.packages)}"


@dataclass(frozen=True)
class InstallTunnel(HostStep):
    """Install the unit of the tunnel with its ``files`` (text by path), and start it. It makes the host's key
    if there is none. ``previous`` are the files that exist now."""

    files: Mapping[str, str] = field(repr=False)
    previous: Mapping[str, str] = field(repr=False)

    def __str__(self) -> str:
        settings = parse_settings(self.files[CONFIG])
        at = f" at {settings.address.ip}, UDP {settings.port}" if settings else ""
        if self.files == self.previous:
            return f"start the encrypted tunnel{at} again"
        return f"{'change' if self.previous else 'install'} the encrypted tunnel{at}"


@dataclass(frozen=True)
class RemoveTunnel(HostStep):
    """Remove the unit of the tunnel, with its keys."""

    def __str__(self) -> str:
        return "remove the encrypted tunnel"


@dataclass(frozen=True)
class ConnectTunnel(HostStep):
    """Tell every host the public keys and the addresses of the others, and wait until all have answered.

    ``entries`` has the other hosts that each one knows, without the keys that are still to be made.
    ``previous`` is the text that says so on each host now. ``relayed``: how the hosts are connected that
    don't reach each other, in words.
    """

    entries: Mapping[str, tuple[Entry, ...]] = field(repr=False)
    previous: Mapping[str, str] = field(repr=False)
    relayed: tuple[str, ...] = ()

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self.entries)

    def __str__(self) -> str:
        relayed = f"; {some(self.relayed)}" if self.relayed else ""
        return f"connect the tunnels of {len(self.entries)} hosts{relayed}"


@dataclass(frozen=True)
class ClosePorts(HostStep):
    """Let these ``ports``, as in ``udp/4789``, in by the tunnel alone. ``previous`` are those of now."""

    ports: tuple[str, ...]
    previous: tuple[str, ...] = ()

    def __str__(self) -> str:
        if not self.ports:
            return "accept the overlay's ports outside of the tunnel again"
        return f"accept {some(tuple(port.replace('/', ' ') for port in self.ports))} only from the tunnel"


@dataclass(frozen=True)
class RouteOverlay(HostStep):
    """Send the packets of some hosts' overlay through the tunnel, or past it. Both ends of a pair change at
    once, because a kernel may drop what arrives another way than its answer would leave.

    ``moving`` are the hosts whose turn it is. ``inside`` has the addresses of those that are in the tunnel
    afterwards, with all their pairs. ``previous`` is what each host that takes part had before the plan.
    """

    moving: tuple[str, ...]
    ports: tuple[str, ...]
    inside: Mapping[str, str] = field(repr=False)
    previous: Mapping[str, Routes] = field(repr=False)

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self.previous)

    def routes_of(self, host: str) -> Routes:
        if host in self.inside:
            return Routes(self.ports)
        return Routes(self.ports, tuple(self.inside.values())) if self.inside else Routes()

    def __str__(self) -> str:
        way = "through" if self.moving[0] in self.inside else "past"
        return f"send the overlay of {some(self.moving)} {way} the tunnel"


@dataclass(frozen=True)
class ReplaceTunnelKeys(HostStep):
    """Let each host make a new key, and change to it together with its peers, one host after the other.
    ``keys`` are the public ones of now, and ``previous`` the text that names the peers on each host."""

    keys: Mapping[str, str]
    previous: Mapping[str, str] = field(repr=False)

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(self.keys)

    def __str__(self) -> str:
        return f"replace the tunnel's keys of {some(self.keys)}, host by host"


MeshStep = ConnectTunnel | RouteOverlay | ReplaceTunnelKeys
"""Steps that change their ``hosts`` together: their ``host`` is ""."""
TunnelStep = InstallPackages | RemovePackages | InstallTunnel | RemoveTunnel | ClosePorts
