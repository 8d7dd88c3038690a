"""`overweave bench-overlay`: measure the overlay of a session's hosts, and try settings on them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.checks.gather import gather_facts
from overweave.core.errors import CommandFailed, FleetError, UsageError
from overweave.deploy.changes import apply_plan, step_context
from overweave.fleet.session import Session
from overweave.network.underlay.addresses import choose_underlay_addresses, require_advertise_addresses
from overweave.remote.apply.run import apply
from overweave.remote.facts.installed.tuning import LinkSettings, gather_link_settings
from overweave.remote.steps import ProvePairs, Stage, TuneLink, make_plan

from .ends import BenchEnd, find_bench_end
from .figures import RATE_MEASURES, Benchmark, MeasuredPair
from .measure import BenchOptions, measure_overlay_rates, run_benchmark
from .settings import make_untune_step, suggest_speedups
from .trials import TURNS, Trial, run_trial, schedule_trial_rounds


class Bench:
    """Benchmarks the overlay of a session's hosts, and tries interface settings on them."""

    def __init__(self, session: Session, wanted: BenchOptions) -> None:
        """Gather the hosts' facts, and find the benchmark's endpoint on each host.

        Raises `UsageError` for a single host, and `Refused` if a host is not on the overlay.
        """
        if len(session.fleet.hosts) < 2:
            raise UsageError(
                "a benchmark needs two hosts", hint="as in `overweave bench-overlay -H host1,host2`"
            )
        self._session, self._wanted, self._facts = session, wanted, gather_facts(session)
        self._advertise = require_advertise_addresses(self._facts)
        self._ends = self._find_ends()

    def gather_links(self) -> Mapping[str, LinkSettings]:
        """Gather the settings of the interface through which packets leave each host, below any tunnel."""
        session, (underlay, _) = self._session, choose_underlay_addresses(self._facts)
        return session.each(
            underlay, lambda name: gather_link_settings(session.hosts[name], underlay[name].interface)
        ).all()

    def measure(self, tried: Collection[str] = ()) -> Benchmark:
        """Run the benchmark, and return the results with tuning advice. ``tried`` names the kinds of
        interface settings that were already benchmarked, and need no advice."""
        session = self._session
        with session.turn():
            result = run_benchmark(
                session.hosts,
                self._ends,
                session.fleet.network.name,
                self._wanted,
                clock=session.clock,
                cancel=session.cancel,
                progress=session.progress,
            )
        return replace(result, advice=suggest_speedups(result, self.gather_links(), tried))

    def tune(self, kind: str, steps: Sequence[TuneLink]) -> Trial:
        """Benchmark one kind of interface setting, and keep it on the hosts that it makes faster. ``steps``
        turn it on. If the connectivity test then fails, roll the setting back and raise."""
        trial = Trial(kind, {step.host: step.command for step in steps})
        try:
            trial = run_trial(kind, trial.commands, lambda: self._measure_on_and_off(kind, steps))
        except (CommandFailed, FleetError) as e:
            # A driver may refuse what it lists. The other kinds can still have their trials.
            failures = e.failures if isinstance(e, FleetError) else (e,)
            refusals = [
                f"{failure.host}: {failure.output.strip()}"
                for failure in failures
                if isinstance(failure, CommandFailed)
            ]
            if len(refusals) < len(failures) or self._is_still_applied(trial):
                raise
            return replace(trial, error="; ".join(refusals))
        if kept := trial.kept:
            keep = Stage(kind, tuple(step for step in steps if step.host in kept), guarded=True)
            prove = Stage("proof", (ProvePairs("", "speed is of no use with broken packets", kept),))
            apply_plan(self._session, make_plan(keep, prove))
            self._ends = self._find_ends()
        return trial

    def _is_still_applied(self, trial: Trial) -> bool:
        """Return whether any host still has the interface setting that was benchmarked in ``trial``."""
        links = self.gather_links()
        return any(trial.kind in links[host].tuned for host in trial.commands)

    def _measure_on_and_off(self, kind: str, steps: Sequence[TuneLink]) -> list[list[MeasuredPair]]:
        """Benchmark alternately with and without an interface setting, and return the rates of each pass. All
        passes are one plan with automatic rollback, so the hosts restore themselves however this run ends."""
        session = self._session
        rounds = schedule_trial_rounds(session.fleet.names, {step.host for step in steps})
        seconds = len(TURNS) * len(rounds) * len(RATE_MEASURES) * self._wanted.seconds
        session.progress("", f"trying {kind}, {seconds:.0f} s or more")
        turns: list[list[MeasuredPair]] = []

        def take_turn(hosts: Sequence[str]) -> None:
            """Run the next benchmark pass, with or without the setting, and store its rates. ``hosts`` is
            unused."""
            side = "with" if TURNS[len(turns)] else "without"
            session.progress("", f"turn {len(turns) + 1} of {len(TURNS)}, {side} {kind}")
            turns.append(
                measure_overlay_rates(
                    session.hosts, self._ends, rounds, self._wanted, session.clock, session.cancel
                )
            )

        measuring = replace(step_context(session), prove=take_turn, progress=lambda host, message: None)
        apply(make_plan(*_plan_trial_stages(kind, steps)), measuring)
        return turns

    def _find_ends(self) -> Mapping[str, BenchEnd]:
        """Look up the benchmark's endpoint on each host, keyed by host name."""
        session, hosts = self._session, self._facts.hosts
        return session.each(
            session.fleet.names,
            lambda name: find_bench_end(
                session.hosts[name], session.fleet, hosts[name], self._advertise[name]
            ),
        ).all()


def _plan_trial_stages(kind: str, steps: Sequence[TuneLink]) -> Iterator[Stage]:
    """Yield plan stages that switch an interface setting on and off, and benchmark each state."""
    hosts = tuple(step.host for step in steps)
    undo_steps = tuple(make_untune_step(host, kind, "the next turn is without it") for host in hosts)
    for was_on, is_on in zip((False, *TURNS), TURNS, strict=False):
        if is_on != was_on:
            yield Stage(kind, tuple(steps) if is_on else undo_steps, guarded=True)
        yield Stage("measurement", (ProvePairs("", "only a measurement shows a gain", hosts),))
