"""Opens the hosts' firewalls ahead of a change."""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import dataclass, field, replace
from functools import partial

from overweave.checks.gather_details import gather_machines
from overweave.core.errors import OverweaveError
from overweave.fleet.session import Session
from overweave.network.firewall.plans import OPEN_STAGE
from overweave.network.underlay.tunnel_interface import is_in_overlay
from overweave.remote.apply.fleet_context import Done
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage

from .changes import step_context


def open_firewalls_first(
    session: Session,
    plan: Plan,
    plan_again: Callable[[], Plan],
    before: Callable[[Plan], object] = lambda plan: None,
    *,
    later: Container[str] = (),
) -> tuple[Plan, Done]:
    """Apply only the firewall-opening stage of a plan, and return the remaining plan and the completed
    steps.

    ``plan_again`` then measures the newly opened paths and rebuilds the plan; if it raises, the rules are
    rolled back. ``before`` is called with the new plan if the remaining steps have changed. On the hosts
    in ``later``, the rules stay uncommitted, so that a later failure still rolls them back.
    """
    opening = _FirewallOpening(session, plan, plan_again, before)
    if stage := _find_opening_stage(plan):
        then = partial(opening.open_until_settled, stage)
        apply(_guard_stage(stage), step_context(session), opening.done, then=then, later=later)
    return opening.plan, opening.done


@dataclass
class _FirewallOpening:
    """The latest ``plan`` of a change whose firewalls are being opened, and the steps ``done`` so far."""

    session: Session
    plan: Plan
    plan_again: Callable[[], Plan]
    before: Callable[[Plan], object]
    done: Done = field(default_factory=Done)

    def open_until_settled(self, applied: Stage) -> None:
        """Plan again after a stage was ``applied``, until no rule is missing. More rules are needed if only
        the new measurements show which host relays, or if one dropping rule hid another."""
        while stage := self._replan_after(applied):
            if _fingerprint_stage(stage) == _fingerprint_stage(applied):
                step = stage.steps[0]
                hint = "see whether another program rewrites the host's firewall"
                raise OverweaveError(f"just after they were written, {step.why}", host=step.host, hint=hint)
            # These rules are committed or rolled back together with the first ones.
            apply(_guard_stage(stage), step_context(self.session), self.done, later=self.session.hosts)
            applied = stage

    def _replan_after(self, applied: Stage) -> Stage | None:
        """Plan again, pass a changed plan to ``before``, and return its stage for the firewalls, if any."""
        expected = Plan(tuple(stage for stage in self.plan.stages if stage is not applied))
        self.plan = self.plan_again()
        if _describe_plan_steps(self.plan) != _describe_plan_steps(expected):
            self.before(self.plan)
        return _find_opening_stage(self.plan)


def _find_opening_stage(plan: Plan) -> Stage | None:
    return next((stage for stage in plan.stages if stage.title == OPEN_STAGE), None)


def _guard_stage(stage: Stage) -> Plan:
    """Return a plan of one stage that a failure rolls back."""
    return Plan((replace(stage, guarded=True),))


def select_provisional_hosts(facts: FleetFacts) -> set[str]:
    """Return the new hosts whose firewall rules are rolled back if the deployment fails. On other hosts,
    steps that are never rolled back may need the rules, as when a manager has joined."""
    fleet = facts.fleet
    new = {name for name in fleet.names if not is_in_overlay(facts.hosts[name])}
    return new if len(new) == len(fleet.names) else new - {*fleet.control_plane}


def _describe_plan_steps(plan: Plan) -> list[tuple[str, str]]:
    """Return the (host, description) of each step, for comparing plans."""
    return [(step.host, str(step)) for step in plan.steps]


def _fingerprint_stage(stage: Stage) -> set[tuple[str, str, str]]:
    """Return the (host, description, reason) of each step, to recognize a plan stage that repeats."""
    return {(step.host, str(step), step.why) for step in stage.steps}


def gather_firewall_rules(session: Session, facts: FleetFacts) -> FleetFacts:
    """Return the facts with the rules of the hosts' firewalls, for a task that runs no preflight."""
    return replace(facts, machines=gather_machines(session.with_fleet(facts.fleet), facts))
