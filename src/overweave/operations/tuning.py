"""The trials of the hosts' interface settings, and their undo: `bench-overlay --tune` and `--untune`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.remote.steps import Plan, Stage, TuneLink, make_plan
from overweave.traffic.bench.figures import Benchmark
from overweave.traffic.bench.measure import BenchOptions
from overweave.traffic.bench.run import Bench
from overweave.traffic.bench.settings import list_tuning_candidates
from overweave.traffic.bench.trials import Trial
from overweave.traffic.bench.untune import plan_untuning

from .model import NO_AFTERCARE, Applied, Confirm, OnePlan, Operation, Proposal

TUNE_WARNING = "Each setting goes on and off several times, and some NICs drop their link for seconds then."


@frozen
class Candidates:
    """The steps that turn each kind of setting on, and the ``bench`` that tries them."""

    bench: Bench
    settings: Mapping[str, Sequence[TuneLink]]


@frozen
class Tuning:
    """The trials, and the measurements around them. There are none if the overlay has failed ``before``."""

    before: Benchmark
    trials: Sequence[Trial]
    after: Benchmark


@frozen
class Tune(Operation[Candidates, Tuning]):
    """Measure each setting on and off, and keep it where it helps."""

    wanted: BenchOptions

    def propose(self, session: Session) -> Proposal[Candidates]:
        bench = Bench(session, self.wanted)
        settings = list_tuning_candidates(bench.gather_links())
        plan = make_plan(*(Stage(f"try {kind}", tuple(steps)) for kind, steps in settings.items()))
        return Proposal(plan, Candidates(bench, settings), TUNE_WARNING, aftercare=NO_AFTERCARE)

    def apply(self, session: Session, proposal: Proposal[Candidates], confirm: Confirm) -> Applied[Tuning]:
        bench = proposal.details.bench
        settings = proposal.details.settings
        before = bench.measure(settings)
        if before.failed:
            return Applied(Plan(), Tuning(before, (), before))
        trials = [bench.tune(kind, steps) for kind, steps in settings.items()]
        after = bench.measure(settings) if any(trial.kept for trial in trials) else before
        return Applied(proposal.plan, Tuning(before, trials, after))


@frozen
class Untune(OnePlan[None]):
    """Restore the settings that the interfaces had before `Tune`."""

    def propose(self, session: Session) -> Proposal[None]:
        return Proposal(plan_untuning(session, session.fleet.names), None, aftercare=NO_AFTERCARE)
