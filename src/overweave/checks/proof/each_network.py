"""Runs a proof on each of the fleet's networks."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence

from overweave.core.errors import FleetError, Refused
from overweave.core.protocols import Activity
from overweave.fleet.networks import FleetNetwork, focus_on_network
from overweave.fleet.session import Session
from overweave.network.engines.python import list_hosts_without_python
from overweave.remote.facts.fleet import FleetFacts

from .choice import Choice
from .matrix import Matrix
from .pairs import ProofObservations
from .proof_target import find_proof_target
from .run import observe_networks

ProveNetwork = Callable[[Session, FleetFacts, ProofObservations | None], Matrix | None]
"""Proves the network that the session and the facts are focused on, or returns None if it does not. It gets
the results of the checks if they have been made already."""


def prove_each_network(
    session: Session, facts: FleetFacts, networks: Sequence[FleetNetwork], choice: Choice, prove: ProveNetwork
) -> dict[str, Matrix]:
    """Make the checks on these networks together, have ``prove`` judge each, and return the results by name.

    Stops unless the main network is green. The others take the same paths between the hosts, and would only
    repeat its causes.
    """
    proofs, observed = {}, _observe_together(session, facts, networks, choice)
    for network in networks:
        if not network.is_main:
            session.progress("", Activity(f"proof of network {network.name}"))
        if matrix := prove(*focus_session(session, facts, network), observed.get(network.name)):
            proofs[network.name] = matrix
        if network.is_main and not (matrix and matrix.green):
            break
    return proofs


def _observe_together(
    session: Session, facts: FleetFacts, networks: Sequence[FleetNetwork], choice: Choice
) -> dict[str, ProofObservations]:
    """Make the checks on all networks that need no probe container, with one program on each host."""
    if choice.fresh or len(networks) < 2 or len(session.hosts) < 2 or list_hosts_without_python(facts):
        return {}
    places = []
    for network in networks:
        # The network's own proof reports it.
        with contextlib.suppress(Refused, FleetError):
            place = find_proof_target(*focus_session(session, facts, network), choice)
            # An ESP packet does not show which network it belongs to.
            uses_esp = place.encryption and not place.encryption.tunnel
            if place.anchors.keys() == session.hosts.keys() - place.closed.keys() and not uses_esp:
                places.append(place)
    observed = observe_networks(session, facts, places, choice) if places[1:] else ()
    # A Python without ctypes can't enter further namespaces, but can be started in each.
    return {one.matrix.network: one for one in observed if not one.context.lost}


def focus_session(session: Session, facts: FleetFacts, network: FleetNetwork) -> tuple[Session, FleetFacts]:
    """Return a session and facts that have this network as ``fleet.network``."""
    focused = focus_on_network(facts, network)
    return session if network.is_main else session.with_fleet(focused.fleet), focused


def pick_decisive_proof(proofs: Mapping[str, Matrix]) -> Matrix:
    """Return the first proof that failed, or else the first one. Reports with one matrix show it."""
    return max(proofs.values(), key=lambda matrix: matrix.failed)
