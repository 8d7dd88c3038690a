"""`fab bench-overlay`: measure the overlay of a session's hosts, and try settings on them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.core.errors import CommandFailed, FleetError, UsageError
from overweave.overlay.addresses import known_addresses, underlay_addresses
from overweave.overlay.changes import apply_plan, step_context
from overweave.overlay.gather import gather_facts
from overweave.overlay.session import Session
from overweave.remote.apply.run import apply
from overweave.remote.facts.tuning import LinkSettings, gather_link
from overweave.remote.steps import ProvePairs, Stage, TuneLink, make_plan

from .ends import End, find_ends
from .figures import RATES, Benchmark, Measured
from .measure import Wanted, measure, overlay_rates
from .settings import advice, removal
from .trials import TURNS, Trial, compare, trial_rounds


class Bench:
    def __init__(self, session: Session, wanted: Wanted) -> None:
        """Raises `UsageError` for a single host, and `Refused` if a host is not on the overlay."""
        if len(session.fleet.hosts) < 2:
            raise UsageError("a benchmark needs two hosts", hint="as in fab bench-overlay -H host1,host2")
        self._session, self._wanted, self._facts = session, wanted, gather_facts(session)
        self._advertise = known_addresses(self._facts)
        self._ends = self._find_ends()

    def links(self) -> Mapping[str, LinkSettings]:
        """The interfaces by which packets leave the hosts, also below a tunnel."""
        session, (outer, _) = self._session, underlay_addresses(self._facts)
        return session.each(outer, lambda name: gather_link(session.hosts[name], outer[name].interface)).all()

    def measure(self, tried: Collection[str] = ()) -> Benchmark:
        session = self._session
        with session.turn():
            result = measure(
                session.hosts,
                self._ends,
                session.fleet.network.name,
                self._wanted,
                clock=session.clock,
                cancel=session.cancel,
                progress=session.progress,
            )
        return replace(result, advice=advice(result, self.links(), tried))

    def tune(self, kind: str, steps: Sequence[TuneLink]) -> Trial:
        """Try a kind of settings, and keep it where it helps. Raises if the proof is red with it; it is then
        rolled back."""
        trial = Trial(kind, {step.host: step.command for step in steps})
        try:
            trial = replace(trial, comparisons=compare(self._take_turns(kind, steps)))
        except (CommandFailed, FleetError) as e:
            # A driver may refuse what it lists. The other kinds can still have their trials.
            failures = e.failures if isinstance(e, FleetError) else (e,)
            refusals = [
                f"{one.host}: {one.output.strip()}" for one in failures if isinstance(one, CommandFailed)
            ]
            if len(refusals) < len(failures) or self._is_left(trial):
                raise
            return replace(trial, error="; ".join(refusals))
        if kept := trial.kept:
            keep = Stage(kind, tuple(step for step in steps if step.host in kept), guarded=True)
            prove = Stage("proof", (ProvePairs("", "speed is of no use with broken packets", kept),))
            apply_plan(self._session, make_plan(keep, prove))
            self._ends = self._find_ends()
        return trial

    def _is_left(self, trial: Trial) -> bool:
        links = self.links()
        return any(trial.kind in links[host].tuned for host in trial.commands)

    def _take_turns(self, kind: str, steps: Sequence[TuneLink]) -> list[list[Measured]]:
        """All turns are one guarded plan: however this run ends, the hosts roll back by themselves."""
        session = self._session
        rounds = trial_rounds(session.fleet.names, {step.host for step in steps})
        seconds = len(TURNS) * len(rounds) * len(RATES) * self._wanted.seconds
        session.progress("", f"trying {kind}, {seconds:.0f} s or more")
        turns: list[list[Measured]] = []

        def take_turn(hosts: Sequence[str]) -> None:
            side = "with" if TURNS[len(turns)] else "without"
            session.progress("", f"turn {len(turns) + 1} of {len(TURNS)}, {side} {kind}")
            turns.append(
                overlay_rates(session.hosts, self._ends, rounds, self._wanted, session.clock, session.cancel)
            )

        measuring = replace(step_context(session), prove=take_turn, progress=lambda host, what: None)
        apply(make_plan(*_turn_stages(kind, steps)), measuring)
        return turns

    def _find_ends(self) -> Mapping[str, End]:
        session, hosts = self._session, self._facts.hosts
        return session.each(
            session.fleet.names,
            lambda name: find_ends(session.hosts[name], session.fleet, hosts[name], self._advertise[name]),
        ).all()


def _turn_stages(kind: str, steps: Sequence[TuneLink]) -> Iterator[Stage]:
    hosts = tuple(step.host for step in steps)
    back = tuple(removal(host, kind, "the next turn is without it") for host in hosts)
    for was_on, is_on in zip((False, *TURNS), TURNS, strict=False):
        if is_on != was_on:
            yield Stage(kind, tuple(steps) if is_on else back, guarded=True)
        yield Stage("measurement", (ProvePairs("", "only a measurement shows a gain", hosts),))
