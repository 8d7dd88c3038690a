"""`overweave repair`: fix what doctor finds, the least intrusive first."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from functools import partial

from overweave.checks.gather import await_engines
from overweave.core.errors import Interrupted, OverweaveError, UsageError
from overweave.core.frozen import frozen
from overweave.core.protocols import Wait
from overweave.fleet.converge import NotConverged, converge
from overweave.fleet.fault import Checkup
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.session import Session
from overweave.network.planning.abandoned import plan_readmission
from overweave.remote.apply.fleet_context import Done, StepContext
from overweave.remote.apply.run import apply
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import (
    Plan,
    Stage,
    Step,
    make_plan,
)
from overweave.remote.steps.remedy import Phase

from .examine import examine
from .plan import plan_repair, split_by_interruption

SLOW_PROMPT_SECONDS = 1.0
"""If a prompt takes longer than this, the facts from before it may be outdated."""
RECONNECT_SECONDS = 180.0
"""How long engines may take to find each other after an outage. A swarm's leader keeps its TCP connection to
a manager that was cut off, and the kernel's pause between retransmissions grows to 120 s. An election
may follow."""

Examine = Callable[[Iterable[Step]], tuple[Checkup, Plan]]
"""Given what was done so far, returns what is wrong now and the plan that fixes it."""
ApplyPlan = Callable[[Plan, Done], object]
ShowPlan = Callable[[Checkup, Plan], None]
ConfirmPlan = Callable[[Plan], bool]
"""Asks for confirmation of a plan, and returns whether a person had to answer. Raises `UsageError` if it is
declined."""


@frozen
class RepairOutcome:
    """The result of `overweave repair`.

    - ``before``: the faults before the repair.
    - ``plan``: the stages of all rounds of the repair.
    - ``done``: the record of the completed steps.
    - ``after``: the faults after the repair. If ``failed`` is set, these are the faults that were seen last.
    - ``refused``: set if the user declined the remaining steps, or if nobody could be asked.
    - ``failed``: any other error that ended the repair; None if there was none.
    """

    before: Checkup
    plan: Plan
    done: Done
    after: Checkup
    refused: UsageError | None = None
    failed: OverweaveError | None = None


def repair_entries(session: Session, context: StepContext) -> Plan:
    """Diagnose the network, apply only the non-disruptive repairs of gossip membership and of FDB and
    neighbour entries, and return the applied plan."""
    checkup, live = examine(session)
    plan = plan_repair(live, checkup.faults)
    entries = make_plan(*(stage for stage in plan.stages if _is_entry_repair_stage(stage)))
    if entries:
        apply(entries, context)
    return entries


def _is_entry_repair_stage(stage: Stage) -> bool:
    """Return whether a plan stage only repairs the gossip, or FDB and neighbour entries."""
    return all(step.remedy.phase in (Phase.GOSSIP, Phase.ENTRIES) for step in stage.steps)


def plan_next_repair(
    session: Session, live: Live, checkup: Checkup, gone: Collection[str], done: Iterable[Step] = ()
) -> Plan:
    """Return the next repair plan: the backend's own repair if one must come first, else the plan for all
    faults. ``gone`` has the addresses of hosts that won't come back, and ``done`` the steps already
    applied."""
    done = tuple(done)
    first = plan_readmission(live.facts) or backend_of(live.fleet).checks.first_repair(
        session, live.facts, checkup.faults, done
    )
    return first or plan_repair(live, checkup.faults, gone, done)


def examine_and_plan(
    session: Session,
    gone: Callable[[Checkup], Collection[str]],
    add_remedies: Callable[[Session, FleetFacts, Checkup], Checkup],
    done: Iterable[Step] = (),
) -> tuple[Checkup, Plan]:
    """Diagnose the network, and return its faults with the next repair plan. ``done`` are the steps already
    applied; see `repair` for the rest."""
    checkup, live = examine(session)
    asked_at = session.clock.monotonic()
    lost = gone(checkup)
    if session.clock.monotonic() - asked_at > SLOW_PROMPT_SECONDS:
        checkup, live = examine(session)
    checkup = add_remedies(session, live.facts, checkup)
    return checkup, plan_next_repair(session, live, checkup, lost, done)


def repair(
    session: Session,
    context: StepContext,
    show: ShowPlan,
    ask: ConfirmPlan,
    gone: Callable[[Checkup], Collection[str]] = lambda checkup: (),
    add_remedies: Callable[[Session, FleetFacts, Checkup], Checkup] = lambda session, facts, checkup: checkup,
    first: tuple[Checkup, Plan] | None = None,
) -> RepairOutcome:
    """Run `overweave repair`: fix the network faults that have a known remedy, and check again; see
    `repair_in_rounds`.

    ``show`` displays each plan, and ``ask`` confirms disruptive ones. ``gone`` returns the addresses of hosts
    that won't come back. Only their endpoints are disconnected. ``add_remedies`` adds the steps that only a
    higher layer can plan. ``first`` is the result of `examine_and_plan`, if the caller has it already.
    """

    def apply_repair_plan(plan: Plan, done: Done) -> None:
        """Apply a repair plan, and wait for the engines to reconnect if it changed a tunnel or a firewall."""
        _, interrupting = split_by_interruption(plan)
        apply(plan, context, done, go_on=not interrupting)
        if any(step.remedy.phase in (Phase.FIREWALL, Phase.TUNNELS) for step in plan.steps):
            # They do so by themselves. Until then, they look as if they had to restart.
            session.progress("", Wait("waiting until the engines have found each other"))
            await_engines(session, RECONNECT_SECONDS)

    examine_next = partial(examine_and_plan, session, gone, add_remedies)
    return repair_in_rounds(examine_next, apply_repair_plan, show, ask, lambda: examine(session)[0], first)


def repair_in_rounds(
    examine: Examine,
    act: ApplyPlan,
    show: ShowPlan,
    ask: ConfirmPlan,
    recheck: Callable[[], Checkup],
    first: tuple[Checkup, Plan] | None = None,
) -> RepairOutcome:
    """Repeatedly diagnose the network with ``examine``, display the repair plan with ``show``, and apply
    it with ``act``. Harmless steps go first; disruptive ones need confirmation through ``ask``.

    Ctrl-C or an error in a disruptive plan ends the repair. After such an error, ``recheck`` finds the
    remaining faults. Only errors of the first diagnosis are raised; later ones are returned in the result.
    """
    before, plan = first or examine(())
    state = _RepairState(examine, act, show, ask, now=before, left=plan)
    try:
        # What is left after the last round shows in the result.
        with contextlib.suppress(NotConverged):
            converge(state.choose_next_part(), state.carry_out, state.plan_again, confirm=state.confirm)
    except (OverweaveError, KeyboardInterrupt) as e:
        if e is not state.refused:
            state.failed = state.recheck_after_error(_to_overweave_error(e), recheck)
    return RepairOutcome(
        before, Plan(tuple(state.stages)), state.done, state.now, state.refused, state.failed
    )


def _to_overweave_error(error: OverweaveError | KeyboardInterrupt) -> OverweaveError:
    return error if isinstance(error, OverweaveError) else Interrupted("interrupted")


@dataclass
class _RepairState:
    """The state of a running `overweave repair`.

    - ``examine``: a function that returns the current faults and the plan that fixes them.
    - ``act``, ``show``, ``ask``: functions that apply a plan, display it, and ask the user to confirm it.
    - ``now``: the current faults.
    - ``left``: the remaining plan.
    - ``failed``: the first error of a harmless plan, if any. Later steps may still fix its cause.
    - ``refused``: set if the user declined a plan, or if nobody could be asked.
    - ``tried``: the harmless steps applied since the last disruptive plan. Repeating them would not help.
    - ``shown``: the disruptive plan that the user has seen, if any.
    - ``agreed``: the disruptive plan that the user has confirmed, if any.
    """

    examine: Examine
    act: ApplyPlan
    show: ShowPlan
    ask: ConfirmPlan
    now: Checkup
    left: Plan
    done: Done = field(default_factory=Done)
    stages: list[Stage] = field(default_factory=list)
    failed: OverweaveError | None = None
    refused: UsageError | None = None
    tried: list[Step] = field(default_factory=list)
    shown: Plan | None = None
    agreed: Plan | None = None

    def choose_next_part(self) -> Plan:
        """Return the harmless part of the remaining plan while it has untried steps, else the interrupting
        part."""
        harmless, interrupting = split_by_interruption(self.left)
        return harmless if any(step not in self.tried for step in harmless.steps) else interrupting

    def plan_again(self) -> Plan:
        """Diagnose the network again, and return the part of the new repair plan to apply next."""
        self.now, self.left = self.examine(self.done.steps)
        return self.choose_next_part()

    def confirm(self, part: Plan) -> bool:
        """Show a part of the plan, and ask for confirmation if it interrupts something. Return whether a
        person had to answer."""
        _, interrupting = split_by_interruption(self.left)
        if part != interrupting:
            self.show(self.now, self.left)
            # That showed the rest, too: the question for it need not show it again.
            self.shown = interrupting
            return False
        if part == self.agreed:
            return False
        if part != self.shown:
            self.show(self.now, part)
        try:
            answered = self.ask(part)
        except UsageError as refusal:
            self.refused = refusal
            raise
        if answered:
            self.agreed = self.shown = part
        return answered

    def carry_out(self, part: Plan) -> None:
        """Apply a part of the plan. An error in a harmless part is recorded, and does not end the repair."""
        self.stages += part.stages
        if split_by_interruption(part)[1]:
            self.tried, self.agreed = [], None
            self.act(part, self.done)
            return
        self.tried += part.steps
        try:
            self.act(part, self.done)
        except Interrupted:
            raise
        except OverweaveError as e:
            self.failed = self.failed or e

    def recheck_after_error(self, failed: OverweaveError, recheck: Callable[[], Checkup]) -> OverweaveError:
        """Examine the network again after an error, but not after Ctrl-C. Return the error to report: a
        Ctrl-C during this check takes precedence."""
        if isinstance(failed, Interrupted):
            return failed
        try:
            self.now = recheck()
        except (OverweaveError, KeyboardInterrupt) as e:
            return last if isinstance(last := _to_overweave_error(e), Interrupted) else failed
        return failed
