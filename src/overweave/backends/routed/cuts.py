"""Finds the connections that a change of the policy would cut."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from overweave.agent.policy import Policy
from overweave.core.grouping import grouped
from overweave.networks.flows.gather import gather_flows
from overweave.networks.flows.model import Flow, by_names
from overweave.overlay import occupied
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Step
from overweave.remote.steps.policy import Cut, SetPolicy

from . import slices
from .policy import wanted_rules


def with_cuts(session: Session, facts: FleetFacts, plan: Plan) -> Plan:
    """Asks the hosts only if the rules change for some container."""
    network, rules = facts.fleet.network.name, wanted_rules(facts.fleet, facts.hosts)
    config = slices.newest(facts.fleet, facts.hosts)
    used = [name for name, engine in facts.engines.items() if occupied.users_on(engine, network)]
    had = {name: its for name in used if (its := facts.hosts[name].routed.policy) != rules}
    if not had or not config:
        return plan
    session.progress("", "looking for connections that the policy would cut")
    seen = gather_flows(session, facts, rules)
    policies = {its: Policy(its, config) for its in {*had.values()}}
    before = {name: policies[its] for name, its in had.items()}
    cuts = grouped(_cuts(seen.flows, before, Policy(rules, config)))

    def filled(step: Step) -> Step:
        if not isinstance(step, SetPolicy) or step.host not in had:
            return step
        return replace(step, cuts=tuple(cuts.get(step.host, ())), unread=seen.unread.get(step.host, ""))

    return Plan(tuple(replace(stage, steps=tuple(map(filled, stage.steps))) for stage in plan.stages))


def _cuts(flows: tuple[Flow, ...], before: Mapping[str, Policy], after: Policy) -> Iterator[tuple[str, Cut]]:
    """Each with its host. ``before`` has only the hosts whose rules change. An idle connection that an
    earlier policy has cut still looks open."""

    def passes(flow: Flow) -> bool:
        return all(host in before and not flow.judged(before[host]).denial for host in flow.hosts)

    for flow in by_names(flow.judged(after) for flow in flows if flow.is_named and passes(flow)):
        if denial := flow.denial:
            ends = str(flow.client), str(flow.server)
            yield flow.hosts[0], Cut(*ends, flow.ports, flow.connections, flow.open, denial.numbers)
