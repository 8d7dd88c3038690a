"""A benchmark and the trials of `--tune` on a terminal, at 80 columns and without colour."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import product
from statistics import median

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from overweave.core.printable import one_line
from overweave.core.wording import counted, listed_first
from overweave.overlay.bench.figures import (
    DATAGRAMS,
    MANY,
    MEASURES,
    ONE,
    OVERLAY,
    PLANES,
    RATES,
    REQUESTS,
    UNDERLAY,
    Benchmark,
    Flow,
    Limit,
    Measured,
    Trips,
)
from overweave.overlay.bench.trials import Trial

from .summed_up import more, named, worst_first
from .terminal import hung, plain_table

MOST = 12
"""Up to this many pairs, all figures are shown. Beyond that, only the medians and the `WORST`."""
WORST = 5
NAMES = 5
COMPARED = (OVERLAY, UNDERLAY)
FASTER, FAIR = 0.9, 0.5
FIGURES = {ONE: "1 stream, Gbit/s", MANY: "streams, Gbit/s", REQUESTS: "requests/s"}


def benchmark(result: Benchmark) -> RenderableType:
    """Figures of the overlay over those of the underlay, then round trips, then what limits."""
    pairs = result.pairs if len(result.pairs) <= MOST else _worst(result)
    parts: list[RenderableType] = [
        Text("data and requests: overlay / underlay, and the ratio", style="bold"),
        _rates(result, pairs),
        Text(),
        Text("round trips in milliseconds", style="bold"),
        _trips(pairs),
        Text(),
        Text("CPU in use, by other work too: sender / receiver, in cores", style="bold"),
        _processors(result, pairs),
        Text(),
    ]
    if len(pairs) < len(result.pairs):
        parts.append(Text(f"the {len(pairs)} slowest of {len(result.pairs)} pairs; all are in --json"))
    parts += _missing_figures(result)
    parts += [_limit(limit, result.hosts) for limit in (*result.limits, *result.advice)]
    count = len(result.pairs) + len(result.left_out)
    left = f"; {len(result.left_out)} pairs not measured: --all-pairs does" if result.left_out else ""
    times = f"in {result.took:.1f} s, {result.seconds:g} s each"
    return Group(*parts, f"{len(result.pairs)} of {count} pairs of {result.network} {times}{left}")


def _worst(result: Benchmark) -> tuple[Measured, ...]:
    def ratio(pair: Measured) -> float:
        return min((r for name in RATES if (r := pair.ratio(name)) is not None), default=0.0)

    return tuple(sorted(result.pairs, key=ratio)[:WORST])


def _rates(result: Benchmark, pairs: tuple[Measured, ...]) -> Table:
    table = _table("1 stream, Gbit/s", f"{counted(result.streams, 'stream')}, Gbit/s", "requests/s")
    for pair in pairs:
        cells = (_ratio(n, [pair.planes[p].figure(n) for p in COMPARED], pair.ratio(n)) for n in RATES)
        table.add_row(_name(pair), *cells)
    if len(result.pairs) > 1:
        cells = (_ratio(n, [result.median(p, n) for p in COMPARED], result.median_ratio(n)) for n in RATES)
        table.add_row("median", *cells)
    return table


def _table(*columns: str) -> Table:
    table = plain_table("from -> to", *columns)
    table.columns[0].style = "bold"
    return table


def _name(pair: Measured, plane: str = PLANES[0]) -> str:
    """Only the first of a pair's lines has its name."""
    return f"{pair.source} -> {pair.target}" if plane == PLANES[0] else ""


def _ratio(name: str, values: Iterable[float | None], ratio: float | None) -> Text:
    style = "" if ratio is None else "green" if ratio >= FASTER else "yellow" if ratio >= FAIR else "red"
    figures = " / ".join(figure(name, value) for value in values)
    return Text.assemble(f"{figures}  ", ("" if ratio is None else f"{ratio:.2f}", style))


def figure(name: str, value: float | None) -> str:
    if value is None:
        return "-"
    if name == REQUESTS:
        return f"{value:.0f}"
    gigabits = value / 1e9
    return f"{gigabits:.1f}" if gigabits >= 1 else f"{gigabits:.3f}"


def _trips(pairs: tuple[Measured, ...]) -> Table:
    table = _table("")
    for head in ("TCP p50", "p90", "p99", "max", "UDP p50", "p99", "lost"):
        table.add_column(head, justify="right")
    for pair, plane in product(pairs, PLANES):
        tcp, udp = (pair.planes[plane].trips.get(name) for name in (REQUESTS, DATAGRAMS))
        times = [_part(tcp, part) for part in ("p50", "p90", "p99", "longest")]
        times += [_part(udp, part) for part in ("p50", "p99")]
        table.add_row(_name(pair, plane), plane, *times, "-" if udp is None else str(udp.lost))
    return table


def _part(trips: Trips | None, part: str) -> str:
    if trips is None:
        return "-"
    value = float(getattr(trips, part))
    return f"{value:.3f}" if value < 10 else f"{value:.1f}"


def _processors(result: Benchmark, pairs: tuple[Measured, ...]) -> Table:
    table = _table("", "1 stream", f"{result.streams} at once")
    for pair, plane in product(pairs, PLANES):
        cells = (_cores(pair, pair.planes[plane].flows.get(name)) for name in (ONE, MANY))
        table.add_row(_name(pair, plane), plane, *cells)
    return table


def _cores(pair: Measured, flow: Flow | None) -> str:
    both = (flow.busy.get(host) if flow else None for host in (pair.source, pair.target))
    return " / ".join(f"{busy.all * busy.cores:.1f} of {busy.cores}" if busy else "-" for busy in both)


def _missing_figures(result: Benchmark) -> Iterator[Text]:
    """Each reason once, with the first pair that has it."""
    pairs_by_reason: dict[tuple[str, str], list[str]] = {}
    for pair, plane in product(result.pairs, PLANES):
        missing = pair.planes[plane].missing
        for why in dict.fromkeys(missing[name] for name in MEASURES if name in missing):
            pairs_by_reason.setdefault((plane, why), []).append(_name(pair))
    for (plane, why), pairs in list(pairs_by_reason.items())[:MOST]:
        style = "bold red" if plane == OVERLAY else "yellow"
        yield Text.assemble(("not measured: ", style), f"{plane}, {listed_first(pairs, 1)}: {why}")
    if any(plane == UNDERLAY for plane, _ in pairs_by_reason):
        yield Text("  --port names a port that the hosts' firewalls let through", style="dim")


def _limit(limit: Limit, everybody: tuple[str, ...]) -> Text:
    where = "all hosts" if set(limit.hosts) == set(everybody) else listed_first(limit.hosts, NAMES)
    words = f"{where}: {limit.text}" if where else limit.text
    return Text.assemble((f"{TITLES[limit.kind]}: ", "bold"), words)


TITLES = {
    "tunnel": "tunnel limit",
    "mtu": "MTU limit",
    "cpu": "CPU limit",
    "offload": "offload limit",
    "unknown": "limit",
    "advice": "to go faster",
}


def tuning(before: Benchmark, trials: Sequence[Trial], after: Benchmark) -> RenderableType:
    parts = [benchmark(after), Text(), *(part for trial in trials for part in _trial(trial))]
    if not any(trial.kept for trial in trials):
        return hung([*parts, f"nothing {'was kept' if trials else 'to try'}: the hosts are as they were"])
    table = plain_table("the overlay", "before", "after")
    for name in RATES:
        table.add_row(FIGURES[name], *(figure(name, one.median(OVERLAY, name)) for one in (before, after)))
    return hung([*parts, table, "what was kept survives a boot; `fab bench-overlay --untune` undoes it"])


def _trial(trial: Trial) -> Iterator[RenderableType]:
    yield Text.assemble((f"{trial.kind} on {named(list(trial.commands))}: ", "bold"), _verdict(trial))
    table = _table("median of", "without", "with", "ratio", "")
    shown, left = worst_first(trial.comparisons, lambda one: (not one.harms, not one.helps))
    for one in shown:
        word = Text("worse", "red") if one.harms else Text("better", "green") if one.helps else Text("noise")
        medians = (figure(one.figure, median(values)) for values in (one.off, one.on))
        table.add_row(" -> ".join(one.pair), FIGURES[one.figure], *medians, f"{one.ratio:.2f}", word)
    if shown:
        yield table
    yield from more(len(left), "figures")
    yield Text()


def _verdict(trial: Trial) -> str:
    if trial.error:
        return f"not tried, because the command failed on {one_line(trial.error, 300)}"
    if kept := trial.kept:
        return "kept" if len(kept) == len(trial.commands) else f"kept only on {named(kept)}"
    harms = any(one.harms for one in trial.comparisons)
    return "not kept, something got worse" if harms else "not kept, no gain beyond noise"
