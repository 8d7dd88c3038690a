"""Rolls back what `fab bench-overlay --tune` has kept."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.overlay.changes import apply_plan
from overweave.overlay.session import Session
from overweave.remote.facts.tuning import tuned
from overweave.remote.steps import Plan, Stage, make_plan

from .settings import removal

WHY = "that restores the settings which the interface had before --tune"


def make_untuning(session: Session, hosts: Sequence[str]) -> Plan:
    kinds = session.each(hosts, lambda host: tuned(session.hosts[host])).all()
    steps = (removal(host, kind, WHY) for host in hosts for kind in reversed(kinds[host]))
    return make_plan(Stage("tuning", tuple(steps)))


def untune(session: Session, plan: Plan) -> None:
    if plan:
        apply_plan(session, plan)
