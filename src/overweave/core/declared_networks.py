"""A network from the inventory's list: its settings, its hosts, and the containers that join it. Frozen."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from ipaddress import IPv4Address, IPv4Network, IPv6Network
from typing import NamedTuple

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE

from .frozen import frozen

DECLARED_NETWORK_LABEL = "io.overweave.network"
"""Marks networks that Overweave created from an inventory's list. It never removes others."""
COMPOSE_LABEL = "io.overweave.compose"
"""Names the Compose project for which Overweave created a network. It stays until it is removed by name."""
EXTERNAL_LABEL = "io.overweave.external"
"""Marks a network that `apply-networks --external` created. It stays until it is removed by name."""
STACK_LABEL = "com.docker.stack.namespace"
"""With this label, `docker stack deploy` uses a project's network, instead of failing to create it."""
PREDEFINED_NETWORKS = ("bridge", "host", "none", GATEWAY_BRIDGE, "ingress")
RESERVED_LABEL_PREFIX = "io.overweave."
BRIDGE_NAME_OPTION = "com.docker.network.bridge.name"
ICC_OPTION = "com.docker.network.bridge.enable_icc"
"""Lets the containers of one host reach each other. We set it, because `default-network-opts` may not."""

OVERLAY, BRIDGE, MACVLAN, IPVLAN = "overlay", "bridge", "macvlan", "ipvlan"
PARENT_INTERFACE_DRIVERS = (MACVLAN, IPVLAN)
"""Drivers that put a network on an interface of each host, so that all hosts share one wire."""
DEFAULT_MODES = {MACVLAN: "bridge", IPVLAN: "l2"}
"""The engine's default modes."""


@frozen
class Subnet:
    """One subnet of a network that the inventory declares, and how its addresses are divided among the hosts.

    - ``ranges``: the part of the subnet that each host gives to containers, by host name. A host without an
      entry uses the whole subnet.
    - ``reserved``: the addresses that no host gives out, by name.
    - ``shims``: each host's address for the extra macvlan or ipvlan interface through which it reaches its
      own containers, whether that interface exists yet or not.
    """

    subnet: IPv4Network
    gateway: IPv4Address
    ranges: Mapping[str, IPv4Network] = field(default_factory=dict)
    reserved: Mapping[str, IPv4Address] = field(default_factory=dict)
    shims: Mapping[str, IPv4Address] = field(default_factory=dict)


@frozen
class WantedAttachment:
    """A container that is to join a network; ``address`` is "" for any free one."""

    host: str
    container: str
    aliases: tuple[str, ...] = ()
    address: str = ""


class TrustedRanges(NamedTuple):
    """The ranges of addresses in one setting of a service, such as its trusted proxies. The ``name`` is as in
    "the variable PROXIES of web"."""

    name: str
    ranges: tuple[IPv4Network, ...]


@frozen
class WantedNetwork:
    """A Docker network as the inventory or a Compose file declares it.

    - ``hosts``: the names of the hosts that have the network.
    - ``mtu``: the underlay's MTU for an overlay, and the containers' MTU for a bridge, in bytes; None lets
      the deployment choose.
    - ``attachable``: whether standalone containers may join. It matters only for a swarm's overlay.
    - ``parents``: each host's interface for the network, with the VLAN's number if there is one, as in
      ``eth1.50``.
    - ``mode``: the macvlan or ipvlan mode; "" for the driver's default.
    - ``shim``: whether each host gets an extra interface through which it reaches its own containers.
    - ``containers``: the containers that are to be connected to the network.
    - ``subnet6``: the IPv6 subnet, if ``ipv6`` is set; None lets the deployment choose.
    - ``fixed``: the static addresses of a Compose file's services, or of the containers that it adopts.
    - ``kept``: whether the network is only wanted because it exists. Its settings are then not compared.
    - ``shrinks``: whether it is to be replaced if its MTU exceeds what the main network allows.
    - ``trusted``: the settings whose ranges must hold a subnet that we choose.
    """

    name: str
    driver: str
    hosts: tuple[str, ...]
    subnets: tuple[Subnet, ...] = ()
    mtu: int | None = None
    internal: bool = False
    attachable: bool = True
    encrypted: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    options: Mapping[str, str] = field(default_factory=dict)
    parents: Mapping[str, str] = field(default_factory=dict)
    mode: str = ""
    shim: bool = False
    containers: tuple[WantedAttachment, ...] = ()
    ipv6: bool = False
    subnet6: IPv6Network | None = None
    fixed: tuple[IPv4Address, ...] = ()
    kept: bool = False
    shrinks: bool = False
    trusted: tuple[TrustedRanges, ...] = field(default=(), compare=False, repr=False)

    @property
    def project(self) -> str:
        """The Compose project that the network is for; "" for a network of the inventory."""
        return self.labels.get(COMPOSE_LABEL, "")

    @property
    def static_addresses(self) -> set[IPv4Address]:
        """The addresses that no engine may assign by itself."""
        listed = (IPv4Address(container.address) for container in self.containers if container.address)
        return {*self.fixed, *listed, *(a for subnet in self.subnets for a in subnet.reserved.values())}

    @property
    def is_fleet_wide(self) -> bool:
        """Whether it is a single network for all hosts."""
        return self.driver == OVERLAY

    @property
    def connects_hosts(self) -> bool:
        """Whether containers on different hosts reach each other through it."""
        return self.driver != BRIDGE
