"""Records that a network was proven, and checks whether that still holds."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Iterable

from overweave.core.errors import StoreError
from overweave.overlay.base_backend import PROOF_RECORDS as PROOF_RECORDS
from overweave.overlay.fleet_networks import FleetNetwork, list_networks
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.session import Session
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.fleet import FleetFacts

from .each_network import focus_session
from .matrix import Matrix

EGRESS_FAILED_MARKER = b"egress failed"
"""The value that is recorded in place of a fingerprint when egress has failed.

Only a deployment replaces it: after a proof of the pairs alone, the next deployment would have nothing to do,
and end green without a second test of egress.
"""


def compute_proof_fingerprint(session: Session, facts: FleetFacts) -> str:
    """Hash the machine IDs, Docker start times and network IDs. A passed connectivity test stays valid until
    this hash changes."""
    states = []
    for host in (facts.hosts[name] for name in session.fleet.names):
        network = host.network(session.fleet.network.name)
        started = host.unit.started if isinstance(host.unit, DockerUnit) else 0
        states.append((host.identity.machine_id, started, network.id if network else ""))
    return hashlib.sha256(json.dumps(sorted(states)).encode()).hexdigest()


def record_proof_result(
    session: Session, facts: FleetFacts, matrix: Matrix, *, is_complete: bool, deployment: bool = False
) -> None:
    """Save the outcome of a connectivity test, so that later runs know whether the network has passed.

    A pass is saved only if all checks ran (``is_complete``). A failure deletes the saved pass. A failed
    egress check is saved as a marker, which stays until a test that is part of a ``deployment`` replaces
    it. Errors of the cluster store are ignored.
    """
    backend = backend_of(session.fleet)
    with contextlib.suppress(StoreError):
        if not deployment and backend.has_proof(session, facts, EGRESS_FAILED_MARKER):
            return
        if any(result.failed for result in matrix.egress):
            backend.write_proof(session, EGRESS_FAILED_MARKER)
        elif matrix.failed:
            forget_proof(session)
        elif matrix.green and is_complete:
            backend.write_proof(session, compute_proof_fingerprint(session, facts).encode())


def forget_proof(session: Session) -> None:
    """Delete the saved record that the network passed its connectivity test, since it no longer holds."""
    backend_of(session.fleet).write_proof(session, b"")


def forget_proofs(session: Session, names: Iterable[str] | None = None) -> None:
    """Delete the records of these networks; by default, of all the fleet's networks."""
    for name in [network.name for network in list_networks(session.found)] if names is None else names:
        forget_proof(session.with_fleet(session.fleet.with_network(name)))


def find_unproven_networks(session: Session, facts: FleetFacts, networks: Iterable[FleetNetwork]) -> set[str]:
    """Return the names of those networks that have no passed proof on record for their current state."""
    return {network.name for network in networks if not is_proven(*focus_session(session, facts, network))}


def is_proven(session: Session, facts: FleetFacts) -> bool:
    """Return whether a passed connectivity test is on record for the current hosts, engines and network."""
    if len(session.fleet.names) < 2:
        return False
    return backend_of(session.fleet).has_proof(
        session, facts, compute_proof_fingerprint(session, facts).encode()
    )
