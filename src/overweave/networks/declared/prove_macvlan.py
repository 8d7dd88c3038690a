"""The proof of a macvlan or ipvlan network between its hosts: what to reach, and why pairs are red."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.core.declared_networks import MACVLAN, ON_PARENT, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.overlay.addresses import known_addresses
from overweave.overlay.images import probe_image
from overweave.overlay.proof import pairs
from overweave.overlay.proof.choice import ISOLATION, Choice
from overweave.overlay.proof.matrix import Cause, Matrix, Outside
from overweave.overlay.proof.place import Place, refuse_one
from overweave.overlay.proof.repeated import merged
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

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


def prove_wire(
    session: Session, facts: FleetFacts, network: WantedNetwork, choice: Choice, *, mtu: int
) -> Matrix:
    """Prove a macvlan or ipvlan network between its hosts, with new containers. These also try to reach
    the other hosts' own addresses and the shim of their own host. ``mtu`` in bytes is the parents'."""
    fleet = session.fleet
    names = [name for name in network.hosts if name in fleet.names]
    refuse_one(session, names, f"of network {network.name} ")
    existing = {name: facts.hosts[name].network(network.name) for name in names}
    ids = {name: fact.id for name, fact in existing.items() if fact and fact.driver in ON_PARENT}
    if missing := [name for name in names if name not in ids]:
        raise Refused(
            f"there is no network {network.name} on {', '.join(missing)}",
            hint="`fab apply-networks` makes it",
        )
    advertise = known_addresses(facts)
    own = {n: [str(a.ip) for i in facts.hosts[n].interfaces.all for a in i.addresses] for n in names}
    outside = targets(network, {name: [advertise[name].address, *own[name]] for name in names})
    checks = tuple(c for c in choice.names if c in CHECKS)
    if not checks:
        raise Refused(
            f"none of the chosen checks can be made on a {network.driver} network",
            hint=f"choose from {', '.join(CHECKS)}",
        )
    place = Place(
        network=network.name,
        network_id=ids[names[0]],
        mtu=mtu,
        vteps={name: advertise[name].address for name in names},
        images={name: probe_image(fleet, facts.hosts[name]) for name in names},
        busybox=fleet.images.busybox,
        avoid={target.label: target.address for target in outside},
    )
    chosen = replace(choice, names=(*checks, ISOLATION), fresh=True)
    hosts = {name: session.hosts[name] for name in names}

    def prove() -> Matrix:
        proof = pairs.prove(
            hosts, place, chosen, clock=session.clock, cancel=session.cancel, progress=session.progress
        )
        return judged(proof.matrix, network, outside)

    runs = [prove() for _ in range(choice.repeat)]
    first_failed = next((run for run in runs if run.failed), runs[-1])
    return replace(merged(runs), causes=first_failed.causes)
