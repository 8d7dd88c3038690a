"""`stop --skip-unreachable`: stops services also on the hosts that are lost."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.frozen import frozen
from overweave.deploy.changes import apply_plan
from overweave.deploy.membership import plan_remove_dead_host, remove_dead_host
from overweave.fleet.session import Session
from overweave.projects.change.orders import list_away
from overweave.projects.hosts.held import find_lost_hosts, plan_holding
from overweave.remote.steps import Plan, make_plan

from .model import Applied, Confirm, Operation, Proposal
from .services import StopProjectServices


@frozen
class Holding:
    """The ``first`` steps of a hold, which stop and record; the ``lost`` hosts, which are shut out after
    them; and the held ``services`` by project."""

    first: Plan
    lost: tuple[str, ...]
    services: dict[str, list[str]]


@frozen
class HoldServices(Operation[Holding, None]):
    """Stop services, hold those that have a skipped host, and shut that out. Nobody can tell whether it has
    lost its power or only its network, so it may come back with them running."""

    stopping: StopProjectServices

    def propose(self, session: Session) -> Proposal[Holding]:
        projects = self.stopping.survey()
        stop = replace(self.stopping, survey=lambda: projects).propose(session)
        away = list_away(session)
        lost = {
            name: find_lost_hosts(states, self.stopping.services, away) for name, states in projects.items()
        }
        # Whatever lets a host in again goes by the records, so they come before its removal.
        records = (plan_holding(name, states, lost[name]) for name, states in projects.items())
        first = make_plan(*records, *stop.plan.stages)
        hosts = tuple(sorted({host for found in lost.values() for own in found.values() for host in own}))
        removals = [plan_remove_dead_host(session, host, session.wanted.host(host))[0] for host in hosts]
        return Proposal(
            make_plan(*first.stages, *(stage for plan in removals for stage in plan.stages)),
            Holding(first, hosts, {name: [*found] for name, found in lost.items() if found}),
            statement=_describe_shutting_out(hosts) if any(removals) else "",
            is_requested=True,
            aftercare=stop.aftercare,
        )

    def apply(self, session: Session, proposal: Proposal[Holding], confirm: Confirm) -> Applied[None]:
        if proposal.details.first:
            apply_plan(session, proposal.details.first)
        for host in proposal.details.lost:
            remove_dead_host(session, host, session.wanted.host(host), confirm)
        return Applied(proposal.plan, None)


def _describe_shutting_out(hosts: tuple[str, ...]) -> str:
    return (
        f"This removes {', '.join(hosts)} from the networks as dead, with all services there, until "
        "`overweave add-host`."
    )
