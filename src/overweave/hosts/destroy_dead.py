"""`fab destroy-overlay --dead`: remove the overlay from the hosts that are left."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from overweave.core.errors import Refused
from overweave.core.model import Host
from overweave.overlay.answering import answering
from overweave.overlay.backend import backend_of
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, some

from . import destroy, remove_dead


def make_teardown(session: Session, facts: FleetFacts, dead: Sequence[Host]) -> Plan:
    """As `destroy.make_teardown`."""
    if not dead:
        return destroy.make_teardown(session, facts)
    return backend_of(facts.fleet).removal.plan_destroy_without(session, facts, _Dead(session, dead))


@dataclass(frozen=True)
class _Dead:
    session: Session
    hosts: Sequence[Host]

    def teardown(self, facts: FleetFacts, *, alone: bool = False) -> Plan:
        return destroy.make_teardown(self.session, facts, alone=alone)

    def forget(self) -> Plan:
        plans = (remove_dead.make_forget(self.session, host.name, host)[0] for host in self.hosts)
        return Plan(tuple(stage for plan in plans for stage in plan.stages))

    def refuse_unless_gone(self, facts: FleetFacts) -> None:
        """ssh may know the dead by other addresses than the overlay does, so they are counted, and called."""
        absent, named = destroy.absent(facts), len(self.hosts)
        if len(absent) > named:
            raise Refused(
                f"the overlay has {len(absent)} more hosts, at {some(absent)}, and --dead names {named}",
                hint="name each of them: with -H, or with --dead if it is gone for good",
            )
        if alive := answering(self.session, facts.fleet.names[0], absent):
            raise Refused(
                f"not all other hosts are dead: an engine answers at {some(alive)}",
                hint="name its host with -H, or power it off first",
            )
