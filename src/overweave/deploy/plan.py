"""The plan of a deployment, for all hosts or for some of them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from overweave.checks.preflight.checks import run_preflight_checks
from overweave.core.errors import Refused, raise_refusals
from overweave.core.findings import Finding, Severity, findings_to_refusals
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.fleet.interface.lookup import backend_of
from overweave.network.engines import python
from overweave.network.guard.plans import plan_guard
from overweave.network.planning import gateway_bridge
from overweave.network.planning.abandoned import plan_readmission
from overweave.network.planning.fence import plan_fence_upkeep
from overweave.network.planning.network import LEFTOVER_PROBE_REASON
from overweave.network.tunnel import move
from overweave.network.tunnel.phases import plan_closing_outer_ports, plan_tunnel_install
from overweave.network.units import monitor, mtu_probing
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed import address_unit, boot_unit
from overweave.remote.facts.installed.monitor import KEY as MONITOR_KEY
from overweave.remote.steps import (
    ClosePorts,
    InstallTunnel,
    InstallUnit,
    PassGate,
    Plan,
    RemoveContainer,
    RestartEngine,
    Step,
    WriteSecret,
)
from overweave.remote.steps.base import AgentUpdate, SwarmChange
from overweave.remote.steps.guard import SetGuard
from overweave.remote.steps.monitor import RunMonitor, StartMonitor

DEPLOY_FLEET_HINT = (
    "run `overweave deploy-overlay`, which updates the whole fleet and says what restarts; then try again"
)


def plan_deployment(
    facts: FleetFacts,
    *,
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    known: Sequence[Finding] | None = None,
    about: Collection[str] = (),
) -> Plan:
    """Plan a deployment. The plan is empty if nothing differs.

    ``known`` holds the findings of a preflight that has already checked these facts. ``about`` names the only
    hosts that may change, if not all; errors on other hosts are then warnings. Raises `Refused`, or
    `FleetError` with several of them, for everything that prevents the deployment.
    """
    problems = run_preflight_checks(facts, replace_network=replace_network) if known is None else known
    raise_refusals(findings_to_refusals(downgrade_other_host_errors(problems, about) if about else problems))
    # Each backend has its plan in deploy.py, as in backends/cluster_store/deploy.py.
    overlay = backend_of(facts.fleet).plan_deploy(facts, batch)
    plan = _add_tunnel_and_monitors(overlay, facts, batch)
    raise_refusals(check_other_hosts_unchanged(plan, about) if about else ())
    prerequisites = Plan(
        python.plan_python_install(facts, about or facts.fleet.names).stages
        + mtu_probing.plan_mtu_probing_install(facts).stages
    )
    plan = Plan(prerequisites.stages + gateway_bridge.prepend_bridge_creation(plan, facts).stages)
    if facts.fleet.open_firewall:
        from overweave.network.firewall.plans import plan_firewall_closing, plan_firewall_opening

        opened = plan_firewall_opening(facts)
        # Hosts that are yet to get their roles and addresses may need all rules. The next plan closes them.
        closed = (
            Plan()
            if overlay or move.is_overlay_outside_tunnel(facts)
            else plan_firewall_closing(facts, opened)
        )
        plan = Plan(opened.stages + plan.stages + closed.stages)
    plan = Plan(plan_guard(facts, plan).stages + plan.stages)
    fences = plan_fence_upkeep(facts).stages + plan_readmission(facts).stages
    return Plan(fences + _enable_rollback(plan, facts).stages)


def _add_tunnel_and_monitors(overlay: Plan, facts: FleetFacts, batch: Batch) -> Plan:
    """Extend the overlay's plan with the tunnel's stages before and after it, and with the monitors."""
    monitors = monitor.plan_monitor_update(facts)
    if not move.is_overlay_outside_tunnel(facts):
        parts = [
            plan_tunnel_install(facts),
            move.plan_tunnel_route_update(facts),
            overlay,
            plan_closing_outer_ports(facts),
            monitors,
        ]
    elif all(facts.hosts[name].running for name in facts.fleet.names):
        # The monitors go first: they probe a port that the move closes.
        parts = [overlay, plan_tunnel_install(facts), monitors, move.plan_move_into_tunnel(facts, batch)]
    else:
        # No move can be proven yet. The next plan has it, and needs to know how the hosts reach each other.
        parts = [overlay, plan_tunnel_install(facts), monitors]
    return Plan(tuple(stage for part in parts for stage in part.stages))


def downgrade_other_host_errors(problems: Iterable[Finding], target_hosts: Collection[str]) -> list[Finding]:
    """Return the findings, with each error that concerns only hosts outside ``target_hosts`` turned into a
    warning."""
    return [
        finding
        if finding.severity is not Severity.ERROR
        or not finding.host
        or any(
            related.host in target_hosts or related.peer in target_hosts
            for related in (finding, *finding.effects)
        )
        else replace(finding, severity=Severity.WARNING)
        for finding in problems
    ]


def check_other_hosts_unchanged(plan: Plan, target_hosts: Collection[str]) -> list[Refused]:
    """Return a refusal for each step that would change a host outside ``target_hosts``.

    Steps are exempt if they only update boot units, the guard, the monitor, or the settings of a tunnel or
    routed network, promote a worker, or remove containers left by a connectivity test.
    """
    return [
        Refused(f"another host would be changed: {step} ({step.why})", host=step.host, hint=DEPLOY_FLEET_HINT)
        for step in plan.steps
        if step.host and step.host not in target_hosts and not _is_allowed_on_other_host(step)
    ]


def _is_allowed_on_other_host(step: Step) -> bool:
    """Return whether a step may run on a host outside the set that the deployment is limited to."""
    match step:
        case InstallUnit():
            return step.unit in (boot_unit.UNIT, boot_unit.RESTART_UNIT, address_unit.UNIT)
        case InstallTunnel():
            return bool(step.previous)
        case SwarmChange() if step.adds_manager:
            return True
        case ClosePorts() | SetGuard() | StartMonitor():
            return True
        case RunMonitor() if step.is_optional:
            return True
        case AgentUpdate():
            return step.there
        case WriteSecret():
            return step.path == MONITOR_KEY
        case RemoveContainer():
            return step.why == LEFTOVER_PROBE_REASON
        case _:
            return False


def _enable_rollback(plan: Plan, facts: FleetFacts) -> Plan:
    """Return the plan with automatic rollback turned on, so that a failed step undoes all changes except
    the start of an engine that was down.

    Each health check (`PassGate`) makes the changes to its batch of hosts permanent. But if the plan has
    only one health check, changes to new hosts become permanent only when the whole plan succeeds.
    """
    fleet = facts.fleet
    has_one_gate = sum(isinstance(step, PassGate) for step in plan.steps) == 1
    new_hosts = tuple(name for name in fleet.names if facts.hosts[name].before is None)
    # A new server must not be rolled back alone: that would split the quorum.
    confirmed_later = (
        new_hosts
        if len(new_hosts) == len(fleet.names)
        else tuple(n for n in new_hosts if n not in fleet.servers)
    )
    stages = []
    for stage in plan.stages:
        steps = tuple(
            replace(step, later=confirmed_later) if has_one_gate and isinstance(step, PassGate) else step
            for step in stage.steps
        )
        starts_engine = any(isinstance(step, RestartEngine) and not step.same for step in steps)
        stages.append(replace(stage, steps=steps, guarded=stage.guarded or not starts_engine))
    return Plan(tuple(stages))
