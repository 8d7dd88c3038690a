"""The networks of a fleet on a terminal: one table of all."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderableType
from rich.measure import Measurement
from rich.text import Text

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.networks.model import Overview, Presence, Row

from .networks_tree import Drawing
from .summed_up import nodeset
from .terminal import hung, plain_table

MOST = 10
"""The most faults below the table. All of them are in --json, and --tree shows them in their places."""
COLUMNS = ("network", "driver", "scope", "subnets", "VNI", "flags", "endpoints")
GAP = 2
"""Between two columns of a `plain_table`."""
UNREPORTED = "?"
"""Shown for what no engine reported."""


@frozen
class Report:
    """The table or the trees, then what is wrong, and which hosts did not report everything. It is in ASCII
    if the terminal supports nothing else."""

    result: Overview
    tree: bool

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        def safe(words: str) -> str:
            # A container may have any name.
            return words.encode("ascii", "replace").decode() if options.ascii_only else words

        yield hung(self._parts(safe, options.max_width))

    def _parts(self, safe: Callable[[str], str], width: int) -> Iterator[RenderableType]:
        result = self.result
        if self.tree:
            yield from (Drawing(tree, result.names, safe).tree() for tree in result.trees or ())
        elif result.rows:
            yield _networks_table(result, safe, width)
        else:
            yield Text("no host reported a network")
        for name, problems in result.problems.items():
            yield Text.assemble((f"{name}: ", "bold"), (safe("; ".join(problems)), "red"))
        for note in result.notes:
            yield Text(safe(f"note: {note}"), style="yellow")
        if result.wrong:
            # The trees show each fault in its place.
            for name, words in () if self.tree else result.wrong[:MOST]:
                yield Text(safe(f"BROKEN: {name}: {words}"), style="bold red")
            count = len(result.wrong)
            subject = "1 thing is not as it" if count == 1 else f"{count} things are not as they"
            yield Text(f"{subject} should be: `fab doctor` looks for the cause", style="bold red")


def networks(result: Overview, *, tree: bool) -> RenderableType:
    return Report(result, tree)


def _networks_table(result: Overview, safe: Callable[[str], str], width: int) -> RenderableType:
    """A list instead, if the table would have to break a name or an address."""
    rows = [[safe(cell) for cell in _cells(row)] for row in result.rows]
    widths = _widths(list(zip(COLUMNS, *rows, strict=True)), width - GAP * (len(COLUMNS) - 1))
    if widths is None:
        return Group(*(line for row in rows for line in _listed(*row)))
    table = plain_table(*COLUMNS)
    for column, its in zip(table.columns, widths, strict=True):
        column.width = its
    for row, (name, *cells, _) in zip(result.rows, rows, strict=True):
        table.add_row(Text(name, style="bold"), *cells, _Pieces([safe(piece) for piece in endpoints(row)]))
    return table


def _cells(row: Row) -> tuple[str, ...]:
    return (
        row.name,
        row.driver or UNREPORTED,
        row.scope or UNREPORTED,
        _by_hosts(row, lambda presence: ", ".join(presence.subnets)) or "-",
        _by_hosts(row, lambda presence: ", ".join(map(str, presence.vnis))) or "-",
        ", ".join(row.flags) or "-",
        ", ".join(endpoints(row)),
    )


def _widths(columns: Sequence[Sequence[str]], room: int) -> list[int] | None:
    """The widest columns shrink first, as in Rich, but never below their longest word. None if that is too
    wide."""
    least = [max(map(cell_len, " ".join(cells).split())) for cells in columns]
    if sum(least) > room:
        return None
    widths = [max(map(cell_len, "\n".join(cells).splitlines())) for cells in columns]
    for _ in range(sum(widths) - room):
        widths[max((n for n in range(len(widths)) if widths[n] > least[n]), key=widths.__getitem__)] -= 1
    return widths


def _listed(name: str, driver: str, scope: str, *more: str) -> tuple[Text, Text]:
    values = (
        f"{title}: {'; '.join(it.splitlines())}"
        for title, it in zip(COLUMNS[3:], more, strict=True)
        if it != "-"
    )
    return Text.assemble((name, "bold"), f" ({driver}, {scope})"), Text(f"  {'; '.join(values)}")


def _by_hosts(row: Row, value: Callable[[Presence], str]) -> str:
    """A value once if all hosts that have one agree, or else each value with its hosts."""
    by_value = grouped((words, name) for name, presence in row.hosts.items() if (words := value(presence)))
    if len(by_value) < 2:
        return "".join(by_value)
    return "\n".join(f"{words} {nodeset(hosts)}" for words, hosts in by_value.items())


def endpoints(row: Row) -> list[str]:
    """The number on each host, the highest first. Hosts with the same number are shown together."""
    counts = grouped(
        (-1 if its.endpoints is None else its.endpoints, name) for name, its in row.hosts.items()
    )
    parts = [
        f"{UNREPORTED if n < 0 else n} on {nodeset(hosts)}"
        for n, hosts in sorted(counts.items(), reverse=True)
    ]
    if row.elsewhere:
        parts.append(f"{len(row.elsewhere)} elsewhere")
    return parts


class _Pieces:
    """A cell of several pieces. Lines break only between them."""

    def __init__(self, pieces: Sequence[str]) -> None:
        self._pieces = [f"{piece}," for piece in pieces[:-1]] + list(pieces[-1:])

    def __rich_measure__(self, console: Console, options: ConsoleOptions) -> Measurement:
        widths = [cell_len(piece) for piece in self._pieces]
        return Measurement(min(max(widths), options.max_width), sum(widths) + len(widths) - 1)

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        line = ""
        for piece in self._pieces:
            longer = f"{line} {piece}".strip()
            if line and cell_len(longer) > options.max_width:
                yield Text(line, overflow="fold")
                longer = piece
            line = longer
        yield Text(line, overflow="fold")
