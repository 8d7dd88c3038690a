"""The proof of a macvlan or ipvlan network between its hosts."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.declared_networks import ON_PARENT, WantedNetwork
from overweave.core.errors import Refused, refuse
from overweave.overlay.addresses import addresses
from overweave.overlay.proof import pairs
from overweave.overlay.proof.choice import ISOLATION, Choice
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.proof.place import Place, refuse_one
from overweave.overlay.proof.repeated import merged
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from . import macvlan_checks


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
    advertise, refused = addresses(facts)
    refuse(refused)
    own = {n: [str(a.ip) for i in facts.hosts[n].interfaces.all for a in i.addresses] for n in names}
    outside = macvlan_checks.targets(network, {name: [advertise[name].address, *own[name]] for name in names})
    checks = tuple(c for c in choice.names if c in macvlan_checks.CHECKS)
    if not checks:
        raise Refused(
            f"none of the chosen checks can be made on a {network.driver} network",
            hint=f"choose from {', '.join(macvlan_checks.CHECKS)}",
        )
    place = Place(
        network=network.name,
        network_id=ids[names[0]],
        mtu=mtu,
        vteps={name: advertise[name].address for name in names},
        image=fleet.images.probe,
        avoid={target.label: target.address for target in outside},
    )
    chosen = replace(choice, names=(*checks, ISOLATION), fresh=True)
    hosts = {name: session.hosts[name] for name in names}

    def prove() -> Matrix:
        proof = pairs.prove(
            hosts, place, chosen, clock=session.clock, cancel=session.cancel, progress=session.progress
        )
        return macvlan_checks.judged(proof.matrix, network, outside)

    runs = [prove() for _ in range(choice.repeat)]
    first_failed = next((run for run in runs if run.failed), runs[-1])
    return replace(merged(runs), causes=first_failed.causes)
