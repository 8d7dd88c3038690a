"""Opens the hosts' firewalls ahead of a change."""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import replace
from functools import partial

from overweave.core.errors import OverweaveError
from overweave.overlay.changes import step_context
from overweave.overlay.gather_details import gather_machines
from overweave.overlay.session import Session
from overweave.overlay.tunnel.interface import is_in_overlay
from overweave.remote.apply.fleet_context import Done
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage

from .plans import OPEN_STAGE


def open_firewalls_first(
    session: Session,
    plan: Plan,
    plan_again: Callable[[], Plan],
    before: Callable[[Plan], None] = lambda plan: None,
    *,
    later: Container[str] = (),
) -> tuple[Plan, Done]:
    """Apply the stage of a plan that opens firewalls. Returns the plan that is left, and what was done.

    ``plan_again`` measures the paths that were closed. If it raises, the rules are rolled back. ``before`` is
    called with a plan that differs from the rest of the first one. The hosts of ``later`` stay uncommitted.
    """
    done, applied = Done(), list[Stage]()

    def apply_opening_stage() -> None:
        """Apply the plan's firewall stage, if it has one. A second stage follows if only the survey shows
        which host relays, or if one rule hid another."""
        stage = next((stage for stage in plan.stages if stage.title == OPEN_STAGE), None)
        if stage and applied and _fingerprint_stage(stage) == _fingerprint_stage(applied[-1]):
            step = stage.steps[0]
            hint = "see whether another program rewrites the host's firewall"
            raise OverweaveError(f"just after they were written, {step.why}", host=step.host, hint=hint)
        if stage:
            applied.append(stage)
            guarded = Plan((replace(stage, guarded=True),))
            apply(guarded, step_context(session), done, then=partial(measure_and_replan, stage), later=later)

    def measure_and_replan(stage: Stage) -> None:
        nonlocal plan
        shown, plan = Plan(tuple(other for other in plan.stages if other is not stage)), plan_again()
        if _describe_plan_steps(plan) != _describe_plan_steps(shown):
            before(plan)
        apply_opening_stage()

    apply_opening_stage()
    return plan, done


def select_provisional_hosts(facts: FleetFacts) -> set[str]:
    """Return the hosts whose rules are to stay only if their deployment succeeds. On other hosts, steps that
    are never rolled back may need the rules, as when a manager has joined."""
    fleet = facts.fleet
    new = {name for name in fleet.names if not is_in_overlay(facts.hosts[name])}
    return new if len(new) == len(fleet.names) else new - {*fleet.control_plane}


def _describe_plan_steps(plan: Plan) -> list[tuple[str, str]]:
    return [(step.host, str(step)) for step in plan.steps]


def _fingerprint_stage(stage: Stage) -> set[tuple[str, str, str]]:
    return {(step.host, str(step), step.why) for step in stage.steps}


def gather_firewall_rules(session: Session, facts: FleetFacts) -> FleetFacts:
    """Return the facts with the rules of the hosts' firewalls, for a task that runs no preflight."""
    return replace(facts, machines=gather_machines(session.with_fleet(facts.fleet), facts))
