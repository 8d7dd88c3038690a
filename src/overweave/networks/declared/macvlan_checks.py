"""For the proof of a macvlan or ipvlan network: what to reach outside of it, and why pairs are red. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.core.declared_networks import MACVLAN, WantedNetwork
from overweave.core.frozen import frozen
from overweave.overlay.proof.matrix import Cause, Matrix, Outside

CHECKS = ("icmp", "udp", "connect", "tcp", "mtu")
"""Here engines don't know the names of containers on other hosts, and there is no vxlan device."""
RULE = "frames-dropped"


@frozen
class Target:
    """An address of a host. ``on_link``: it is in the network's subnet. ``shim``: it is the host's shim on
    the network."""

    host: str
    address: str
    on_link: bool
    shim: bool = False

    @property
    def label(self) -> str:
        return f"{self.host} itself ({self.address})" if self.shim else f"{self.host} ({self.address})"


def targets(network: WantedNetwork, by_host: Mapping[str, Sequence[str]]) -> list[Target]:
    """An address of each host, if possible in the network's subnet, and the shims. ``by_host``
    has the addresses of each host; the advertised one comes first."""
    chosen = []
    for host, addresses in by_host.items():
        inside = [a for a in addresses if _on_link(network, a)]
        shims = {
            str(subnet.shims[host]) for subnet in network.subnets if network.shim and host in subnet.shims
        }
        for address in [a for a in inside if a not in shims][:1] or list(addresses)[:1]:
            chosen.append(Target(host, address, address in inside))
        chosen += [Target(host, address, True, shim=True) for address in sorted(shims)]
    return chosen


def _on_link(network: WantedNetwork, address: str) -> bool:
    return any(IPv4Address(address) in subnet.subnet for subnet in network.subnets)


def judged(matrix: Matrix, network: WantedNetwork, tried: list[Target]) -> Matrix:
    """The matrix with the targets as `Outside`, and with causes. A container never reaches its own parent
    interface; outside of its subnet, the gateway decides."""
    by_name = {target.label: target for target in tried}
    outside = []
    for isolation in matrix.isolation:
        target = by_name[isolation.target]
        own = target.host == isolation.source
        if target.shim and not own:
            continue
        wanted = target.on_link and own is target.shim
        outside.append(Outside(isolation.source, isolation.target, bool(isolation.reached), wanted))
    proof = replace(matrix, isolation=(), outside=tuple(outside), evidence={})
    return replace(proof, causes=_causes_of_silence(proof, network))


def _causes_of_silence(matrix: Matrix, network: WantedNetwork) -> tuple[Cause, ...]:
    """A cause for the pairs without any answer. Datagrams don't count: they need only one direction."""
    dead = tuple(
        (p.source, p.target)
        for p in matrix.red
        if not any(verdict.ok for check, verdict in p.checks.items() if check != "udp")
    )
    if not dead:
        return ()
    hosts = sorted({name for pair in dead for name in pair}, key=matrix.hosts.index)
    if network.driver == MACVLAN:
        seen = "nothing passes between containers: frames of other MACs than the hosts' own may be dropped"
        fix = (
            "let the hypervisor or the switch pass them (promiscuous mode, forged transmits, MAC spoofing, "
            "no port security, the VLAN on each port), or use `driver: ipvlan`"
        )
    else:
        seen = "nothing passes between containers: other addresses than the hosts' own may be dropped"
        fix = "let the hypervisor or the switch pass them, and the VLAN on each port"
    return (Cause(RULE, ", ".join(hosts), seen, fix, (), dead),)
