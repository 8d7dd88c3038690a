"""The task that measures how fast an overlay is, and tunes it."""

from __future__ import annotations

from overweave.cli.execution import output_files
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import CHANGING_NETWORK, Options, exit_unless
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.cli.report import bench_data, bench_text, data
from overweave.core.errors import UsageError
from overweave.operations.tuning import Tune, Untune
from overweave.traffic.bench.figures import Benchmark
from overweave.traffic.bench.measure import BenchOptions
from overweave.traffic.bench.run import Bench


@cluster_task(
    section=Section.INSPECT,
    help={
        "seconds": "how many seconds each of the 8 measurements between two hosts takes (default: 1)",
        "streams": "number of parallel TCP streams (default: 4)",
        "port": (
            "the TCP and UDP port for measuring directly between the hosts; firewalls must let it through "
            "(default: any free port)"
        ),
        "all-pairs": "measure every pair of hosts; by default, each host is paired with at most 5 others",
        "tune": "try offloads, GRO and queue lengths of the hosts' interfaces, and keep what helps",
        "untune": "undo what --tune has kept, and measure nothing",
        "dry-run": "with --tune or --untune: print the plan, and change nothing",
        "yes": "don't ask before --tune changes interfaces",
    },
)
def bench_overlay(
    c: FleetContext,
    options: Options = CHANGING_NETWORK,
    seconds: float = 1.0,
    streams: int = 4,
    port: int = 0,
    all_pairs: bool = False,
    tune: bool = False,
    untune: bool = False,
) -> None:
    """
    Measure the overlay's speed, and what limits it.

    Compares the overlay with the network below it: throughput of one and of many TCP streams, requests and
    datagrams, with percentiles of their round trips, and the CPU in use. Says what would make it faster. No
    host is in two measurements at once. Loads the network and the hosts while it runs. Exit code 1 if the
    overlay failed a measurement.

    Only --tune and --untune change hosts. --tune measures each setting six times on and six times off, and
    keeps it where it helps beyond noise, also across boots.

    Example: overweave bench-overlay -H host1,host2 --seconds 2
    """
    if tune and untune:
        raise UsageError("--tune and --untune contradict each other", hint="choose one of them")
    _check_range("--seconds", seconds, 0.1, 60)
    _check_range("--streams", streams, 1, 64)
    _check_range("--port", port, 0, 65535)
    wanted = BenchOptions(seconds, streams, port, all_pairs)
    with start_run(c, options, read_only=options.dry_run or not (tune or untune)) as run:
        if untune:
            _undo_tuning(run)
        elif tune:
            _run_tuning_trials(run, wanted)
        else:
            _show_benchmark(run, Bench(run.session, wanted).measure())


def _undo_tuning(run: TaskRun) -> None:
    """Revert the interface settings that --tune has kept. The report is the plan."""
    if not (outcome := perform_operation(run, Untune())):
        return
    if plan := outcome.applied.plan:
        output_files.write_json(data.plan(plan), run.options.json)
    else:
        run.show(run.render_plan(plan), data.plan(plan))


def _run_tuning_trials(run: TaskRun, wanted: BenchOptions) -> None:
    """Try the interface settings, and show the results. Raises `Exit` if the overlay fails a measurement."""
    if not (outcome := perform_operation(run, Tune(wanted))):
        return
    tuning = outcome.applied.result
    if tuning.before.failed:
        run.progress("", "nothing is tried on an overlay that fails: `overweave validate-overlay` says why")
        _show_benchmark(run, tuning.before)
    run.show(
        bench_text.render_tuning(tuning.before, tuning.trials, tuning.after),
        bench_data.tuning_to_json(tuning.before, tuning.trials, tuning.after),
    )
    exit_unless(not tuning.after.failed)


def _show_benchmark(run: TaskRun, result: Benchmark) -> None:
    """Show the benchmark. Raises `Exit` if a measurement of the overlay failed."""
    run.show(bench_text.render_benchmark(result), bench_data.benchmark_to_json(result))
    exit_unless(not result.failed)


def _check_range(option: str, value: float, lowest: float, highest: float) -> None:
    if not lowest <= value <= highest:
        raise UsageError(
            f"{option} {value}: not between {lowest:g} and {highest:g}", hint="give a number in this range"
        )
