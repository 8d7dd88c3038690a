"""Changes to the fleet's members: `add-host`, `remove-host` and `replace-host`."""

from __future__ import annotations

from functools import partial

from overweave.backends.swarm.leave import mark_successor
from overweave.checks.doctor.repair import repair_entries
from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import FleetError, Refused
from overweave.core.frozen import frozen
from overweave.core.model import Fleet, Host
from overweave.deploy import membership
from overweave.deploy.changes import apply_plan, step_context
from overweave.deploy.further_networks import preview_further_networks
from overweave.deploy.model import DeploymentRequest, PlannedDeployment
from overweave.deploy.preflight import run_preflight
from overweave.deploy.project_losses import describe_departure
from overweave.deploy.run import deploy_all_networks, plan_all_networks
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan
from overweave.traffic.bench.untune import plan_untuning

from .deploy import deploy_next
from .model import Aftercare, Applied, Confirm, Operation, Proposal

DEAD_HOST_STATEMENT = "Continue only if the old machine {} does not come back."


@frozen
class AddHosts(Operation[PlannedDeployment | None, None]):
    """Deploy all networks to the named hosts only, and prove them between all hosts. A fault of another host
    is only a warning.

    A host that a fail-over has shut out is first let in again. Its deployment can only be planned after
    that, so such a proposal has no details.
    """

    names: tuple[str, ...]
    replace_network: bool = False

    @property
    def _request(self) -> DeploymentRequest:
        replaces = self.replace_network
        return DeploymentRequest(replaces_main=replaces, replaces_further=replaces, about=self.names)

    def propose(self, session: Session) -> Proposal[PlannedDeployment | None]:
        try:
            checked, facts = run_preflight(session, replace_network=self.replace_network)
            planned = plan_all_networks(session, self._request, checked, facts)
        except (Refused, FleetError):
            shut_out = membership.list_shut_out_hosts(session.found, self.names)
            if not (readmission := membership.plan_next_readmission(session, shut_out)):
                raise
            return Proposal(readmission, None)
        return Proposal(planned.plan, planned)

    def apply(
        self, session: Session, proposal: Proposal[PlannedDeployment | None], confirm: Confirm
    ) -> Applied[None]:
        readmitted = Plan()
        if proposal.details is None:
            shut_out = membership.list_shut_out_hosts(session.found, self.names)
            readmitted = membership.readmit_hosts(session, shut_out, proposal.plan, confirm)
            deployed = deploy_next(session, self._request, confirm)
        else:
            deployed = deploy_all_networks(session, proposal.details, confirm)
        plan = Plan(readmitted.stages + deployed.plan.stages)
        if plan:
            # An engine writes no FDB entry for a new container if it still remembers an earlier one with the
            # same address and VTEP, even one on another machine (measured). The first packets hide that.
            repair_entries(session, step_context(session))
        return Applied(Plan(plan.stages + _record_return(session, self.names).stages), None, deployed.matrix)


def _record_return(session: Session, names: tuple[str, ...]) -> Plan:
    """Tell all hosts that the named ones are back without their held services, and return those steps."""
    if not any(placement["held"] for placement in session.found.placements.values()):
        return Plan()
    # Imported late: a fleet without projects does not wait for it.
    from overweave.projects.hosts.held import plan_return

    if plan := plan_return(gather_facts(session), names):
        apply_plan(session, plan)
    return plan


@frozen
class RemoveHost(Operation[str, str]):
    """Take all that Overweave has put on a reachable host off it, and make the others forget it. The details
    and the result are the host's address.

    ``disconnect`` allows taking the user's containers there off the network.
    """

    name: str
    disconnect: bool = False

    def propose(self, session: Session) -> Proposal[str]:
        leaving, address = membership.plan_remove_live_host(session, self.name, disconnect=self.disconnect)
        untuning = plan_untuning(session, [self.name])
        return Proposal(
            Plan(untuning.stages + _plan_projects(session.found, self.name).stages + leaving.stages),
            address,
            statement=f"This removes {self.name} from the overlay.",
            warnings=[*describe_departure(session.found, self.name, is_dead=False)],
            # The sites that need a disconnected service are bound to fail.
            aftercare=Aftercare(visits=not self.disconnect),
        )

    def apply(self, session: Session, proposal: Proposal[str], confirm: Confirm) -> Applied[str]:
        replan = partial(membership.plan_remove_live_host, session, self.name, disconnect=self.disconnect)
        plan = membership.apply_until_removed(session, proposal.plan, proposal.details, replan)
        return Applied(plan, proposal.details, remaining=self._list_others(session))

    def prove(self, session: Session, applied: Applied[str]) -> Matrix | None:
        return membership.prove_remaining_hosts(session, self._list_others(session), applied.plan)

    def _list_others(self, session: Session) -> set[str]:
        return {*session.fleet.names} - {self.name}


def _plan_projects(facts: FleetFacts, host: str) -> Plan:
    """Plan what becomes of the projects on a host that leaves."""
    if not facts.placements:
        return Plan()
    # Imported late: a fleet without projects does not wait for it.
    from overweave.projects.hosts.departure import plan_departure

    return plan_departure(facts, host)


@frozen
class RemoveDeadHost(Operation[str, str]):
    """Make the session's hosts forget one that is gone for good. Its projects stay in `check`'s report. The
    details and the result are the address that it had.

    ``host`` is its entry in the inventory, if any, and ``address`` its old address, if the user named it.
    """

    name: str
    host: Host | None = None
    address: str = ""

    def propose(self, session: Session) -> Proposal[str]:
        plan, address = membership.plan_remove_dead_host(session, self.name, self.host, address=self.address)
        return Proposal(
            plan,
            address,
            statement=DEAD_HOST_STATEMENT.format(self.name),
            warnings=[*describe_departure(session.found, self.name, is_dead=True)],
        )

    def apply(self, session: Session, proposal: Proposal[str], confirm: Confirm) -> Applied[str]:
        replan = partial(membership.plan_remove_dead_host, session, self.name, self.host)
        plan = membership.apply_until_removed(session, proposal.plan, proposal.details, replan)
        return Applied(plan, proposal.details)

    def prove(self, session: Session, applied: Applied[str]) -> Matrix | None:
        return membership.prove_remaining_hosts(session, session.fleet.names, applied.plan)


@frozen
class PlannedReplacement:
    """The ``removal`` of the old machine at ``address``, and the ``fleet`` in which the new one has its
    role."""

    removal: Plan
    address: str
    fleet: Fleet


@frozen
class ReplaceHost(Operation[PlannedReplacement, str]):
    """Make the other hosts forget a dead machine, and add the new machine of the same name. ``address`` is
    the old address, if the user named it; the result is the one that was found."""

    name: str
    address: str = ""

    def propose(self, session: Session) -> Proposal[PlannedReplacement]:
        removal, address = membership.plan_forgetting(
            session, self.name, session.fleet.host(self.name), address=self.address
        )
        # In a second session, so that the next proposal finds the roles as they are.
        after = session.with_fleet(mark_successor(session.fleet, self.name, removal))
        addition = membership.plan_successor(after, self.name, removal)
        further = preview_further_networks(after, DeploymentRequest())
        return Proposal(
            Plan(removal.stages + addition.stages + further.stages),
            PlannedReplacement(removal, address, after.fleet),
            statement=DEAD_HOST_STATEMENT.format(self.name),
            warnings=[*describe_departure(session.found, self.name, is_dead=True)],
        )

    def apply(
        self, session: Session, proposal: Proposal[PlannedReplacement], confirm: Confirm
    ) -> Applied[str]:
        planned = proposal.details
        session.continue_with(planned.fleet)
        replan = partial(membership.plan_remove_traces, session, self.name, session.fleet.host(self.name))
        removed = membership.apply_until_removed(session, planned.removal, planned.address, replan)
        # The first plan was made while the old machine's traces were still there, so this one may differ.
        addition = AddHosts((self.name,))
        proposed = addition.propose(session)
        confirm(proposed.plan)
        added = addition.apply(session, proposed, confirm)
        return Applied(Plan(removed.stages + added.plan.stages), planned.address, added.proof)
