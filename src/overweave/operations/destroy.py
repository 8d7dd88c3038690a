"""The end of a fleet: `destroy-overlay`."""

from __future__ import annotations

from overweave.core.frozen import frozen
from overweave.core.model import Host
from overweave.core.wording import join_first_items
from overweave.deploy.project_losses import describe_leftovers
from overweave.fleet.session import Session
from overweave.network.engines.python import list_vacated_hosts
from overweave.network.planning.network_in_use import describe_stranded
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan
from overweave.traffic.bench.untune import plan_untuning

from .model import NO_AFTERCARE, Applied, Confirm, Operation, Proposal
from .teardown import gather_teardown_facts, make_teardown_without, tear_down


@frozen
class DestroyOverlay(Operation[FleetFacts, None]):
    """Remove all that deployments have made from the session's hosts. The ``dead`` ones are gone for good.
    The details are the facts before."""

    dead: tuple[Host, ...] = ()

    def propose(self, session: Session) -> Proposal[FleetFacts]:
        facts = gather_teardown_facts(session)
        teardown = self._plan_teardown(session, facts)
        plan = Plan(plan_untuning(session, session.fleet.names).stages + teardown.stages)
        statement = f"This removes the overlay from {join_first_items(session.fleet.names, 5)}."
        if self.dead:
            statement += f" Continue only if {', '.join(host.name for host in self.dead)} won't come back."
        warnings = (*describe_stranded(facts), *describe_leftovers(facts)) if plan else ()
        return Proposal(plan, facts, statement, warnings=warnings, aftercare=NO_AFTERCARE)

    def apply(self, session: Session, proposal: Proposal[FleetFacts], confirm: Confirm) -> Applied[None]:
        applied = tear_down(session, proposal.plan, self._plan_teardown) if proposal.plan else Plan()
        return Applied(applied, None, remaining=())

    def _plan_teardown(self, session: Session, facts: FleetFacts) -> Plan:
        """Plan the teardown. The projects' addresses and the marks of drained hosts go first, while the hosts
        still have Python."""
        plan = make_teardown_without(session, facts, self.dead)
        if not (facts.placements or facts.books or any(host.projects.drain for host in facts.hosts.values())):
            return plan
        # Imported late: a fleet without projects does not wait for it.
        from overweave.projects.hosts.addresses import plan_forgetting
        from overweave.projects.hosts.departure import plan_unmarking

        addresses = plan_forgetting(facts, facts.fleet.names, "its networks go")
        marks = plan_unmarking(facts, list_vacated_hosts(facts, facts.fleet.names, plan), "its fleet ends")
        return Plan(addresses.stages + marks.stages + plan.stages)
