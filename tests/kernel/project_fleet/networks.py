"""The networks that fake engines share. They carry no packets, and give addresses out as Docker does."""

from __future__ import annotations

import itertools
import threading
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from tests.kernel.project_fleet.compose_files import DockerError

ANCHOR_LABEL = "io.overweave.anchor"
ADDRESS_KEYS = {4: "IPv4Address", 6: "IPv6Address"}


@dataclass(eq=False)
class Endpoint:
    """A container's place in a network. ``asked`` is its IPAMConfig. ``addresses`` are those that it has
    while it runs, by IP version. ``mac`` is the one that it was created with, and ``network_id`` that of its
    last start."""

    aliases: list[str] = field(default_factory=list)
    asked: dict[str, str] = field(default_factory=dict)
    addresses: dict[int, str] = field(default_factory=dict)
    is_overlay: bool = False
    mac: str = ""
    network_id: str = ""

    @property
    def is_operational(self):
        """Whether the swarm has chosen its address, which Docker then shows as if it was asked for."""
        return self.is_overlay and bool(self.addresses) and not self.asked

    def _describe_mac(self):
        if self.addresses:
            return self.mac or f"02:42:{ip_address(self.addresses[4]).packed.hex(':')}"
        return "" if self.network_id else self.mac

    def describe(self):
        asked = {"IPv4Address": self.addresses.get(4, "")} if self.is_operational else self.asked
        return {
            "Aliases": self.aliases or None,
            "NetworkID": self.network_id,
            "MacAddress": self._describe_mac(),
            "IPAMConfig": asked or None,
            "IPAddress": self.addresses.get(4, ""),
            "GlobalIPv6Address": self.addresses.get(6, ""),
        }


class Network:
    """``refused`` has each container that could not have the address that it asked for, with that address.
    ``on_join`` is called with the name of a host, and a container that has started there."""

    driver, refusal = "", ""

    def __init__(self, name, subnets):
        self.name, self.subnets, self.labels = name, [*map(ip_network, subnets)], {}
        self.engines, self.refused, self.on_join = {}, [], lambda host, container: None
        self.id, self._lock = name, threading.Lock()

    def add_hosts(self, hosts):
        """Create the network with an anchor on these hosts, also after one was wiped."""
        for host in hosts:
            self.engines[host.name], host.engine.networks[self.name] = host.engine, self
            host.engine.pull_image("busybox")
            options = (f"--name=anchor-{self.name}", f"--label={ANCHOR_LABEL}={self.name}")
            options += (f"--network={self.name}", "--entrypoint=sleep")
            host.engine.run("/", "run", "--detach", *options, "busybox", "1d")
        return self

    def list_members(self):
        """Return the containers of all hosts that are connected to it, whether they run or not."""
        containers = (c for engine in [*self.engines.values()] for c in [*engine.containers])
        return [container for container in containers if self.name in container.endpoints]

    def describe(self, host):
        fields = {"Name": self.name, "Id": self.id, "Driver": self.driver, "Labels": self.labels}
        return fields | {"IPAM": {"Config": [self._describe_pool(host, subnet) for subnet in self.subnets]}}

    def check_addresses(self, asked):
        """Raise `DockerError` for an IPAMConfig with an address outside the network."""
        for address in filter(None, map(asked.get, ADDRESS_KEYS.values())):
            if not any(ip_address(address) in subnet for subnet in self.subnets):
                raise DockerError(f"no configured subnet contains IP address {address}")

    def assign_addresses(self, host, container):
        """Give a container that starts its addresses. Raises `DockerError`."""
        with self._lock:
            endpoint, pools = container.endpoints[self.name], self.describe(host)["IPAM"]["Config"]
            if endpoint.network_id not in ("", self.id):
                raise DockerError(f"network {endpoint.network_id} not found")
            others = (other.endpoints.get(self.name, Endpoint()) for other in self.list_members())
            taken = {address for other in others for address in other.addresses.values()}
            taken.update(pool["Gateway"] for pool in pools)
            addresses = {}
            for pool in pools:
                dynamic = ip_network(pool.get("IPRange", pool["Subnet"]))
                if (asked := endpoint.asked.get(ADDRESS_KEYS[dynamic.version])) in taken:
                    self.refused.append((container, asked))
                    raise DockerError(self.refusal)
                addresses[dynamic.version] = asked or self._choose_address(dynamic, taken)
            endpoint.addresses, endpoint.is_overlay = addresses, self.driver == "overlay"
            endpoint.network_id = self.id

    def _find_free(self, addresses, taken):
        if not (found := next((address for address in map(str, addresses) if address not in taken), "")):
            raise DockerError("no available addresses on this network's address pools")
        return found


class Overlay(Network):
    """A swarm's network. One allocator counts upwards, through its ``ip_range`` if it has one."""

    driver = "overlay"
    refusal = "attaching to network failed, make sure your network options are correct: deadline exceeded"

    def __init__(self, name, subnet="10.0.1.0/24", ip_range=""):
        super().__init__(name, [subnet])
        self._range = {"IPRange": ip_range} if ip_range else {}
        self.change_leader()

    def change_leader(self):
        """Let the allocator begin again."""
        self._last = self.subnets[0][0]

    def _describe_pool(self, host, subnet):
        return {"Subnet": str(subnet), "Gateway": str(subnet[1]), **self._range}

    def _choose_address(self, dynamic, taken):
        found = self._find_free(sorted(dynamic.hosts(), key=lambda address: address <= self._last), taken)
        self._last = ip_address(found)
        return found


class Routed(Network):
    """A bridge on each host, which gives the first free address of its quarter of each subnet."""

    driver, refusal = "bridge", "failed to set up container networking: Address already in use"

    def __init__(self, name, subnet="10.0.4.0/22", subnet6=""):
        super().__init__(name, filter(None, (subnet, subnet6)))
        self.labels = {"io.overweave.routed": subnet}

    def _describe_pool(self, host, subnet):
        block = next(itertools.islice(subnet.subnets(2), [*self.engines].index(host), None))
        return {"Subnet": str(subnet), "IPRange": str(block), "Gateway": str(block[1])}

    def _choose_address(self, dynamic, taken):
        return self._find_free(dynamic.hosts(), taken)


KINDS = {
    "overlay": Overlay,
    "routed": lambda name: Routed(name, subnet6="fd00:4::/64"),
    "overlay with a range": lambda name: Overlay(name, ip_range="10.0.1.0/25"),
}
