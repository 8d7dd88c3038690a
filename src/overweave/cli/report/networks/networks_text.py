"""The networks of a fleet on a terminal: one table of all."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderableType
from rich.measure import Measurement
from rich.text import Text

from overweave.cli.report.terminal import apply_hanging_indent, create_plain_table
from overweave.cli.report.truncation import format_nodeset
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.traffic.networks.model import NetworkPresence, NetworkRow, NetworksOverview

from .networks_tree import HostTreeRenderer, hides_anchors

MAX_FAULTS = 10
"""The maximum number of faults below the table. All of them are in --json, and --tree shows them in their
places."""
COLUMNS = ("network", "driver", "scope", "subnets", "VNI", "flags", "endpoints")
COLUMN_GAP = 2
"""The spaces between two columns of a `create_plain_table`."""
UNREPORTED = "?"
"""Shown for what no engine reported."""


@frozen
class NetworksReport:
    """A renderable of the networks' table or trees, their faults, and the hosts that did not report
    everything.

    The output is ASCII if the terminal supports nothing else.
    """

    result: NetworksOverview
    tree: bool

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> Iterator[RenderableType]:
        def replace_unencodable(words: str) -> str:
            # A container may have any name.
            return words.encode("ascii", "replace").decode() if options.ascii_only else words

        yield apply_hanging_indent(self._render_parts(replace_unencodable, options.max_width))

    def _render_parts(self, sanitise: Callable[[str], str], width: int) -> Iterator[RenderableType]:
        """Yield the networks' table or trees, then the hosts' problems, the notes and the faults."""
        result = self.result
        if self.tree:
            yield from (HostTreeRenderer(tree, result.names, sanitise).tree() for tree in result.trees or ())
        elif result.rows:
            yield _render_networks_table(result, sanitise, width)
        else:
            yield Text("no host reported a network")
        for name, problems in result.problems.items():
            yield Text.assemble((f"{name}: ", "bold"), (sanitise("; ".join(problems)), "red"))
        for note in result.notes:
            yield Text(sanitise(f"note: {note}"), style="yellow")
        if result.wrong:
            # The trees show each fault in its place.
            for name, fault in () if self.tree else result.wrong[:MAX_FAULTS]:
                yield Text(sanitise(f"BROKEN: {name}: {fault}"), style="bold red")
            count = len(result.wrong)
            subject = "1 thing is not as it" if count == 1 else f"{count} things are not as they"
            yield Text(f"{subject} should be: `overweave doctor` looks for the cause", style="bold red")


def render_networks(result: NetworksOverview, *, tree: bool) -> RenderableType:
    return NetworksReport(result, tree)


def _render_networks_table(
    result: NetworksOverview, sanitise: Callable[[str], str], width: int
) -> RenderableType:
    """Render the networks as a table, or as a list if the table would have to break a name or an address."""
    rows = [[sanitise(cell) for cell in _format_row_cells(row)] for row in result.rows]
    widths = _fit_column_widths(
        list(zip(COLUMNS, *rows, strict=True)), width - COLUMN_GAP * (len(COLUMNS) - 1)
    )
    if widths is None:
        return Group(*(line for row in rows for line in _render_list_entry(*row)))
    table = create_plain_table(*COLUMNS)
    for column, column_width in zip(table.columns, widths, strict=True):
        column.width = column_width
    for row, (name, *cells, _) in zip(result.rows, rows, strict=True):
        table.add_row(
            Text(name, style="bold"),
            *cells,
            _CommaSeparatedCell([sanitise(piece) for piece in format_endpoint_counts(row)]),
        )
    return table


def _format_row_cells(row: NetworkRow) -> tuple[str, ...]:
    return (
        row.name,
        row.driver or UNREPORTED,
        row.scope or UNREPORTED,
        _format_value_by_host(row, lambda presence: ", ".join(presence.subnets)) or "-",
        _format_value_by_host(row, lambda presence: ", ".join(map(str, presence.vnis))) or "-",
        ", ".join(row.flags) or "-",
        ", ".join(format_endpoint_counts(row)),
    )


def _fit_column_widths(columns: Sequence[Sequence[str]], available_width: int) -> list[int] | None:
    """Return column widths that fit into ``available_width``, or None if that is impossible.

    The widest columns shrink first, as in Rich, but never below their longest word.
    """
    min_widths = [max(map(cell_len, " ".join(cells).split())) for cells in columns]
    if sum(min_widths) > available_width:
        return None
    widths = [max(map(cell_len, "\n".join(cells).splitlines())) for cells in columns]
    for _ in range(sum(widths) - available_width):
        widths[max((n for n in range(len(widths)) if widths[n] > min_widths[n]), key=widths.__getitem__)] -= 1
    return widths


def _render_list_entry(name: str, driver: str, scope: str, *other_cells: str) -> tuple[Text, Text]:
    """Render one network as two lines, for terminals too narrow for the table."""
    values = (
        f"{title}: {'; '.join(cell.splitlines())}"
        for title, cell in zip(COLUMNS[3:], other_cells, strict=True)
        if cell != "-"
    )
    return Text.assemble((name, "bold"), f" ({driver}, {scope})"), Text(f"  {'; '.join(values)}")


def _format_value_by_host(row: NetworkRow, format_value: Callable[[NetworkPresence], str]) -> str:
    """Format one attribute of a network, such as its subnets: once if all hosts agree, or else each value
    with its hosts."""
    by_value = group_by_key(
        (text, name) for name, presence in row.hosts.items() if (text := format_value(presence))
    )
    if len(by_value) < 2:
        return "".join(by_value)
    return "\n".join(f"{text} {format_nodeset(hosts)}" for text, hosts in by_value.items())


def format_endpoint_counts(row: NetworkRow) -> list[str]:
    """Describe how many endpoints each host has, highest first. Hosts with the same number are shown
    together."""
    counts = group_by_key(
        (-1 if presence.endpoints is None else presence.endpoints - presence.anchors * hides_anchors(), name)
        for name, presence in row.hosts.items()
    )
    parts = [
        f"{UNREPORTED if n < 0 else n} on {format_nodeset(hosts)}"
        for n, hosts in sorted(counts.items(), reverse=True)
    ]
    if row.elsewhere:
        parts.append(f"{len(row.elsewhere)} elsewhere")
    return parts


class _CommaSeparatedCell:
    """A table cell of several pieces, whose lines break only between pieces."""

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
