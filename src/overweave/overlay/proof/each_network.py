"""Runs a proof on each of the fleet's networks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from overweave.overlay.fleet_networks import FleetNetwork, focus_on_network
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from .matrix import Matrix

ProveNetwork = Callable[[Session, FleetFacts], Matrix | None]
"""Proves the network that the session and the facts are focused on. Returns None if it does not."""


def prove_each_network(
    session: Session, facts: FleetFacts, networks: Iterable[FleetNetwork], prove: ProveNetwork
) -> dict[str, Matrix]:
    """Prove these networks in turn, and return the results by name.

    Stops unless the main network is green. The others take the same paths between the hosts, and would only
    repeat its causes.
    """
    proofs = {}
    for network in networks:
        if not network.is_main:
            session.progress("", f"proof of network {network.name}")
        if matrix := prove(*focus_session(session, facts, network)):
            proofs[network.name] = matrix
        if network.is_main and not (matrix and matrix.green):
            break
    return proofs


def focus_session(session: Session, facts: FleetFacts, network: FleetNetwork) -> tuple[Session, FleetFacts]:
    """Return a session and facts that have this network as ``fleet.network``."""
    focused = focus_on_network(facts, network)
    return session if network.is_main else session.with_fleet(focused.fleet), focused


def pick_decisive_proof(proofs: Mapping[str, Matrix]) -> Matrix:
    """Return the first proof that failed, or else the first one. Reports with one matrix show it."""
    return max(proofs.values(), key=lambda matrix: matrix.failed)
