"""The proof of a macvlan or ipvlan network between its hosts: what to reach, and why pairs are red."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.checks.proof import pairs
from overweave.checks.proof.choice import ISOLATION, Choice
from overweave.checks.proof.matrix import Cause, Matrix, OutsideReachResult
from overweave.checks.proof.proof_target import ProofTarget, require_two_hosts
from overweave.checks.proof.repeated import merge_matrices
from overweave.core.declared_networks import MACVLAN, PARENT_INTERFACE_DRIVERS, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.network.engines.images import choose_probe_image
from overweave.network.underlay.addresses import require_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts

MACVLAN_CHECKS = ("icmp", "udp", "connect", "tcp", "mtu")
"""The checks that apply to macvlan and ipvlan networks, where engines don't know the names of containers on
other hosts and there is no vxlan device."""
FRAMES_DROPPED_RULE = "frames-dropped"


@frozen
class HostTarget:
    """A host address that test containers on a macvlan or ipvlan network try to reach.

    - ``on_link``: whether the address is in the network's subnet.
    - ``shim``: whether the address belongs to the extra interface through which the host reaches its own
      containers.
    """

    host: str
    address: str
    on_link: bool
    shim: bool = False

    @property
    def label(self) -> str:
        """The host's name and address, as the test results show them."""
        return f"{self.host} itself ({self.address})" if self.shim else f"{self.host} ({self.address})"


def choose_host_targets(
    network: WantedNetwork, addresses_by_host: Mapping[str, Sequence[str]]
) -> list[HostTarget]:
    """Choose the host addresses that test containers try to reach: one per host, preferably in the network's
    subnet, and those of the hosts' own macvlan or ipvlan interfaces.

    ``addresses_by_host`` has each host's addresses, the advertised one first.
    """
    chosen = []
    for host, addresses in addresses_by_host.items():
        inside = [a for a in addresses if _is_on_link(network, a)]
        shims = {
            str(subnet.shims[host]) for subnet in network.subnets if network.shim and host in subnet.shims
        }
        for address in [a for a in inside if a not in shims][:1] or list(addresses)[:1]:
            chosen.append(HostTarget(host, address, address in inside))
        chosen += [HostTarget(host, address, True, shim=True) for address in sorted(shims)]
    return chosen


def _is_on_link(network: WantedNetwork, address: str) -> bool:
    """Return whether the address is in one of the network's subnets."""
    return any(IPv4Address(address) in subnet.subnet for subnet in network.subnets)


def evaluate_host_targets(matrix: Matrix, network: WantedNetwork, tried_targets: list[HostTarget]) -> Matrix:
    """Return the connectivity test results with a verdict on each attempt of a container to reach a host
    address, and with the likely causes of failures.

    The attempts are moved from ``matrix.isolation`` to ``matrix.outside``. Two kinds may fail: to the
    container's own parent interface, which is never reachable, and to addresses outside the subnet, which
    depend on the gateway.
    """
    by_name = {target.label: target for target in tried_targets}
    outside = []
    for isolation in matrix.isolation:
        target = by_name[isolation.target]
        is_own_host = target.host == isolation.source
        if target.shim and not is_own_host:
            continue
        must_reach = target.on_link and is_own_host is target.shim
        outside.append(
            OutsideReachResult(isolation.source, isolation.target, bool(isolation.reached), must_reach)
        )
    proof = replace(matrix, isolation=(), outside=tuple(outside), evidence={})
    return replace(proof, causes=_diagnose_silent_pairs(proof, network))


def _diagnose_silent_pairs(matrix: Matrix, network: WantedNetwork) -> tuple[Cause, ...]:
    """Return the likely cause, filtering by a switch or hypervisor, for host pairs whose containers got no
    answer at all.

    The UDP check is ignored, because it passes with only one working direction.
    """
    silent_pairs = tuple(
        (p.source, p.target)
        for p in matrix.red
        if not any(verdict.ok for check, verdict in p.checks.items() if check != "udp")
    )
    if not silent_pairs:
        return ()
    hosts = sorted({name for pair in silent_pairs for name in pair}, key=matrix.hosts.index)
    if network.driver == MACVLAN:
        symptom = "nothing passes between containers: frames of other MACs than the hosts' own may be dropped"
        fix = (
            "let the hypervisor or the switch pass them (promiscuous mode, forged transmits, MAC spoofing, "
            "no port security, the VLAN on each port), or use `driver: ipvlan`"
        )
    else:
        symptom = "nothing passes between containers: other addresses than the hosts' own may be dropped"
        fix = "let the hypervisor or the switch pass them, and the VLAN on each port"
    return (Cause(FRAMES_DROPPED_RULE, ", ".join(hosts), symptom, fix, (), silent_pairs),)


def prove_macvlan_network(
    session: Session, facts: FleetFacts, network: WantedNetwork, choice: Choice, *, mtu: int
) -> Matrix:
    """Test connectivity between the hosts of a macvlan or ipvlan network, with temporary containers and the
    checks in ``choice``.

    The containers also try to reach the other hosts, and their own host's interface on the network. ``mtu``
    is that of the parent interfaces, in bytes.
    """
    fleet = session.fleet
    names = [name for name in network.hosts if name in fleet.names]
    require_two_hosts(session, names, f"of network {network.name} ")
    existing = {name: facts.hosts[name].network(network.name) for name in names}
    ids = {
        name: fact.id for name, fact in existing.items() if fact and fact.driver in PARENT_INTERFACE_DRIVERS
    }
    if missing := [name for name in names if name not in ids]:
        raise Refused(
            f"there is no network {network.name} on {', '.join(missing)}",
            hint="`overweave apply-networks` makes it",
        )
    advertise = require_advertise_addresses(facts)
    host_addresses = {
        n: [str(a.ip) for i in facts.hosts[n].interfaces.all for a in i.addresses] for n in names
    }
    host_targets = choose_host_targets(
        network, {name: [advertise[name].address, *host_addresses[name]] for name in names}
    )
    checks = tuple(c for c in choice.names if c in MACVLAN_CHECKS)
    if not checks:
        raise Refused(
            f"none of the chosen checks can be made on a {network.driver} network",
            hint=f"choose from {', '.join(MACVLAN_CHECKS)}",
        )
    place = ProofTarget(
        network=network.name,
        network_id=ids[names[0]],
        mtu=mtu,
        vteps={name: advertise[name].address for name in names},
        images={name: choose_probe_image(fleet, facts.hosts[name]) for name in names},
        busybox=fleet.images.busybox,
        avoid={target.label: target.address for target in host_targets},
    )
    chosen = replace(choice, names=(*checks, ISOLATION), fresh=True)
    hosts = {name: session.hosts[name] for name in names}

    def prove_once() -> Matrix:
        """Run the connectivity test once, and return the result for each pair of hosts."""
        (proof,) = pairs.prove(
            hosts, [place], chosen, clock=session.clock, cancel=session.cancel, progress=session.progress
        )
        return evaluate_host_targets(proof.matrix, network, host_targets)

    runs = [prove_once() for _ in range(choice.repeat)]
    first_failed = next((run for run in runs if run.failed), runs[-1])
    return replace(merge_matrices(runs), causes=first_failed.causes)
