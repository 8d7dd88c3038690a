"""A benchmark and the trials of `--tune` on a terminal, at 80 columns and without colour."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from statistics import median

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count, join_first_items
from overweave.traffic.bench.figures import (
    DATAGRAMS,
    MANY_STREAMS,
    MEASURES,
    ONE_STREAM,
    OVERLAY,
    PLANES,
    RATE_MEASURES,
    REQUESTS,
    UNDERLAY,
    Benchmark,
    MeasuredPair,
    RoundTripStats,
    SpeedLimit,
    Throughput,
)
from overweave.traffic.bench.trials import Trial

from .terminal import apply_hanging_indent, create_plain_table
from .truncation import format_host_names, render_omitted_count, split_worst_first

MAX_PAIRS_SHOWN = 12
"""Up to this many pairs, all figures are shown. Beyond that, only the medians and the `WORST_PAIRS_SHOWN`."""
WORST_PAIRS_SHOWN = 5
MAX_HOST_NAMES = 5
COMPARED_PLANES = (OVERLAY, UNDERLAY)
GOOD_RATIO, FAIR_RATIO = 0.9, 0.5
FIGURE_LABELS = {ONE_STREAM: "1 stream, Gbit/s", MANY_STREAMS: "streams, Gbit/s", REQUESTS: "requests/s"}


def render_benchmark(result: Benchmark) -> RenderableType:
    """Render the overlay's figures against the underlay's, then round trips, CPU use and what limits the
    speed."""
    pairs = result.pairs if len(result.pairs) <= MAX_PAIRS_SHOWN else _select_slowest_pairs(result)
    parts: list[RenderableType] = [
        Text("data and requests: overlay / underlay, and the ratio", style="bold"),
        _render_rate_table(result, pairs),
        Text(),
        Text("round trips in milliseconds", style="bold"),
        _render_round_trip_table(pairs),
        Text(),
        Text("CPU in use, by other work too: sender / receiver, in cores", style="bold"),
        _render_cpu_table(result, pairs),
        Text(),
    ]
    if len(pairs) < len(result.pairs):
        parts.append(Text(f"the {len(pairs)} slowest of {len(result.pairs)} pairs; all are in --json"))
    parts += _render_missing_figures(result)
    parts += [_render_limit(limit, result.hosts) for limit in (*result.limits, *result.advice)]
    count = len(result.pairs) + len(result.left_out)
    unmeasured_note = (
        f"; {len(result.left_out)} pairs not measured: --all-pairs does" if result.left_out else ""
    )
    times = f"in {result.took:.1f} s, {result.seconds:g} s each"
    return Group(*parts, f"{len(result.pairs)} of {count} pairs of {result.network} {times}{unmeasured_note}")


def _select_slowest_pairs(result: Benchmark) -> tuple[MeasuredPair, ...]:
    def get_lowest_ratio(pair: MeasuredPair) -> float:
        """Return the host pair's worst ratio of overlay speed to underlay speed."""
        return min((r for name in RATE_MEASURES if (r := pair.ratio(name)) is not None), default=0.0)

    return tuple(sorted(result.pairs, key=get_lowest_ratio)[:WORST_PAIRS_SHOWN])


def _render_rate_table(result: Benchmark, pairs: tuple[MeasuredPair, ...]) -> Table:
    table = _make_pair_table(
        "1 stream, Gbit/s", f"{format_count(result.streams, 'stream')}, Gbit/s", "requests/s"
    )
    for pair in pairs:
        cells = (
            _render_ratio_cell(n, [pair.planes[p].get_figure(n) for p in COMPARED_PLANES], pair.ratio(n))
            for n in RATE_MEASURES
        )
        table.add_row(_format_pair_label(pair), *cells)
    if len(result.pairs) > 1:
        cells = (
            _render_ratio_cell(n, [result.median(p, n) for p in COMPARED_PLANES], result.median_ratio(n))
            for n in RATE_MEASURES
        )
        table.add_row("median", *cells)
    return table


def _make_pair_table(*columns: str) -> Table:
    """Create a table whose first column is the sending and receiving host."""
    table = create_plain_table("from -> to", *columns)
    table.columns[0].style = "bold"
    return table


def _format_pair_label(pair: MeasuredPair, plane: str = PLANES[0]) -> str:
    """Return a table row's label: "source -> target" if ``plane`` is the underlay, and "" for the
    overlay's row below it."""
    return f"{pair.source} -> {pair.target}" if plane == PLANES[0] else ""


def _render_ratio_cell(name: str, values: Iterable[float | None], ratio: float | None) -> Text:
    """Render the overlay's and the underlay's value of one measurement, followed by their colour-coded
    ratio."""
    style = (
        ""
        if ratio is None
        else "green"
        if ratio >= GOOD_RATIO
        else "yellow"
        if ratio >= FAIR_RATIO
        else "red"
    )
    figures = " / ".join(format_figure(name, value) for value in values)
    return Text.assemble(f"{figures}  ", ("" if ratio is None else f"{ratio:.2f}", style))


def format_figure(name: str, value: float | None) -> str:
    """Format the value of the measurement ``name`` without a unit: requests per second as a whole number,
    bits per second as Gbit/s, and None as a dash."""
    if value is None:
        return "-"
    if name == REQUESTS:
        return f"{value:.0f}"
    gigabits = value / 1e9
    return f"{gigabits:.1f}" if gigabits >= 1 else f"{gigabits:.3f}"


def _render_round_trip_table(pairs: tuple[MeasuredPair, ...]) -> Table:
    table = _make_pair_table("")
    for head in ("TCP p50", "p90", "p99", "max", "UDP p50", "p99", "lost"):
        table.add_column(head, justify="right")
    for pair, plane in product(pairs, PLANES):
        tcp, udp = (pair.planes[plane].trips.get(name) for name in (REQUESTS, DATAGRAMS))
        times = [_format_latency(tcp, part) for part in ("p50", "p90", "p99", "longest")]
        times += [_format_latency(udp, part) for part in ("p50", "p99")]
        table.add_row(_format_pair_label(pair, plane), plane, *times, "-" if udp is None else str(udp.lost))
    return table


def _format_latency(trips: RoundTripStats | None, statistic: str) -> str:
    if trips is None:
        return "-"
    value = float(getattr(trips, statistic))
    return f"{value:.3f}" if value < 10 else f"{value:.1f}"


def _render_cpu_table(result: Benchmark, pairs: tuple[MeasuredPair, ...]) -> Table:
    table = _make_pair_table("", "1 stream", f"{result.streams} at once")
    for pair, plane in product(pairs, PLANES):
        cells = (
            _format_cores_used(pair, pair.planes[plane].flows.get(name))
            for name in (ONE_STREAM, MANY_STREAMS)
        )
        table.add_row(_format_pair_label(pair, plane), plane, *cells)
    return table


def _format_cores_used(pair: MeasuredPair, flow: Throughput | None) -> str:
    cpu_loads = (flow.busy.get(host) if flow else None for host in (pair.source, pair.target))
    return " / ".join(f"{busy.all * busy.cores:.1f} of {busy.cores}" if busy else "-" for busy in cpu_loads)


def _render_missing_figures(result: Benchmark) -> Iterator[Text]:
    """Yield a line for each reason why figures are missing, with the first pair that has it."""
    pairs_by_reason: dict[tuple[str, str], list[str]] = {}
    for pair, plane in product(result.pairs, PLANES):
        missing = pair.planes[plane].missing
        for why in dict.fromkeys(missing[name] for name in MEASURES if name in missing):
            pairs_by_reason.setdefault((plane, why), []).append(_format_pair_label(pair))
    for (plane, why), pairs in list(pairs_by_reason.items())[:MAX_PAIRS_SHOWN]:
        style = "bold red" if plane == OVERLAY else "yellow"
        yield Text.assemble(("not measured: ", style), f"{plane}, {join_first_items(pairs, 1)}: {why}")
    if any(plane == UNDERLAY for plane, _ in pairs_by_reason):
        yield Text("  --port names a port that the hosts' firewalls let through", style="dim")


def _render_limit(limit: SpeedLimit, all_hosts: tuple[str, ...]) -> Text:
    """Render a line about one bottleneck or piece of speed advice, with the hosts that it concerns."""
    host_label = (
        "all hosts" if set(limit.hosts) == set(all_hosts) else join_first_items(limit.hosts, MAX_HOST_NAMES)
    )
    message = f"{host_label}: {limit.text}" if host_label else limit.text
    return Text.assemble((f"{LIMIT_TITLES[limit.kind]}: ", "bold"), message)


LIMIT_TITLES = {
    "tunnel": "tunnel limit",
    "mtu": "MTU limit",
    "cpu": "CPU limit",
    "offload": "offload limit",
    "unknown": "limit",
    "advice": "to go faster",
}


def render_tuning(before: Benchmark, trials: Sequence[Trial], after: Benchmark) -> RenderableType:
    """Render the result of --tune: the benchmark, each setting's effect, and the speed before and after."""
    parts = [render_benchmark(after), Text(), *(part for trial in trials for part in _render_trial(trial))]
    if not any(trial.kept for trial in trials):
        return apply_hanging_indent(
            [*parts, f"nothing {'was kept' if trials else 'to try'}: the hosts are as they were"]
        )
    table = create_plain_table("the overlay", "before", "after")
    for name in RATE_MEASURES:
        table.add_row(
            FIGURE_LABELS[name],
            *(format_figure(name, result.median(OVERLAY, name)) for result in (before, after)),
        )
    return apply_hanging_indent(
        [*parts, table, "what was kept survives a boot; `overweave bench-overlay --untune` undoes it"]
    )


def _render_trial(trial: Trial) -> Iterator[RenderableType]:
    """Render whether one tuning setting was kept, and the rates measured with and without it."""
    yield Text.assemble(
        (f"{trial.kind} on {format_host_names(list(trial.commands))}: ", "bold"),
        _describe_trial_outcome(trial),
    )
    table = _make_pair_table("median of", "without", "with", "ratio", "")
    shown, omitted = split_worst_first(
        trial.comparisons, lambda comparison: (not comparison.harms, not comparison.helps)
    )
    for comparison in shown:
        effect = (
            Text("worse", "red")
            if comparison.harms
            else Text("better", "green")
            if comparison.helps
            else Text("noise")
        )
        medians = (
            format_figure(comparison.figure, median(values)) for values in (comparison.off, comparison.on)
        )
        table.add_row(
            " -> ".join(comparison.pair),
            FIGURE_LABELS[comparison.figure],
            *medians,
            f"{comparison.ratio:.2f}",
            effect,
        )
    if shown:
        yield table
    yield from render_omitted_count(len(omitted), "figures")
    yield Text()


def _describe_trial_outcome(trial: Trial) -> str:
    """Say whether a tuning setting was kept, or why not."""
    if trial.error:
        return f"not tried, because the command failed on {to_safe_line(trial.error, 300)}"
    if kept := trial.kept:
        return "kept" if len(kept) == len(trial.commands) else f"kept only on {format_host_names(kept)}"
    harms = any(comparison.harms for comparison in trial.comparisons)
    return "not kept, something got worse" if harms else "not kept, no gain beyond noise"
