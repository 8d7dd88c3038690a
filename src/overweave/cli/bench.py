"""The task that measures how fast an overlay is, and tunes it."""

from __future__ import annotations

from typing import Any

from invoke.exceptions import Exit

from overweave.cli.report import bench_data, bench_text, data, text, tuning_text
from overweave.core.errors import UsageError
from overweave.overlay.bench import untune as untuning
from overweave.overlay.bench.figures import Benchmark
from overweave.overlay.bench.measure import Wanted
from overweave.overlay.bench.run import Bench
from overweave.overlay.bench.settings import candidates
from overweave.overlay.session import Session
from overweave.remote.steps import Stage, make_plan

from . import output_files
from .executor import FleetContext, Section, cluster_task
from .options import LOCKED_HOSTS, OptionGroup
from .session import confirm, open_session, show

FAILED = 1
SECONDS = (0.1, 60.0)
STREAMS = (1, 64)
QUESTION = "Each setting goes on and off several times, and some NICs drop their link for seconds then."
PORTS = (0, 65535)


@cluster_task(
    name="bench-overlay",
    section=Section.INSPECT,
    help={
        "seconds": "seconds for each of the 8 measurements of a pair (default: 1)",
        "streams": "number of parallel TCP streams (default: 4)",
        "port": "TCP and UDP port of the underlay that firewalls let through (default: any free one)",
        "all-pairs": "measure every pair, not only the first 5 rounds",
        "tune": "try offloads, GRO and queue lengths of the hosts' interfaces, and keep what helps",
        "untune": "undo what --tune has kept, and measure nothing",
        "dry-run": "with --tune or --untune: print the plan and end",
        "yes": "don't ask before --tune changes interfaces",
    },
)
def bench_overlay(
    c: FleetContext,
    hosts: OptionGroup = LOCKED_HOSTS,
    network: str | None = None,
    seconds: float = 1.0,
    streams: int = 4,
    port: int = 0,
    all_pairs: bool = False,
    json: str | None = None,
    tune: bool = False,
    untune: bool = False,
    dry_run: bool = False,
    yes: bool = False,
) -> None:
    """
    Measure the overlay's speed, and what limits it.

    Compares the overlay with the network below it: throughput of one and of many TCP streams, requests and
    datagrams, with percentiles of their round trips, and the CPU in use. Says what would make it faster. No
    host is in two measurements at once. Loads the network and the hosts while it runs. Exit code 1 if the
    overlay failed a measurement.

    Only --tune and --untune change hosts. --tune measures each setting six times on and six times off, and
    keeps it where it helps beyond noise, also across boots.

    Example: fab bench-overlay -H host1,host2 --seconds 2
    """
    if tune and untune:
        raise UsageError("--tune and --untune contradict each other", hint="choose one of them")
    wanted = Wanted(
        _within("--seconds", seconds, SECONDS), _within("--streams", streams, STREAMS),
        _within("--port", port, PORTS), all_pairs,
    )  # fmt: skip
    output_files.wanted(json=json)
    only_looks = dry_run or not (tune or untune)
    with open_session(c, **hosts, task="bench-overlay", only_looks=only_looks, network=network) as session:
        if untune:
            plan = untuning.make_untuning(session, session.fleet.names)
            show(text.plan(plan, session.fleet.names), data.plan(plan), json)
            if not dry_run:
                untuning.untune(session, plan)
        elif tune:
            _tune(session, Bench(session, wanted), json, dry_run=dry_run, yes=yes)
        else:
            _conclude(Bench(session, wanted).measure(), json)


def _tune(session: Session, bench: Bench, json: str | None, *, dry_run: bool, yes: bool) -> None:
    settings = candidates(bench.links())
    plan = make_plan(*(Stage(f"try {kind}", tuple(steps)) for kind, steps in settings.items()))
    shown = text.plan(plan, session.fleet.names)
    if dry_run:
        show(shown, data.plan(plan), json)
        return
    if plan:
        text.console(stderr=json == output_files.STDOUT).print(shown)
        confirm(QUESTION, yes=yes)
    before = bench.measure(settings)
    if before.failed:
        session.progress("", "nothing is tried on an overlay that fails: `fab validate-overlay` says why")
        _conclude(before, json)
    trials = [bench.tune(kind, steps) for kind, steps in settings.items()]
    after = bench.measure(settings) if any(trial.kept for trial in trials) else before
    show(tuning_text.tuning(before, trials, after), bench_data.tuning(before, trials, after), json)
    if after.failed:
        raise Exit(code=FAILED)


def _conclude(result: Benchmark, json: str | None) -> None:
    show(bench_text.benchmark(result), bench_data.benchmark(result), json)
    if result.failed:
        raise Exit(code=FAILED)


def _within(option: str, value: Any, bounds: tuple[float, float]) -> Any:
    lowest, highest = bounds
    if not lowest <= value <= highest:
        raise UsageError(
            f"{option} {value}: not between {lowest:g} and {highest:g}", hint="give a number within these"
        )
    return value
