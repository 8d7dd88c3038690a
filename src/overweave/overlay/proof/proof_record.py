"""Records that a network was proven, and checks whether that still holds."""

from __future__ import annotations

import contextlib
import hashlib
import json

from overweave.core.command import change_script, query_script
from overweave.core.errors import StoreError
from overweave.core.parallel import each
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.session import Session
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.fleet import FleetFacts

from .matrix import Matrix

PROOF_RECORDS = "/var/lib/overweave/proven"
"""Where hosts keep the fingerprints of proofs, unless their backend does: a file for each network."""
NOTE = """\
if [ "$3" ]; then mkdir -p "$1" && printf %s "$3" > "$1/$2"; else rm -f "$1/$2"; rmdir "$1" 2> /dev/null; fi
true
"""
NO_EGRESS = b"egress failed"
"""In place of a fingerprint. Only a deployment replaces it: after a proof of the pairs alone, the next
deployment would have nothing to do, and end green without a second test of egress."""


def fingerprint(session: Session, facts: FleetFacts) -> str:
    """What a proof holds for: this network, these hosts, and their engines until they restart."""
    states = []
    for host in (facts.hosts[name] for name in session.fleet.names):
        network = host.network(session.fleet.network.name)
        started = host.unit.started if isinstance(host.unit, Unit) else 0
        states.append((host.identity.machine_id, started, network.id if network else ""))
    return hashlib.sha256(json.dumps(sorted(states)).encode()).hexdigest()


def record(
    session: Session, facts: FleetFacts, matrix: Matrix, *, whole: bool, deployment: bool = False
) -> None:
    """Record a green proof that is ``whole``, and forget the last one after a red proof."""
    backend = backend_of(session.fleet)
    with contextlib.suppress(StoreError):
        if not deployment and backend.has_proof(session, facts, NO_EGRESS):
            return
        if any(one.failed for one in matrix.egress):
            backend.write_proof(session, NO_EGRESS)
        elif matrix.failed:
            forget_proof(session)
        elif matrix.green and whole:
            backend.write_proof(session, fingerprint(session, facts).encode())


def forget_proof(session: Session) -> None:
    """Remove the record, since the network changes."""
    backend_of(session.fleet).write_proof(session, b"")


def is_proven(session: Session, facts: FleetFacts) -> bool:
    """Whether a green proof of exactly this state is recorded."""
    if len(session.fleet.names) < 2:
        return False
    return backend_of(session.fleet).has_proof(session, facts, fingerprint(session, facts).encode())


def write_on_hosts(session: Session, value: bytes) -> None:
    change = change_script(NOTE, PROOF_RECORDS, session.fleet.network.name, value.decode())
    each(session.fleet.names, lambda name: session.hosts[name].do(change), cancel=session.cancel).all()


def is_on_hosts(session: Session, value: bytes) -> bool:
    question = query_script('head -c 100 "$1/$2" 2> /dev/null', PROOF_RECORDS, session.fleet.network.name)
    outcome = each(session.fleet.names, lambda name: session.hosts[name].ask(question), cancel=session.cancel)
    return not outcome.errors and {result.stdout for (result,) in outcome.values.values()} == {value.decode()}
