"""Rolls back what `overweave bench-overlay --tune` has kept."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.fleet.session import Session
from overweave.remote.facts.installed.tuning import list_installed_tunings
from overweave.remote.steps import Plan, Stage, make_plan

from .settings import make_untune_step

UNTUNE_REASON = "that restores the settings which the interface had before --tune"


def plan_untuning(session: Session, hosts: Sequence[str]) -> Plan:
    """Plan the removal of the interface settings that `overweave bench-overlay --tune` left on the hosts."""
    kinds = session.each(hosts, lambda host: list_installed_tunings(session.hosts[host])).all()
    steps = (make_untune_step(host, kind, UNTUNE_REASON) for host in hosts for kind in reversed(kinds[host]))
    return make_plan(Stage("tuning", tuple(steps)))
