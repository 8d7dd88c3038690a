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
    """A Docker network as one host sees it.

    - ``vnis``: the network's VXLAN IDs, according to the host's VXLAN devices and its engine.
    - ``endpoints``: the number of endpoints on this host; None if the engine did not report it.
    - ``listed``: false if containers are on the network but the engine does not list it.
    - ``anchors``: how many of the endpoints are those of anchors, or of holders of addresses.
    """

    id: str
    subnets: tuple[str, ...]
    vnis: tuple[int, ...]
    endpoints: int | None
    listed: bool = True
    anchors: int = 0


@frozen
class NetworkRow:
    """A row in the table of `overweave networks`: one multi-host network, or the hosts' local networks with
    the same name, driver and flags.

    - ``driver``, ``scope``: the network's Docker driver and scope; both "" if no engine listed the network.
    - ``hosts``: the network as each host sees it, by host name.
    - ``elsewhere``: the names of the endpoints that are on none of the inspected hosts.
    """

    name: str
    driver: str
    scope: str
    flags: tuple[str, ...]
    hosts: Mapping[str, NetworkPresence]
    elsewhere: tuple[str, ...] = ()


@frozen
class Device:
    """A Linux network interface.

    - ``peer``: the interface index of its other end, as in a veth pair, or of its parent interface.
    - ``master``: the bridge to which it is attached, if any.
    """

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
    """An overlay's VXLAN device.

    - ``port``: VXLAN's UDP port.
    - ``peers``: the number of MAC addresses that are forwarded to each other host, by that host's address.
    """

    device: Device
    vni: int
    port: int
    peers: Mapping[str, int]


@frozen
class TreeEndpoint:
    """The link between a sandbox (a network namespace that Docker manages) and a network.

    - ``holder``: the sandbox's container, or the engine's name for a sandbox of its own; "" for none.
    - ``interface``: the interface inside the sandbox.
    - ``port``: the other end of that interface's veth pair, on the host or in the overlay's namespace.
    - ``parent``: the host's device under a macvlan or ipvlan interface.
    - ``wrong``: descriptions of the endpoint's faults; empty if none were found.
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
    """A network's devices and endpoints on one host.

    - ``namespace``: an overlay's own network namespace; "" for other networks.
    - ``waiting``: the stopped containers that join the network when they start.
    - ``wrong``: descriptions of the network's faults; empty if none were found.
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
    """A network namespace with the containers and devices in it.

    - ``key``: its name in Docker's folder of namespaces.
    - ``own``: whether it is the host's own network.
    - ``members``: the containers that share it.
    - ``name_servers``: the DNS servers in the containers' resolv.conf.
    - ``waiting``: stopped containers that will share it when they start.
    - ``wrong``: a message for each of its faults; empty if it has none.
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
    """One host's Docker networks and container network namespaces (sandboxes), as `overweave networks --tree`
    shows them."""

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
    """The result of `overweave networks`: the hosts' Docker networks and their faults.

    - ``hosts``: all hosts that were asked.
    - ``problems``: by host, why it answered only in part, or not at all.
    - ``wrong``: (host, fault) pairs. Without ``trees``, it has only the faults that show in the engines'
      lists.
    - ``trees``: a detailed tree of each host's networks; None unless they were requested.
    - ``names``: the host names, by address.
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
