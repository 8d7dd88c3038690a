"""A user's containers on the fleet's networks, and the places where a fault can be put."""

from __future__ import annotations

import ipaddress
import json
import random
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import TypeVar

from tests.lab.bed import Bed
from tests.lab.campaign.faults import CONTAINER, HOST, OVERLAY
from tests.lab.overlays import list_overlay_namespaces

NETWORKS = FIRST, SECOND = "overweave", "campaign"
ROLES = {"web": ((FIRST,), 8080), "db": ((SECOND,), 8081), "api": (NETWORKS, 8082)}
"""Each host has one container of each role, with these networks and this published port."""
Roles = dict[str, tuple[tuple[str, ...], int]]
ON_ONE_NETWORK = {role: ((FIRST,), port) for role, (_, port) in ROLES.items()}
PROJECT = "campaign"
ON_PROJECT_NETWORK = {role: ((f"{PROJECT}_default",), port) for role, (_, port) in ROLES.items()}
OUTSIDE_PORT = 8000
"""Each host serves HTTP here itself: it is the outside for the containers of the others."""
LABEL, PID_FILE = "campaign", "/run/campaign.pid"
SERVER = (
    "mkdir /$0; cd /$0; echo $0 > name; (head -c 100000 /dev/zero; echo; echo $0) > large;"
    " exec httpd -f -p $1"
)
T = TypeVar("T")


@dataclass(frozen=True)
class Interface:
    name: str
    address: ipaddress.IPv4Interface
    mac: str
    mtu: int
    peer_index: int


@dataclass(frozen=True)
class App:
    """A user's container in the campaign.

    ``interfaces`` has one for each network. ``outward`` has the default route, through ``gateway``.
    """

    name: str
    host: str
    port: int
    pid: int
    interfaces: dict[str, Interface]
    outward: Interface
    gateway: str
    resolv_conf: str
    hosts_file: str


@dataclass(frozen=True)
class FaultLocation:
    """Where a fault is injected: at ``app`` on a network. ``peer`` is on another host, ``neighbour`` on the
    same."""

    network: str
    app: App
    peer: App
    neighbour: App


def map_hosts(work: Callable[[str], T], hosts: Iterable[str]) -> list[T]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, hosts))


class Site:
    def __init__(self, bed: Bed, inventory: Path, roles: Roles) -> None:
        self.bed, self.inventory, self.roles = bed, inventory, roles
        self.hosts = {host.name: str(host.address) for host in bed.hosts}
        self.find_apps()

    def find_apps(self) -> None:
        self.apps = [self._app(host, role) for host in self.hosts for role in self.roles]

    def _app(self, host: str, role: str) -> App:
        name = f"{role}-{host}"
        with closing(self.bed.at(host)) as engine:
            raw = engine.inspect_container(name)
        pid = raw["State"]["Pid"]
        links, (default,) = (
            self._ip(host, f"/proc/{pid}/ns/net", words) for words in ("address", "route show default")
        )
        by_address = {
            address_info["local"]: Interface(
                link["ifname"],
                ipaddress.IPv4Interface((address_info["local"], address_info["prefixlen"])),
                link["address"],
                link["mtu"],
                link.get("link_index", 0),
            )
            for link in links
            for address_info in link["addr_info"]
            if address_info["family"] == "inet"
        }
        joined = raw["NetworkSettings"]["Networks"]
        return App(
            name,
            host,
            self.roles[role][1],
            pid,
            {network: by_address[joined[network]["IPAddress"]] for network in self.roles[role][0]},
            next(interface for interface in by_address.values() if interface.name == default["dev"]),
            default["gateway"],
            raw["ResolvConfPath"],
            raw["HostsPath"],
        )

    def _ip(self, host: str, namespace: str, words: str) -> list[dict]:
        return json.loads(self.bed.do(host, f"nsenter --net={namespace} ip -json -details {words}"))

    def pick(self, chance: random.Random) -> FaultLocation:
        network = chance.choice(self.roles["api"][0])
        members = [app for app in self.apps if network in app.interfaces]
        app = chance.choice(members)
        peer = chance.choice([other for other in members if other.host != app.host])
        return FaultLocation(
            network, app, peer, next(o for o in members if o.host == app.host and o is not app)
        )

    def namespaces(self, spot: FaultLocation) -> dict[str, str]:
        """Return the namespace path of each place. Only a backend with VXLAN has a namespace for the
        overlay."""
        with closing(self.bed.at(spot.app.host)) as engine:
            network = engine.inspect_network(spot.network)["Id"]
        found = self.bed.do(spot.app.host, f"{list_overlay_namespaces(network)} || :").split()
        places = {HOST: "/proc/1/ns/net", CONTAINER: f"/proc/{spot.app.pid}/ns/net"}
        return places | ({OVERLAY: found[-1]} if found else {})

    def variables(self, spot: FaultLocation, namespaces: dict[str, str]) -> dict[str, str]:
        app, peer = spot.app, spot.peer
        app_interface, peer_interface = app.interfaces[spot.network], peer.interfaces[spot.network]
        third = next(host for host in self.hosts if host not in (app.host, peer.host))
        links = self._ip(app.host, namespaces[HOST], "address")
        by_address = {address_info["local"]: link for link in links for address_info in link["addr_info"]}
        found = {
            "interface": app_interface.name,
            "address": app_interface.address.ip,
            "prefix": app_interface.address.network.prefixlen,
            "subnet": app_interface.address.network,
            "subnet_start": str(app_interface.address.ip).rpartition(".")[0],
            "mac": app_interface.mac,
            "mtu": app_interface.mtu,
            "outward": app.outward.name,
            "outward_mtu": app.outward.mtu,
            "outer": app.outward.address.ip,
            "port": app.port,
            "resolv_conf": app.resolv_conf,
            "hosts_file": app.hosts_file,
            "gateway": app.gateway,
            "gateway_prefix": app.outward.address.network.prefixlen,
            "gateway_mac": by_address[app.gateway]["address"],
            "bridge": by_address[app.gateway]["ifname"],
            "host_veth": next(x["ifname"] for x in links if x["ifindex"] == app.outward.peer_index),
            "host": self.hosts[app.host],
            "uplink": by_address[self.hosts[app.host]]["ifname"],
            "outside_port": OUTSIDE_PORT,
            "neighbour_address": spot.neighbour.interfaces[spot.network].address.ip,
            "neighbour_outer": spot.neighbour.outward.address.ip,
            "peer": peer.name,
            "peer_address": peer_interface.address.ip,
            "peer_mac": peer_interface.mac,
            "peer_host": self.hosts[peer.host],
            "third_name": third,
            "third_host": self.hosts[third],
        }
        for link in self._ip(app.host, namespaces.get(OVERLAY, namespaces[HOST]), "link"):
            if link.get("linkinfo", {}).get("info_kind") == "vxlan":
                if link.get("master", "") not in ("br0", found["bridge"]) and spot.network != FIRST:
                    continue
                found |= {"vxlan": link["ifname"], "vni": link["linkinfo"]["info_data"]["id"]}
            elif link["ifindex"] == app_interface.peer_index:
                found["veth"] = link["ifname"]
        return {name: str(value) for name, value in found.items()}

    def forget(self) -> None:
        """Flush what the kernels have learned: neighbours, and the MTUs of paths."""
        flush = quote("ip neighbour flush all; ip route flush cache")

        def on(host: str) -> None:
            pids = " ".join(str(app.pid) for app in self.apps if app.host == host)
            self.bed.do(host, f"for pid in 1 {pids}; do nsenter -n -t $pid sh -c {flush}; done")

        map_hosts(on, self.hosts)


@contextmanager
def start_campaign_site(bed: Bed, roles: Roles = ROLES) -> Iterator[Site]:
    """Start the campaign's containers on a deployed bed, and remove them when the block ends."""
    names = [host.name for host in bed.hosts]
    more = {SECOND: {"driver": "overlay"}} if SECOND in roles["api"][0] else {}
    inventory = bed.write("campaign.yml", bed.wanted() | {"networks": more})
    compose = bed.write("campaign-compose.yml", {"name": PROJECT, "services": {"web": {"image": bed.image}}})
    project = ("--compose", str(compose)) if roles is ON_PROJECT_NETWORK else ()

    def start(host: str) -> None:
        server, lines = f"sh -c {quote(SERVER)}", []
        for role, ((first, *others), port) in roles.items():
            name = f"{role}-{host}"
            options = f"--name {name} --label {LABEL} --network {first} -p {port}:80"
            lines.append(f"docker run -d {options} {bed.image} {server} {name} 80")
            lines += (f"docker network connect {network} {name}" for network in others)
        # A container's busybox in the host's network. With --network host, Docker 20.10 may take another one.
        inside = f"nsenter -m -t $(docker inspect -f '{{{{.State.Pid}}}}' web-{host})"
        lines.append(f"{inside} {server} {host} {OUTSIDE_PORT} > /dev/null 2>&1 & echo $! > {PID_FILE}")
        bed.do(host, "\n".join(lines))

    try:
        bed.fab("apply-networks", *project, "--yes", inventory=inventory).ok()
        map_hosts(start, names)
        yield Site(bed, inventory, roles)
    finally:
        end = f"kill $(cat {PID_FILE}) || :; rm -f {PID_FILE}"
        end += f"; docker ps -aqf label={LABEL} | xargs -r docker rm -f"
        map_hosts(lambda host: bed.do(host, end), names)
        none = bed.write("campaign.yml", bed.wanted() | {"networks": {}})
        removal = ("--remove", PROJECT) if project else ()
        if (
            "next: `overweave repair`"
            in bed.fab("apply-networks", *removal, "--yes", inventory=none).ok().err
        ):
            bed.fab("repair", "--yes").ok()
