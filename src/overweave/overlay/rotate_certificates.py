"""`fab rotate-certificates`: a new CA for the backend, and new keys for the tunnel."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.model import Batch
from overweave.remote.steps import Plan

from . import changes
from .deploy import deploy
from .proof.matrix import Matrix
from .session import Session
from .tunnel.phases import replace_keys


def deploy_new_ca(
    session: Session, batch: Batch, before: Callable[[Plan], None], *, tunnel: bool
) -> tuple[Plan, Matrix]:
    """Deploy the CA of `Backend.plan_new_ca`, and then new keys for the ``tunnel``."""
    done = deploy(session, batch=batch, before=before)
    assert done.matrix is not None
    if not tunnel or done.matrix.failed:
        return done.plan, done.matrix
    # Planned only now: the deployment may have changed what the tunnels know of each other.
    keys = replace_keys(done.facts)
    changes.apply_plan(session, keys)
    return Plan(done.plan.stages + keys.stages), done.matrix
