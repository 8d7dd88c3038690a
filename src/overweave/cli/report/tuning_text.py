"""The trials of `fab bench-overlay --tune` on a terminal."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import median

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from overweave.core.printable import one_line
from overweave.overlay.bench.figures import MANY, ONE, OVERLAY, RATES, REQUESTS, Benchmark
from overweave.overlay.bench.trials import Trial

from .bench_text import benchmark, figure
from .hanging import hung
from .summed_up import more, named, worst_first

TITLES = {ONE: "1 stream, Gbit/s", MANY: "streams, Gbit/s", REQUESTS: "requests/s"}


def tuning(before: Benchmark, trials: Sequence[Trial], after: Benchmark) -> RenderableType:
    parts = [benchmark(after), Text(), *(part for trial in trials for part in _trial(trial))]
    if not any(trial.kept for trial in trials):
        return hung(
            [*parts, Text(f"nothing {'was kept' if trials else 'to try'}: the hosts are as they were")]
        )
    table = Table("the overlay", "before", "after", box=None, pad_edge=False)
    for name in RATES:
        table.add_row(TITLES[name], *(figure(name, one.median(OVERLAY, name)) for one in (before, after)))
    return hung(
        [*parts, table, Text("what was kept survives a boot; `fab bench-overlay --untune` undoes it")]
    )


def _trial(trial: Trial) -> Iterator[RenderableType]:
    yield Text.assemble((f"{trial.kind} on {named(list(trial.commands))}: ", "bold"), _verdict(trial))
    table = Table("from -> to", "median of", "without", "with", "ratio", "", box=None, pad_edge=False)
    shown, left = worst_first(trial.comparisons, lambda one: (not one.harms, not one.helps))
    for one in shown:
        word = Text("worse", "red") if one.harms else Text("better", "green") if one.helps else Text("noise")
        medians = (figure(one.figure, median(values)) for values in (one.off, one.on))
        table.add_row(" -> ".join(one.pair), TITLES[one.figure], *medians, f"{one.ratio:.2f}", word)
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
