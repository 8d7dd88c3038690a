"""Proves the inventory's networks that have no anchors, between temporary containers."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.checks import validate as overlay_validate
from overweave.checks.gather import gather_facts
from overweave.checks.proof.choice import OVERLAY_ONLY, Choice
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.run import prove
from overweave.core.declared_networks import WantedNetwork
from overweave.core.errors import Refused
from overweave.core.model import Fleet
from overweave.core.protocols import Activity
from overweave.fleet.session import Session

from .parents import gather_parents
from .prove_macvlan import prove_macvlan_network


def validate_macvlan_network(session: Session, network: WantedNetwork, choice: Choice) -> Matrix:
    """Test connectivity between the hosts of a macvlan or ipvlan network, with the checks in ``choice``, and
    change nothing else. Raises `Refused` for a bridge."""
    if not network.connects_hosts:
        raise Refused(
            f"network {network.name} is a separate bridge on each host: nothing connects the hosts",
            hint="`overweave networks --tree` shows how it is built",
        )
    facts = gather_facts(session)
    names = [name for name in network.hosts if name in session.fleet.names]
    parents = session.each(names, lambda name: gather_parents(session.hosts[name])).all()
    used_parents = (
        host_parents.interfaces.get(network.parents[host]) for host, host_parents in parents.items()
    )
    mtu = min((parent.mtu for parent in used_parents if parent), default=1500)
    with overlay_validate.prepare_hosts_for_proof(session, facts, new=True):
        return prove_macvlan_network(session, facts, network, choice, mtu=mtu)


def find_declared_non_overlay(fleet: Fleet) -> WantedNetwork | None:
    """Look up the selected network, ``fleet.network``, in the inventory's ``networks`` section. Return its
    entry, or None if it is not listed or is an overlay."""
    listed = (network for network in fleet.networks or () if network.name == fleet.network.name)
    return next((network for network in listed if not network.is_fleet_wide), None)


def prove_with_probes(session: Session, networks: Iterable[WantedNetwork]) -> dict[str, Matrix]:
    """Prove networks that are not in the fleet's list, such as a macvlan, between temporary containers."""

    proofs = {}
    for network in networks:
        hosts = [name for name in network.hosts if name in session.fleet.names]
        if not network.connects_hosts:
            continue
        if len(hosts) < 2:
            notice = f"network {network.name} is only on one host here"
            session.progress("", f"{notice}: there is nothing to prove between hosts")
            continue
        session.progress("", Activity(f"proof of network {network.name}"))
        if network.is_fleet_wide:
            with_network = session.with_fleet(session.fleet.with_network(network.name))
            facts = gather_facts(with_network)
            with overlay_validate.prepare_hosts_for_proof(with_network, facts, new=True):
                proofs[network.name] = prove(with_network, facts, recording=False)
        else:
            proofs[network.name] = validate_macvlan_network(session, network, OVERLAY_ONLY)
    return proofs
