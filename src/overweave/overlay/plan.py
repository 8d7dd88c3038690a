"""The plan of a deployment, for all hosts or for some of them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from overweave.core.errors import Refused, refuse
from overweave.core.findings import Finding, Severity, refusals
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.overlay.preflight.checks import findings
from overweave.remote.facts import address_unit, boot_unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.monitor import KEY as MONITOR_KEY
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
from overweave.remote.steps.monitor import RunMonitor, StartMonitor
from overweave.remote.steps.routed import RunRouted

from . import gateway_bridge, monitor, mtu_probing, python
from .interface.lookup import backend_of
from .network import LEFT_OVER
from .tunnel import move
from .tunnel.phases import close_ports, install

HINT = "run `fab deploy-overlay`, which updates the whole fleet and says what restarts; then try again"


def plan_deployment(
    facts: FleetFacts,
    *,
    replace_network: bool = False,
    batch: Batch = ALL_AT_ONCE,
    known: Sequence[Finding] | None = None,
    about: Collection[str] = (),
) -> Plan:
    """What a deployment would do; empty if nothing differs.

    ``known``: the findings of a preflight that has already checked these facts. ``about``: the only hosts
    that may change, if not all; errors on other hosts are warnings then. Raises `Refused`, or `FleetError`
    with several of them, for everything that prevents the deployment.
    """
    problems = findings(facts, replace_network=replace_network) if known is None else known
    refuse(refusals(findings_about(problems, about) if about else problems))
    overlay = backend_of(facts.fleet).plan_deploy(facts, batch)
    plan = _around(overlay, facts, batch)
    refuse(refusals_about(plan, about) if about else ())
    first = Plan(python.install(facts, about or facts.fleet.names).stages + mtu_probing.install(facts).stages)
    plan = Plan(first.stages + gateway_bridge.make_bridge_first(plan, facts).stages)
    if facts.fleet.open_firewall:
        from .firewall.plans import closing, opening

        opened = opening(facts)
        # Hosts that are yet to get their roles and addresses may need all rules. The next plan closes them.
        closed = Plan() if overlay or move.is_outside(facts) else closing(facts, opened)
        plan = Plan(opened.stages + plan.stages + closed.stages)
    return _guard(plan, facts)


def _around(overlay: Plan, facts: FleetFacts, batch: Batch) -> Plan:
    """The plan of the overlay, with what its tunnel needs before and after it, and with the monitors."""
    monitors = monitor.update(facts)
    if not move.is_outside(facts):
        parts = [install(facts), move.update_routes(facts), overlay, close_ports(facts), monitors]
    elif all(facts.hosts[name].running for name in facts.fleet.names):
        # The monitors go first: they probe a port that the move closes.
        parts = [overlay, install(facts), monitors, move.move_in(facts, batch)]
    else:
        # No move can be proven yet. The next plan has it, and needs to know how the hosts reach each other.
        parts = [overlay, install(facts), monitors]
    return Plan(tuple(stage for part in parts for stage in part.stages))


def findings_about(problems: Iterable[Finding], about: Collection[str]) -> list[Finding]:
    """If only some hosts may change, an error that concerns only other hosts becomes a warning."""
    return [
        finding
        if finding.severity is not Severity.ERROR
        or not finding.host
        or any(one.host in about or one.peer in about for one in (finding, *finding.effects))
        else replace(finding, severity=Severity.WARNING)
        for finding in problems
    ]


def refusals_about(plan: Plan, about: Collection[str]) -> list[Refused]:
    """A refusal for each step that would change another host. Only this may change there: the units for its
    boots, the settings of a tunnel or a routed network, its monitor, and probes that a proof has left."""
    return [
        Refused(f"another host would be changed: {step} ({step.why})", host=step.host, hint=HINT)
        for step in plan.steps
        if step.host and step.host not in about and not _is_harmless(step)
    ]


def _is_harmless(step: Step) -> bool:
    match step:
        case InstallUnit():
            return step.unit in (boot_unit.UNIT, address_unit.UNIT)
        case InstallTunnel():
            return bool(step.previous)
        case ClosePorts() | StartMonitor():
            return True
        case RunMonitor() | RunRouted():
            return step.there
        case WriteSecret():
            return step.path == MONITOR_KEY
        case RemoveContainer():
            return step.why == LEFT_OVER
        case _:
            return False


def _guard(plan: Plan, facts: FleetFacts) -> Plan:
    """The plan, guarded: if a step fails, all changes are rolled back, except the start of an engine that was
    down.

    If there are several gates, each one confirms the changes of its batch. A single gate does not confirm the
    changes to new hosts: they stay only if the whole plan succeeds.
    """
    fleet = facts.fleet
    has_one_gate = sum(isinstance(step, PassGate) for step in plan.steps) == 1
    new = tuple(name for name in fleet.names if facts.hosts[name].before is None)
    # A new server must not be rolled back alone: that would split the quorum.
    later = new if len(new) == len(fleet.names) else tuple(n for n in new if n not in fleet.servers)
    stages = []
    for stage in plan.stages:
        steps = tuple(
            replace(step, later=later) if has_one_gate and isinstance(step, PassGate) else step
            for step in stage.steps
        )
        starts = any(isinstance(step, RestartEngine) and not step.same for step in steps)
        stages.append(replace(stage, steps=steps, guarded=stage.guarded or not starts))
    return Plan(tuple(stages))
