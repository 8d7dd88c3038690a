"""`fab rotate-certificates` for a store: a deployment that replaces the CA and all certificates."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.model import Batch
from overweave.overlay import changes
from overweave.overlay.deploy import deploy
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session, refuse_without_consul
from overweave.overlay.tunnel.keys import replace_keys
from overweave.remote import certificates
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from .gossip_key import refuse_part


def prepare(session: Session, facts: FleetFacts, *, tunnel: bool) -> None:
    """Make the session's deployments use a new CA. Raises `Refused` if the store can't get one."""
    if tunnel and session.fleet.store.in_etcd:
        session.progress("", "`fab rotate-tunnel-keys` replaces the keys of the tunnel alone")
    refuse_without_consul(session.fleet)
    refuse_part(facts)
    session.taking_over = certificates.new_authority(certificates.now())


def rotate(
    session: Session, batch: Batch, before: Callable[[Plan], None], *, tunnel: bool
) -> tuple[Plan, Matrix]:
    """Deploy the CA of `prepare`, and then new keys for the ``tunnel``. Returns the plan and the proof."""
    done = deploy(session, batch=batch, before=before)
    assert done.matrix is not None
    if not tunnel or done.matrix.failed:
        return done.plan, done.matrix
    # Planned only now: the deployment may have changed what the tunnels know of each other.
    keys = replace_keys(done.facts)
    apply(keys, changes.world(session))
    return Plan(done.plan.stages + keys.stages), done.matrix
