"""`fab add-host`: a deployment that changes only the new hosts.

1. Look at all hosts. A fault of a new host stops the task; a fault of another host is a warning.
2. Plan the phases of the backend's `deploy.py`. On a new host:
   - Note how the host is, and bring images and the boot unit.
   - With a cluster store: give the engine the cluster flags, and restart it: it registers and joins the
     gossip. If the store has several Consul servers, run an agent of it.
   - In a swarm: join it.
   - Run the anchor, which keeps the host in the overlay.
3. Refuse if more would change on another host than the list of peers in its boot unit.
4. Show the plan, ask, and apply it. If a step fails, the changes are undone.
5. Prove all pairs, and repair forwarding rows.
"""

from __future__ import annotations

from collections.abc import Collection

from overweave.overlay import changes, deploy
from overweave.overlay.backend import backend_of
from overweave.overlay.doctor import repair
from overweave.overlay.session import Session
from overweave.remote.steps import Plan

from .change import Before, Change


def make_add(session: Session, names: Collection[str], after: Plan | None = None) -> Plan:
    """What adding these hosts would do, ``after`` the plan that forgets a dead host. Raises `Refused` with
    everything that prevents it."""
    checked, facts = deploy.preflight(session)
    if after:
        facts = backend_of(facts.fleet).removal.facts_after(facts, after)
    return deploy.make_deployment(session, facts, checked=checked, about=names)


def add(session: Session, names: Collection[str], before: Before) -> Change:
    """Deploy to these hosts only, and prove all pairs."""
    deployment = deploy.deploy(session, about=names, before=before)
    if deployment.plan:
        # An engine writes no rows for a new container if it still remembers an earlier one with the same
        # address and VTEP, even one on another machine (measured). The first packets hide that.
        repair.repair_entries(session, changes.world(session))
    return Change(deployment.plan, deployment.done, "", deployment.matrix)
