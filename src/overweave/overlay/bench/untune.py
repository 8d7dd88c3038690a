"""Rolls back what `fab bench-overlay --tune` has kept."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.core.parallel import each
from overweave.overlay.changes import step_context
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.facts.tuning import tuned
from overweave.remote.steps import Plan, Stage, make_plan

from .settings import removal

WHY = "that restores the settings which the interface had before --tune"


def make_untuning(session: Session, hosts: Sequence[str]) -> Plan:
    kinds = each(hosts, lambda host: tuned(session.hosts[host]), cancel=session.cancel).all()
    steps = (removal(host, kind, WHY) for host in hosts for kind in reversed(kinds[host]))
    return make_plan(Stage("tuning", tuple(steps)))


def untune(session: Session, plan: Plan) -> None:
    if plan:
        apply(plan, step_context(session))
