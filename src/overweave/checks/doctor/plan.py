"""From faults to a plan: the least intrusive steps first, engines last and one at a time."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Any

from overweave.core.findings import Severity
from overweave.core.grouping import group_by_key
from overweave.fleet.fault import Checkup, Fault
from overweave.fleet.interface.advertise import ENGINE_PORT
from overweave.fleet.interface.lookup import backend_of
from overweave.network.planning.gateway_bridge import prepend_bridge_creation
from overweave.remote.facts.live import Live
from overweave.remote.facts.system.before import REJOIN_FILE
from overweave.remote.steps import PassGate, Plan, RemoveFile, RestartEngine, Stage, Step, make_plan
from overweave.remote.steps.remedy import Phase

FOUNDATION_PHASES = (Phase.KERNEL, Phase.AGENTS, Phase.FIREWALL, Phase.TUNNELS)
"""Each gets a round of its own: until it is done, all else on a host looks broken, and may be sound."""
RESTORING_PHASES = (Phase.IMAGES, Phase.NETWORKS, Phase.ANCHORS)


def plan_repair(
    live: Live, faults: Iterable[Fault], gone: Collection[str] = (), done: Iterable[Step] = ()
) -> Plan:
    """Plan the next round of a repair from the faults' steps, each in the phase that it names.

    ``gone`` has the addresses of hosts that won't come back, and ``done`` the steps already applied.
    """
    by_phase = group_by_key((step.remedy.phase, step) for step in _select_due_steps(faults, gone, done))
    stages = {
        phase: Stage(phase.value, tuple(by_phase.get(phase, ())), in_turns=phase is Phase.ANCHORS)
        for phase in Phase
    }
    if foundation := next((phase for phase in FOUNDATION_PHASES if phase in by_phase), None):
        return make_plan(stages[foundation])
    restarts = stages.pop(Phase.ENGINES).steps
    ordered: list[Stage] = []
    for restores, phases in groupby(stages, lambda phase: phase in RESTORING_PHASES):
        part = [stages[phase] for phase in phases]
        ordered += _plan_network_restoration(live, part, restarts).stages if restores else part
    plan = make_plan(*ordered, *_plan_rolling_restarts(live, restarts))
    return backend_of(live.fleet).checks.complete_repair(live, plan)


def _select_due_steps(faults: Iterable[Fault], gone: Collection[str], done: Iterable[Step]) -> list[Step]:
    """Return the faults' steps without duplicates, and without those that may not run, or not again."""
    spent = {_identify_step(step) for step in done if step.remedy.once or step.remedy.interrupts}
    allowed = (step for fault in faults for step in fault.remedies if step.remedy.gone in ("", *gone))
    groups: dict[Hashable, list[Any]] = group_by_key((_identify_step(step), step) for step in allowed)
    merged = (first.merge_duplicates(rest) for key, (first, *rest) in groups.items() if key not in spent)
    return sorted(merged, key=lambda step: not step.remedy.first)


def _identify_step(step: Step) -> Hashable:
    return type(step), step.remedy.key


def _plan_network_restoration(live: Live, stages: Iterable[Stage], restarts: Iterable[Step]) -> Plan:
    """Plan the return of networks and anchors. An engine that needs a restart gets them in the next round."""
    restarting = {step.host for step in restarts}
    now = (
        replace(stage, steps=tuple(s for s in stage.steps if s.host not in restarting)) for stage in stages
    )
    return prepend_bridge_creation(make_plan(*now), live.facts)


def find_rejoining_host(plan: Plan) -> str:
    """Return the host that a plan brings back into its swarm, or "" if there is none. Such a plan can't be
    split."""
    return next(
        (step.host for step in plan.steps if isinstance(step, RemoveFile) and step.path == REJOIN_FILE), ""
    )


def split_by_interruption(plan: Plan) -> tuple[Plan, Plan]:
    """Split a plan into its harmless part and the part that interrupts something, which needs
    confirmation."""
    if find_rejoining_host(plan):
        return Plan(), plan

    def is_interrupting(stage: Stage) -> bool:
        """Return whether a plan stage interrupts a container or an engine, or is the health check
        after a restart."""
        return any(step.remedy.interrupts or isinstance(step, PassGate) for step in stage.steps)

    return (
        make_plan(*(stage for stage in plan.stages if not is_interrupting(stage))),
        make_plan(*(stage for stage in plan.stages if is_interrupting(stage))),
    )


def _plan_rolling_restarts(live: Live, steps: Sequence[Step]) -> list[Stage]:
    """Return plan stages that restart the Docker engines one at a time, each followed by a health check. The
    cluster store's hosts come last, because a server may restart with its engine."""
    # Engines that have not restarted yet may be missing from the gossip.
    fleet = live.fleet
    gossiping = [name for name in live.participating if name in live.vteps and name in live.facts.views]
    stages = []
    for step in sorted(steps, key=lambda s: s.host in fleet.servers):
        vtep = live.vteps.get(step.host, "") if backend_of(fleet).traits.engines_register else ""
        if vtep:
            gossiping = list(dict.fromkeys([*gossiping, step.host]))
        gate = PassGate(
            "",
            "an engine restarts",
            (step.host,),
            {step.host: f"{vtep}:{ENGINE_PORT}"} if vtep else {},
            {name: live.vteps[name] for name in gossiping},
            {step.host: step.stops if isinstance(step, RestartEngine) else ()},
            started=True,
        )
        stages += [
            Stage(f"engine of {step.host}", (step,), guarded=True),
            Stage(f"gate of {step.host}", (gate,)),
        ]
    return stages


def list_unfixable_errors(checkup: Checkup, plan: Plan, gone: Collection[str] = ()) -> list[Fault]:
    """Return the errors that a repair plan does not fix. ``gone`` has the addresses of hosts that won't
    come back.

    A host that has dropped out of its swarm causes errors without repair steps. So a plan that rejoins
    such a host is assumed to fix all errors, except engines that are down and have no repair step.
    """
    errors = [fault for fault in checkup.faults if fault.finding.severity is Severity.ERROR]
    if find_rejoining_host(plan):
        return [fault for fault in errors if fault.finding.check == "engines.running" and not fault.remedies]
    return [
        fault
        for fault in errors
        if not fault.remedies or any(step.remedy.gone not in ("", *gone) for step in fault.remedies)
    ]
