"""Records that a network was proven, and checks whether that still holds."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Collection, Iterable

from overweave.core.errors import StoreError
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.networks import FleetNetwork, list_networks
from overweave.fleet.session import Session
from overweave.network.planning.anchor import find_running_anchors
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.fleet import FleetFacts

from .matrix import Matrix

EGRESS_FAILED_MARKER = b"egress failed"
"""The value that is recorded in place of a fingerprint when egress has failed.

Only a deployment replaces it: after a proof of the pairs alone, the next deployment would have nothing to do,
and end green without a second test of egress.
"""


def compute_proof_fingerprint(session: Session, facts: FleetFacts, network_name: str) -> bytes:
    """Hash the machine IDs, Docker start times and network IDs. A passed connectivity test stays valid until
    this hash changes."""
    states = []
    for host in (facts.hosts[name] for name in session.fleet.names):
        network = host.network(network_name)
        started = host.unit.started if isinstance(host.unit, DockerUnit) else 0
        states.append((host.identity.machine_id, started, network.id if network else ""))
    return hashlib.sha256(json.dumps(sorted(states)).encode()).hexdigest().encode()


def record_proof_results(
    session: Session,
    facts: FleetFacts,
    proofs: Iterable[Matrix],
    *,
    is_complete: bool,
    deployment: bool = False,
) -> None:
    """Save the outcomes of proofs, so that later runs know which networks have passed.

    A pass is saved only if all checks ran (``is_complete``). A failure deletes the saved pass. A failed
    egress check is saved as a marker, which stays until a proof that is part of a ``deployment`` replaces
    it. Errors of the cluster store are ignored.
    """
    backend, records = backend_of(session.fleet), {}
    for matrix in proofs:
        # Nobody would ever remove the record of a network that Overweave has not deployed.
        if not find_running_anchors(facts.with_fleet(session.fleet.with_network(matrix.network))):
            continue
        if any(result.failed for result in matrix.egress):
            records[matrix.network] = EGRESS_FAILED_MARKER
        elif matrix.failed:
            records[matrix.network] = b""
        elif matrix.green and is_complete:
            records[matrix.network] = compute_proof_fingerprint(session, facts, matrix.network)
    with contextlib.suppress(StoreError):
        saved = backend.read_proofs(session, facts) if records and not deployment else {}
        if records := {
            name: value
            for name, value in records.items()
            if saved.get(name) not in (value, EGRESS_FAILED_MARKER)
        }:
            backend.write_proofs(session, records)


def forget_proofs(session: Session, names: Collection[str] | None = None) -> None:
    """Delete the records of these networks; by default, of all the fleet's networks."""
    if names := [network.name for network in list_networks(session.found)] if names is None else names:
        backend_of(session.fleet).write_proofs(session, dict.fromkeys(names, b""))


def find_unproven_networks(session: Session, facts: FleetFacts, networks: Iterable[FleetNetwork]) -> set[str]:
    """Return the names of those networks that have no passed proof on record for their current state."""
    names = {network.name for network in networks}
    saved = backend_of(session.fleet).read_proofs(session, facts) if names and session.fleet.names[1:] else {}
    return {name for name in names if saved.get(name) != compute_proof_fingerprint(session, facts, name)}


def is_proven(session: Session, facts: FleetFacts) -> bool:
    """Return whether a passed proof of the main network is on record for the current hosts and engines."""
    return not find_unproven_networks(session, facts, [FleetNetwork(session.fleet.network.name)])
