"""The lab's network: one bridge, and a network namespace with a cable for each host.

Some hosts have a router in between, which has its own namespace: that of a home, or that of a cloud.
"""

from __future__ import annotations

import json
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path

from overweave.core.errors import LabUnavailable
from overweave.core.frozen import frozen

from .shell import must, run
from .spec import Spec

DEFAULT_SUBNETS = tuple(IPv4Network(f"10.96.{third}.0/24") for third in range(256))
MTU, CLOUD_MTU = 1500, 9001
"""Bytes: of the bridge and its cables, and between a cloud host and its router."""

# Like most routers, it silently drops what nobody behind it has asked for. If it accepted such a packet, the
# kernel would remember it, and change the host's port when the host sends to the same peer.
ROUTER = """\
set -e
echo 1 > /proc/sys/net/ipv4/ip_forward
iptables -w -P INPUT DROP
iptables -w -A INPUT -p icmp -j ACCEPT
iptables -w -P FORWARD DROP
iptables -w -A FORWARD -i lan -j ACCEPT
iptables -w -A FORWARD -m conntrack --ctstate ESTABLISHED,RELATED,DNAT -j ACCEPT
iptables -w -t nat -A POSTROUTING -o wan -j MASQUERADE
"""

# It answers ARP on the bridge for its host's private address, so nobody needs a route for each host. Packets
# keep that address if they go to another private one, or to a host on the bridge itself.
CLOUD_ROUTER = """\
set -e
public=$1 private=$2 cloud=$3
shift 3
cd /proc/sys/net/ipv4
echo 1 > ip_forward
echo 1 > conf/wan/proxy_arp
echo 0 > neigh/wan/proxy_delay
{
    echo '*nat'
    echo "-A PREROUTING -d $public -j DNAT --to-destination $private"
    for inside in "$cloud" "$@"; do echo "-A POSTROUTING -o wan -d $inside -j ACCEPT"; done
    echo "-A POSTROUTING -s $private -j SNAT --to-source $public"
    echo COMMIT
} | iptables-restore -w
"""


@frozen
class Nic:
    """How a host's eth0 is configured. ``router`` has its default route, and may be outside of the subnet.
    ``on_link`` are further ranges that need no router."""

    address: IPv4Interface
    mtu: int = MTU
    router: IPv4Address | None = None
    on_link: tuple[IPv4Network, ...] = ()


def nic(spec: Spec, number: int) -> Nic:
    """Cloud hosts have a subnet of their own, as on AWS, and a /32, as on Google Cloud, in turn."""
    own = spec.own_address(number)
    if number in spec.behind_nat:
        return Nic(IPv4Interface((own, spec.home.prefixlen)), router=spec.home[1])
    if spec.in_cloud(number):
        turn = sum(map(spec.in_cloud, range(1, number)))
        return Nic(IPv4Interface((own, 32 if turn % 2 else 24)), CLOUD_MTU, own - 1)
    return _on_bridge(spec, number)


def _on_bridge(spec: Spec, number: int) -> Nic:
    has_cloud = any("cloud" in spec.like(turn + 1) for turn in range(len(spec.profiles)))
    address = IPv4Interface((spec.address(number), spec.network.prefixlen))
    return Nic(address, on_link=(spec.cloud,) if has_cloud else ())


def used_subnets() -> list[IPv4Network]:
    """Every IPv4 range that this machine has a route to, except the default route."""
    routes = json.loads(must("ip", "-json", "-4", "route", "show", "table", "all") or "[]")
    targets = (route["dst"] for route in routes)
    return [IPv4Network(to, strict=False) for to in targets if to[0].isdigit() and to != "0.0.0.0/0"]


def free_subnet(wanted: IPv4Network | None, promised: list[IPv4Network]) -> IPv4Network:
    """``wanted`` if it is free, or the first free default subnet if ``wanted`` is None.

    ``promised`` are the subnets of other labs. Raises `LabUnavailable` if none is free.
    """
    used = [*used_subnets(), *promised]
    for subnet in DEFAULT_SUBNETS if wanted is None else (wanted,):
        clash = next((other for other in used if other.overlaps(subnet)), None)
        if clash is None:
            return subnet
    raise LabUnavailable(
        f"{wanted or '10.96.0.0/16'} is in use: this machine or a lab has {clash}",
        hint="choose another one with --subnet",
    )


def make_bridge(spec: Spec) -> None:
    """Create the bridge unless it exists. This machine gets the subnet's first address on it."""
    if not _exists(spec.bridge):
        # Without its own MAC address the bridge takes that of its lowest port. That changes whenever a host
        # comes or goes, and would make every neighbour table wrong.
        address = ("address", _mac(spec.gateway))
        must("ip", "link", "add", spec.bridge, *address, "mtu", str(MTU), "type", "bridge")
    must("ip", "link", "set", spec.bridge, "type", "bridge", "stp_state", "0", "mcast_snooping", "0")
    must("ip", "address", "replace", f"{spec.gateway}/{spec.network.prefixlen}", "dev", spec.bridge)
    must("ip", "link", "set", spec.bridge, "up")
    if not run("iptables", "-w", "-C", *_forward(spec)).ok:
        must("iptables", "-w", "-I", *_forward(spec))


def remove_bridge(spec: Spec) -> None:
    while run("iptables", "-w", "-D", *_forward(spec)).ok:
        pass
    if _exists(spec.bridge):
        must("ip", "link", "delete", spec.bridge)


def plug_in(spec: Spec, number: int) -> None:
    """Create a host's namespace with a configured eth0, which answers ARP even before the host boots."""
    unplug(spec, number)
    namespace, veth = spec.namespace(number), spec.veth(number)
    must("ip", "netns", "add", namespace)
    outer, interface = (spec.router(number), "wan") if nic(spec, number).router else (namespace, "eth0")
    if outer != namespace:
        must("ip", "netns", "add", outer)
    must(
        *("ip", "link", "add", veth, "mtu", str(MTU), "type", "veth"),
        # Like a real NIC, it keeps its address over a power cycle: neighbours remember it for half a minute.
        *("peer", "name", interface, "address", _mac(spec.address(number)), "mtu", str(MTU), "netns", outer),
    )
    _configure(outer, interface, _on_bridge(spec, number))
    if outer != namespace:
        _connect_router(spec, number)
    attach(spec, veth)


def forward_port(spec: Spec, number: int, protocol: str, port: int) -> None:
    """Let the router in front of a host forward a port to it, until the host is powered off."""
    forward = ("PREROUTING", "-i", "wan", "-p", protocol, "--dport", str(port))
    to_host = ("-j", "DNAT", "--to-destination", str(spec.own_address(number)))
    _in_namespace(spec.router(number), "iptables", "-w", "-t", "nat", "-A", *forward, *to_host)


def _connect_router(spec: Spec, number: int) -> None:
    """Connect a host with its router. That of a home lets only ssh in; that of a cloud translates one address
    to the host's, for all ports."""
    router, namespace, inner = spec.router(number), spec.namespace(number), nic(spec, number)
    own, mtu = inner.address.ip, ("mtu", str(inner.mtu))
    must(
        *("ip", "-netns", router, "link", "add", "lan", *mtu, "type", "veth"),
        *("peer", "name", "eth0", "address", _mac(own), *mtu, "netns", namespace),
    )
    _configure(router, "lan", Nic(IPv4Interface((inner.router, 24))))
    _configure(namespace, "eth0", inner)
    if not spec.in_cloud(number):
        _in_namespace(router, "sh", "-c", ROUTER)
        forward_port(spec, number, "tcp", 22)
        return
    # Those that the lab may get later, too.
    plain = (spec.address(n) for n in range(1, spec.room + 1) if "cloud" not in spec.like(n))
    arguments = map(str, (spec.address(number), own, spec.cloud, *plain))
    _in_namespace(router, "sh", "-c", CLOUD_ROUTER, "sh", *arguments)


def _configure(namespace: str, interface: str, wanted: Nic) -> None:
    commands = [f"address add {wanted.address} broadcast + dev {interface}"]
    commands += ["link set lo up", f"link set {interface} up"]
    commands += (f"route add {subnet} dev {interface}" for subnet in wanted.on_link)
    if wanted.router:
        if wanted.router not in wanted.address.network:
            commands.append(f"route add {wanted.router} dev {interface}")
        commands.append(f"route add default via {wanted.router}")
    must("ip", "-netns", namespace, "-batch", "-", stdin="\n".join([*commands, ""]).encode())


def _in_namespace(namespace: str, *words: str) -> None:
    must("nsenter", f"--net=/run/netns/{namespace}", *words)


def unplug(spec: Spec, number: int) -> None:
    """Remove a host's cable, its namespace and that of its router, if they exist.

    The cable goes first, because a deleted namespace releases its devices only after a while.
    """
    if _exists(spec.veth(number)):
        must("ip", "link", "delete", spec.veth(number))
    for namespace in (spec.namespace(number), spec.router(number)):
        if Path("/run/netns", namespace).exists():
            must("ip", "netns", "delete", namespace)


def attach(spec: Spec, interface: str) -> None:
    """Make an interface of this machine a port of the lab's bridge."""
    must("ip", "link", "set", interface, "master", spec.bridge, "up")


def foreign_names(spec: Spec) -> list[str]:
    """Interfaces and namespaces on this machine with names that a new lab needs."""
    links = [spec.bridge, *(spec.veth(number) for number in spec.numbers)]
    namespaces = [
        *(spec.namespace(number) for number in spec.numbers),
        *(spec.router(number) for number in spec.numbers if nic(spec, number).router),
    ]
    return [
        *(f"interface {name}" for name in links if _exists(name)),
        *(f"namespace {name}" for name in namespaces if Path("/run/netns", name).exists()),
    ]


def _exists(interface: str) -> bool:
    return Path("/sys/class/net", interface).exists()


def _mac(address: IPv4Address) -> str:
    return "02:60:" + ":".join(f"{byte:02x}" for byte in address.packed)


def _forward(spec: Spec) -> tuple[str, ...]:
    """Accepts frames between hosts: with br_netfilter they pass this machine's FORWARD rules, which may drop
    them."""
    comment = ("-m", "comment", "--comment", f"overweave-lab-{spec.name}")
    return ("FORWARD", "-i", spec.bridge, "-o", spec.bridge, *comment, "-j", "ACCEPT")
