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
from .spec import LabSpec

DEFAULT_SUBNETS = tuple(IPv4Network(f"10.96.{third}.0/24") for third in range(256))
MTU, CLOUD_MTU = 1500, 9001
"""Bytes: of the bridge and its cables, and between a cloud host and its router."""

# Like most routers, it silently drops what nobody behind it has asked for. If it accepted such a packet, the
# kernel would remember it, and change the host's port when the host sends to the same peer.
HOME_ROUTER_SCRIPT = """\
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
CLOUD_ROUTER_SCRIPT = """\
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
class NicConfig:
    """The configuration of a lab host's eth0.

    - ``router``: the default gateway, which may be outside of the subnet; None for no default route.
    - ``on_link``: further address ranges that are reached without a router.
    """

    address: IPv4Interface
    mtu: int = MTU
    router: IPv4Address | None = None
    on_link: tuple[IPv4Network, ...] = ()


def plan_host_nic(spec: LabSpec, number: int) -> NicConfig:
    """Return the eth0 configuration of lab host ``number``. Hosts that imitate cloud VMs alternately get a
    /24, as on AWS, and a /32, as on Google Cloud."""
    host_address = spec.get_eth0_address(number)
    if number in spec.behind_nat:
        return NicConfig(IPv4Interface((host_address, spec.home.prefixlen)), router=spec.home[1])
    if spec.is_cloud_host(number):
        cloud_index = sum(map(spec.is_cloud_host, range(1, number)))
        return NicConfig(
            IPv4Interface((host_address, 32 if cloud_index % 2 else 24)), CLOUD_MTU, host_address - 1
        )
    return _plan_bridge_nic(spec, number)


def _plan_bridge_nic(spec: LabSpec, number: int) -> NicConfig:
    """Return the configuration of the interface that connects a host, or its router, to the lab's bridge."""
    has_cloud = any("cloud" in spec.get_profiles(index + 1) for index in range(len(spec.profiles)))
    address = IPv4Interface((spec.address(number), spec.network.prefixlen))
    return NicConfig(address, on_link=(spec.cloud_range,) if has_cloud else ())


def list_used_subnets() -> list[IPv4Network]:
    """Return every IPv4 range that this machine has a route to, except the default route."""
    routes = json.loads(must("ip", "-json", "-4", "route", "show", "table", "all") or "[]")
    targets = (route["dst"] for route in routes)
    return [
        IPv4Network(target, strict=False)
        for target in targets
        if target[0].isdigit() and target != "0.0.0.0/0"
    ]


def choose_free_subnet(wanted: IPv4Network | None, reserved: list[IPv4Network]) -> IPv4Network:
    """Return ``wanted`` if it is free, or the first free default subnet if ``wanted`` is None.

    ``reserved`` are the subnets of other labs. Raises `LabUnavailable` if no subnet is free.
    """
    used = [*list_used_subnets(), *reserved]
    for subnet in DEFAULT_SUBNETS if wanted is None else (wanted,):
        clash = next((other for other in used if other.overlaps(subnet)), None)
        if clash is None:
            return subnet
    raise LabUnavailable(
        f"{wanted or '10.96.0.0/16'} is in use: this machine or a lab has {clash}",
        hint="choose another one with --subnet",
    )


def make_bridge(spec: LabSpec) -> None:
    """Create the bridge unless it exists. This machine gets the subnet's first address on it."""
    if not _interface_exists(spec.bridge):
        # Without its own MAC address the bridge takes that of its lowest port. That changes whenever a host
        # comes or goes, and would make every neighbour table wrong.
        address = ("address", _derive_mac(spec.gateway))
        must("ip", "link", "add", spec.bridge, *address, "mtu", str(MTU), "type", "bridge")
    must("ip", "link", "set", spec.bridge, "type", "bridge", "stp_state", "0", "mcast_snooping", "0")
    must("ip", "address", "replace", f"{spec.gateway}/{spec.network.prefixlen}", "dev", spec.bridge)
    must("ip", "link", "set", spec.bridge, "up")
    if not run("iptables", "-w", "-C", *_build_forward_rule(spec)).ok:
        must("iptables", "-w", "-I", *_build_forward_rule(spec))


def remove_bridge(spec: LabSpec) -> None:
    while run("iptables", "-w", "-D", *_build_forward_rule(spec)).ok:
        pass
    if _interface_exists(spec.bridge):
        must("ip", "link", "delete", spec.bridge)


def create_host_network(spec: LabSpec, number: int) -> None:
    """Create a host's namespace with a configured eth0, which answers ARP even before the host boots."""
    remove_host_network(spec, number)
    namespace, veth = spec.get_host_namespace(number), spec.get_veth_name(number)
    must("ip", "netns", "add", namespace)
    outer, interface = (
        (spec.get_router_namespace(number), "wan")
        if plan_host_nic(spec, number).router
        else (namespace, "eth0")
    )
    if outer != namespace:
        must("ip", "netns", "add", outer)
    must(
        *("ip", "link", "add", veth, "mtu", str(MTU), "type", "veth"),
        # Like a real NIC, it keeps its address over a power cycle: neighbours remember it for half a minute.
        *(
            "peer",
            "name",
            interface,
            "address",
            _derive_mac(spec.address(number)),
            "mtu",
            str(MTU),
            "netns",
            outer,
        ),
    )
    _configure_interface(outer, interface, _plan_bridge_nic(spec, number))
    if outer != namespace:
        _connect_router(spec, number)
    attach_to_bridge(spec, veth)


def forward_port(spec: LabSpec, number: int, protocol: str, port: int) -> None:
    """Let the router in front of a host forward a port to it, until the host is powered off."""
    forward = ("PREROUTING", "-i", "wan", "-p", protocol, "--dport", str(port))
    to_host = ("-j", "DNAT", "--to-destination", str(spec.get_eth0_address(number)))
    _run_in_namespace(
        spec.get_router_namespace(number), "iptables", "-w", "-t", "nat", "-A", *forward, *to_host
    )


def _connect_router(spec: LabSpec, number: int) -> None:
    """Connect lab host ``number`` to its simulated NAT router. A home router lets only ssh in; a cloud router
    translates its public address to the host's, for all ports."""
    router, namespace, host_nic = (
        spec.get_router_namespace(number),
        spec.get_host_namespace(number),
        plan_host_nic(spec, number),
    )
    host_address, mtu = host_nic.address.ip, ("mtu", str(host_nic.mtu))
    must(
        *("ip", "-netns", router, "link", "add", "lan", *mtu, "type", "veth"),
        *("peer", "name", "eth0", "address", _derive_mac(host_address), *mtu, "netns", namespace),
    )
    _configure_interface(router, "lan", NicConfig(IPv4Interface((host_nic.router, 24))))
    _configure_interface(namespace, "eth0", host_nic)
    if not spec.is_cloud_host(number):
        _run_in_namespace(router, "sh", "-c", HOME_ROUTER_SCRIPT)
        forward_port(spec, number, "tcp", 22)
        return
    # Those that the lab may get later, too.
    non_cloud_addresses = (
        spec.address(n) for n in range(1, spec.room + 1) if "cloud" not in spec.get_profiles(n)
    )
    arguments = map(str, (spec.address(number), host_address, spec.cloud_range, *non_cloud_addresses))
    _run_in_namespace(router, "sh", "-c", CLOUD_ROUTER_SCRIPT, "sh", *arguments)


def _configure_interface(namespace: str, interface: str, config: NicConfig) -> None:
    commands = [f"address add {config.address} broadcast + dev {interface}"]
    commands += ["link set lo up", f"link set {interface} up"]
    commands += (f"route add {subnet} dev {interface}" for subnet in config.on_link)
    if config.router:
        if config.router not in config.address.network:
            commands.append(f"route add {config.router} dev {interface}")
        commands.append(f"route add default via {config.router}")
    must("ip", "-netns", namespace, "-batch", "-", stdin="\n".join([*commands, ""]).encode())


def _run_in_namespace(namespace: str, *argv: str) -> None:
    must("nsenter", f"--net=/run/netns/{namespace}", *argv)


def remove_host_network(spec: LabSpec, number: int) -> None:
    """Remove a lab host's veth pair, its network namespace and that of its router, if they exist.

    The veth pair goes first, because a deleted namespace releases its devices only after a while.
    """
    if _interface_exists(spec.get_veth_name(number)):
        must("ip", "link", "delete", spec.get_veth_name(number))
    for namespace in (spec.get_host_namespace(number), spec.get_router_namespace(number)):
        if Path("/run/netns", namespace).exists():
            must("ip", "netns", "delete", namespace)


def attach_to_bridge(spec: LabSpec, interface: str) -> None:
    """Make an interface of this machine a port of the lab's bridge."""
    must("ip", "link", "set", interface, "master", spec.bridge, "up")


def find_name_conflicts(spec: LabSpec) -> list[str]:
    """Return the existing interfaces and namespaces whose names a new lab needs."""
    links = [spec.bridge, *(spec.get_veth_name(number) for number in spec.host_numbers)]
    namespaces = [
        *(spec.get_host_namespace(number) for number in spec.host_numbers),
        *(
            spec.get_router_namespace(number)
            for number in spec.host_numbers
            if plan_host_nic(spec, number).router
        ),
    ]
    return [
        *(f"interface {name}" for name in links if _interface_exists(name)),
        *(f"namespace {name}" for name in namespaces if Path("/run/netns", name).exists()),
    ]


def _interface_exists(interface: str) -> bool:
    return Path("/sys/class/net", interface).exists()


def _derive_mac(address: IPv4Address) -> str:
    return "02:60:" + ":".join(f"{byte:02x}" for byte in address.packed)


def _build_forward_rule(spec: LabSpec) -> tuple[str, ...]:
    """Return the iptables rule that accepts frames between hosts. With br_netfilter they pass this machine's
    FORWARD rules, which may drop them."""
    comment = ("-m", "comment", "--comment", f"overweave-lab-{spec.name}")
    return ("FORWARD", "-i", spec.bridge, "-o", spec.bridge, *comment, "-j", "ACCEPT")
