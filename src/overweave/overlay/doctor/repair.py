"""`fab repair`: fix what doctor finds, the least intrusive first."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field

from overweave.core.errors import Interrupted, OverweaveError, UsageError
from overweave.overlay.backend import backend_of
from overweave.overlay.gather import await_engines
from overweave.overlay.proof.again import SWARM_SETTLE_SECONDS
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.apply.world import Done, World
from overweave.remote.facts.live import Live
from overweave.remote.steps import InstallTunnel, JoinGossip, MendRows, Plan, Stage, Step, TellLeft, make_plan

from .examine import examine
from .fault import Checkup
from .plan import by_interruption, plan_repair

ROUNDS = 6
"""How many plans may follow each other. What an engine lacks after its restart shows only then."""

LONG_SECONDS = 1.0
"""After a question that took longer, what was seen before it may have changed."""

Examine = Callable[[Iterable[Step]], tuple[Checkup, Plan]]
"""Given what was done so far, returns what is wrong now and the plan that fixes it."""
Act = Callable[[Plan, Done], object]
Show = Callable[[Checkup, Plan], None]
Ask = Callable[[Plan], bool]
"""Whether somebody had to answer. Raises `UsageError` for a no."""


@dataclass(frozen=True)
class Repair:
    """What was wrong ``before`` and ``after``, and what was done in between: ``plan`` has the stages of all
    rounds. ``refused``: somebody said no to the rest, or nobody could be asked. ``failed``: any other error
    that ended the repair; ``after`` is then what was seen last."""

    before: Checkup
    plan: Plan
    done: Done
    after: Checkup
    refused: UsageError | None = None
    failed: OverweaveError | None = None


def repair_entries(session: Session, world: World) -> Plan:
    """Fix only the gossip and the FDB and neighbour entries, which nobody notices. Returns what was done."""
    checkup, live = examine(session)
    plan = plan_repair(live, checkup.faults)
    entries = make_plan(*(stage for stage in plan.stages if _writes_entries(stage)))
    if entries:
        apply(entries, world)
    return entries


def _writes_entries(stage: Stage) -> bool:
    return all(isinstance(step, JoinGossip | MendRows | TellLeft) for step in stage.steps)


def next_plan(
    session: Session, live: Live, checkup: Checkup, gone: Collection[str], done: Iterable[Step] = ()
) -> Plan:
    done = tuple(done)
    first = backend_of(live.fleet).checks.first_repair(session, live.facts, checkup.faults, done)
    return first or plan_repair(live, checkup.faults, gone, done)


def repair(
    session: Session,
    world: World,
    show: Show,
    ask: Ask,
    gone: Callable[[Checkup], Collection[str]] = lambda checkup: (),
) -> Repair:
    """Fix what is wrong and can be explained, and check again; see `mend`.

    ``gone`` returns the addresses of hosts that won't come back. Only their endpoints are disconnected.
    """

    def examine_and_plan(done: Iterable[Step]) -> tuple[Checkup, Plan]:
        checkup, live = examine(session)
        asked = session.clock.monotonic()
        lost = gone(checkup)
        if session.clock.monotonic() - asked > LONG_SECONDS:
            checkup, live = examine(session)
        return checkup, next_plan(session, live, checkup, lost, done)

    def act(plan: Plan, done: Done) -> None:
        _, interrupting = by_interruption(plan)
        apply(plan, world, done, go_on=not interrupting)
        if any(isinstance(step, InstallTunnel) for step in plan.steps):
            # They do so by themselves. Until then, they look as if they had to restart.
            session.progress("", "waiting until the engines have found each other")
            await_engines(session, SWARM_SETTLE_SECONDS)

    return mend(examine_and_plan, act, show, ask, lambda: examine(session)[0])


def mend(examine: Examine, act: Act, show: Show, ask: Ask, look: Callable[[], Checkup]) -> Repair:
    """Fix in rounds: first what nobody notices, then what interrupts something, if ``ask`` allows it.

    ``show`` is given every plan before it is carried out. Ctrl-C ends the repair, and so does an error in a
    plan that interrupts something. Then ``look`` sees how things are now. Raises only what the first check
    raises: any later error is in the result.
    """
    checkup, plan = examine(())
    repairing = _Repairing(examine, act, show, ask, before=checkup, now=checkup, left=plan)
    try:
        refused = repairing.run()
    except (OverweaveError, KeyboardInterrupt) as e:
        return repairing.result(failed=repairing.check_after(_as_error(e), look))
    return repairing.result(refused=refused, failed=repairing.failed)


def _as_error(error: OverweaveError | KeyboardInterrupt) -> OverweaveError:
    return error if isinstance(error, OverweaveError) else Interrupted("interrupted")


@dataclass
class _Repairing:
    """A repair under way: what is wrong ``now``, and the plan that is ``left``.

    ``failed`` is the first error of a plan that nobody notices: what comes later may fix its cause, too.
    ``tried`` are steps of such plans that were done since the last interruption: they would not help now.
    ``shown`` and ``agreed`` are the interrupting plan that somebody has seen, and said yes to.
    """

    examine: Examine
    act: Act
    show: Show
    ask: Ask
    before: Checkup
    now: Checkup
    left: Plan
    done: Done = field(default_factory=Done)
    stages: list[Stage] = field(default_factory=list)
    failed: OverweaveError | None = None
    tried: list[Step] = field(default_factory=list)
    shown: Plan | None = None
    agreed: Plan | None = None

    def run(self) -> UsageError | None:
        """Returns the no that ended it, if there was one."""
        rounds = 0
        while self.left and rounds < ROUNDS:
            unnoticed, interrupting = by_interruption(self.left)
            if any(step not in self.tried for step in unnoticed.steps):
                self._fix_unnoticed(unnoticed, interrupting)
            elif not interrupting:
                return None
            elif interrupting == self.agreed:
                self._interrupt(interrupting)
            else:
                try:
                    answered = self._ask_for(interrupting)
                except UsageError as no:
                    return no
                if answered:
                    # Nobody knows how long that took: the plan has to be the same after another check.
                    self.agreed = self.shown = interrupting
                    self._check_again()
                    continue
                self._interrupt(interrupting)
            rounds += 1
            self._check_again()
        return None

    def _fix_unnoticed(self, plan: Plan, interrupting: Plan) -> None:
        self.show(self.now, self.left)
        # That showed the rest, too: the question for it need not show it again.
        self.shown = interrupting
        self.tried += plan.steps
        self.stages += plan.stages
        try:
            self.act(plan, self.done)
        except Interrupted:
            raise
        except OverweaveError as e:
            self.failed = self.failed or e

    def _ask_for(self, plan: Plan) -> bool:
        if plan != self.shown:
            self.show(self.now, plan)
        return self.ask(plan)

    def _interrupt(self, plan: Plan) -> None:
        self.tried, self.agreed = [], None
        self.stages += plan.stages
        self.act(plan, self.done)

    def _check_again(self) -> None:
        self.now, self.left = self.examine(self.done.steps)

    def check_after(self, failed: OverweaveError, look: Callable[[], Checkup]) -> OverweaveError:
        """See how things are after an error, but not after Ctrl-C. Returns the error to report: Ctrl-C during
        that check counts more."""
        if isinstance(failed, Interrupted):
            return failed
        try:
            self.now = look()
        except (OverweaveError, KeyboardInterrupt) as e:
            return last if isinstance(last := _as_error(e), Interrupted) else failed
        return failed

    def result(self, *, refused: UsageError | None = None, failed: OverweaveError | None = None) -> Repair:
        return Repair(self.before, Plan(tuple(self.stages)), self.done, self.now, refused, failed)
