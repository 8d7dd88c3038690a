"""Existing networks: rows of a table for the fleet, and the container network model of each host.

In that model (Docker's libnetwork), a *sandbox* is a network namespace with its DNS, an *endpoint* connects a
sandbox to a network, and the endpoints of a *network* reach each other.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen


@frozen
class NetworkPresence:
    """A network on one host. ``vnis`` come from its vxlan devices there and from its engine.

    ``endpoints`` counts those on this host, None if the engine did not report it. ``listed`` is false if
    containers are on the network but the engine does not list it.
    """

    id: str
    subnets: tuple[str, ...]
    vnis: tuple[int, ...]
    endpoints: int | None
    listed: bool = True


@frozen
class NetworkRow:
    """A row in the table of `fab networks`: one multi-host network, or the hosts' local networks with the
    same name, driver and flags.

    ``driver`` and ``scope`` are "" if no engine listed the network. ``elsewhere`` names the endpoints that
    are on none of the inspected hosts.
    """

    name: str
    driver: str
    scope: str
    flags: tuple[str, ...]
    hosts: Mapping[str, NetworkPresence]
    elsewhere: tuple[str, ...] = ()


@frozen
class Device:
    """A network interface. ``peer`` is the index of its other end or of its parent; ``master`` is the bridge
    that it is in."""

    name: str
    index: int
    kind: str
    up: bool
    mtu: int
    mac: str
    addresses: tuple[str, ...]
    peer: int
    master: str


@frozen
class VxlanDevice:
    """An overlay's vxlan device.

    ``port`` is UDP. ``peers`` counts the MACs that are forwarded to each other host's address.
    """

    device: Device
    vni: int
    port: int
    peers: Mapping[str, int]


@frozen
class TreeEndpoint:
    """The link between a sandbox and a network, with its faults in ``wrong``.

    ``holder`` is the container, or the engine's name for a sandbox of its own, "" for none. ``interface``
    is in the sandbox, and ``port`` is the other end of its veth pair, on the host or in the overlay's
    namespace. ``parent`` is the host's device under a macvlan or ipvlan interface.
    """

    id: str
    name: str
    holder: str
    address: str
    mac: str
    sandbox: str
    interface: Device | None = None
    port: Device | None = None
    parent: str = ""
    wrong: tuple[str, ...] = ()


@frozen
class NetworkTree:
    """A network's devices and endpoints on one host, with its faults in ``wrong``.

    ``namespace`` is an overlay's own, "" for other networks. ``waiting`` are stopped containers that join
    the network when they start.
    """

    id: str
    name: str
    driver: str
    scope: str
    subnets: tuple[str, ...]
    vnis: tuple[int, ...]
    flags: tuple[str, ...]
    namespace: str
    bridges: tuple[Device, ...]
    vxlans: tuple[VxlanDevice, ...]
    endpoints: tuple[TreeEndpoint, ...]
    waiting: tuple[str, ...] = ()
    wrong: tuple[str, ...] = ()


@frozen
class SandboxMember:
    """A container in a network namespace. ``joined``: the namespace is another container's, as with
    ``--network container:``."""

    name: str
    pid: int
    joined: bool


@frozen
class Sandbox:
    """A network namespace with its containers and devices, and its faults in ``wrong``.

    ``key`` is its name in Docker's folder of namespaces. ``own``: it is the host's own network.
    ``name_servers`` come from the containers' resolv.conf. ``waiting`` are stopped containers that will share
    the sandbox when they start.
    """

    key: str
    inode: int
    own: bool
    members: tuple[SandboxMember, ...]
    name_servers: tuple[str, ...]
    devices: tuple[Device, ...]
    waiting: tuple[str, ...] = ()
    wrong: tuple[str, ...] = ()


@frozen
class HostTree:
    """One host's Docker networks and container network namespaces (sandboxes), as `fab networks --tree` shows
    them."""

    host: str
    networks: tuple[NetworkTree, ...]
    sandboxes: tuple[Sandbox, ...]

    @property
    def wrong(self) -> tuple[str, ...]:
        """The faults of all the host's networks, endpoints and sandboxes."""
        return (
            *(w for n in self.networks for w in (*n.wrong, *(w for e in n.endpoints for w in e.wrong))),
            *(w for s in self.sandboxes for w in s.wrong),
        )

    def find_sandbox(self, key: str) -> Sandbox | None:
        """Return the network namespace that is named ``key`` in Docker's netns folder, or None."""
        return next((s for s in self.sandboxes if key and s.key == key), None)


@frozen
class NetworksOverview:
    """The result of `fab networks`.

    ``hosts`` are all hosts that were asked, and ``problems`` says why some answered only in part, or not at
    all. ``trees`` is None unless they were requested. ``wrong`` has (host, fault) pairs; without trees, only
    the faults that show in the engines' lists. ``names`` maps addresses to host names.
    """

    hosts: tuple[str, ...]
    rows: tuple[NetworkRow, ...]
    problems: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    wrong: tuple[tuple[str, str], ...] = ()
    notes: tuple[str, ...] = ()
    trees: tuple[HostTree, ...] | None = None
    names: Mapping[str, str] = field(default_factory=dict)

    @property
    def complete(self) -> bool:
        """Whether every host answered in full."""
        return not self.problems
