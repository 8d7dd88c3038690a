"""Finds the connections that a change of the policy would cut."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from overweave.agent.model.policy import Policy
from overweave.core.grouping import group_by_key
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.network.planning import network_in_use
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Step
from overweave.traffic.flows.gather import gather_flows
from overweave.traffic.flows.model import Flow, sum_flows_by_name

from . import slices
from .facts.routed import RoutedFacts
from .policy import resolve_wanted_rules
from .steps.policy import BlockedConnections, SetPolicy


def add_cut_connections(session: Session, facts: FleetFacts, plan: Plan) -> Plan:
    """Return the plan with each `SetPolicy` step annotated with the existing connections that the new
    access policy would block.

    The hosts are queried only if the rules change on a host with users' containers on the network.
    """
    rules = resolve_wanted_rules(facts.fleet, facts.hosts)
    config = slices.find_newest_config(facts.fleet, facts.hosts)
    hosts_in_use = [
        name
        for name, engine in facts.engines.items()
        if config
        and any(network_in_use.list_network_user_containers(engine, n) for n in config.networks.values())
    ]
    old_rules = {
        name: its for name in hosts_in_use if (its := facts.hosts[name].part(RoutedFacts).policy) != rules
    }
    if not old_rules or not config:
        return plan
    session.progress("", Activity("looking for connections that the policy would cut"))
    gathered = gather_flows(session, facts, rules)
    policies = {host_rules: Policy(host_rules, config) for host_rules in {*old_rules.values()}}
    before = {name: policies[host_rules] for name, host_rules in old_rules.items()}
    cuts = group_by_key(_find_cut_connections(gathered.flows, before, Policy(rules, config)))

    def annotate_step(step: Step) -> Step:
        """Attach to a `SetPolicy` step the connections that it would block; return other steps unchanged."""
        if not isinstance(step, SetPolicy) or step.host not in old_rules:
            return step
        return replace(step, cuts=tuple(cuts.get(step.host, ())), unread=gathered.unread.get(step.host, ""))

    return Plan(tuple(replace(stage, steps=tuple(map(annotate_step, stage.steps))) for stage in plan.stages))


def _find_cut_connections(
    flows: tuple[Flow, ...], before: Mapping[str, Policy], after: Policy
) -> Iterator[tuple[str, BlockedConnections]]:
    """Yield the connections that the old access policy allows and the new one, ``after``, denies. Each
    comes with the server's host, or else the client's.

    ``before`` has the old policy of each host whose rules change. It is needed because an idle connection
    still looks open even if that policy already blocks it.
    """

    def was_allowed(flow: Flow) -> bool:
        """Return whether each host of the flow's containers gets new rules, and allowed the flow under its
        old rules."""
        return all(
            host in before and not flow.with_policy_verdict(before[host]).denial for host in flow.hosts
        )

    for flow in sum_flows_by_name(
        flow.with_policy_verdict(after) for flow in flows if flow.is_named and was_allowed(flow)
    ):
        if denial := flow.denial:
            ends = str(flow.client), str(flow.server)
            yield (
                flow.hosts[0],
                BlockedConnections(*ends, flow.ports, flow.connections, flow.open, denial.numbers),
            )
