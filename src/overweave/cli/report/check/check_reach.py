"""The matrix of who reaches whom under a policy, for people. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from rich.cells import cell_len
from rich.text import Text

from overweave.agent.check.measurements import DISCARD_PORT
from overweave.checks.check.reach import ReachCell, ReachGroup, ReachMatrix
from overweave.cli.report.proof.matrix import BAD_STYLE, CORNER_LABEL, GOOD_STYLE
from overweave.cli.report.truncation import render_json_only_count
from overweave.core.printable import to_safe_line

TITLE = "Who reaches whom, at which TCP ports"
OPEN, CLOSED, FAILED = "open", "closed", "failed"
STYLES = {OPEN: GOOD_STYLE, CLOSED: "dim", FAILED: BAD_STYLE, "": ""}
LEGEND = {"all": "each probed port", "-": "none", str(DISCARD_PORT): "any other port", "": "not probed"}
MAX_GROUPS, MAX_PORTS, MAX_NAME_LENGTH, COLUMN_GAP = 30, 3, 40, 2


def describe_cell(cell: ReachCell | None) -> tuple[str, str]:
    """Return the text and the state (open, closed or failed) that show at which ports one container group
    reaches another."""
    if cell is None:
        return "", ""
    if cell.failed:
        return (
            f"HOLE {_format_ports(cell.holes)}" if cell.holes else f"BLOCKED {_format_ports(cell.blocked)}"
        ), FAILED
    if not cell.open:
        return "-", CLOSED
    return (_format_ports(cell.open) if cell.closed else "all"), OPEN


def _format_ports(ports: Sequence[int]) -> str:
    return ",".join(map(str, ports[:MAX_PORTS])) + (",…" if len(ports) > MAX_PORTS else "")


def build_legend(cells: Iterable[str]) -> list[str]:
    """Return a legend line for each symbol that occurs in these cell texts of the reachability matrix."""
    used_marks = {word for cell in cells for word in re.split("[ ,]", cell)}
    return [f"{mark or 'blank'}: {meaning}" for mark, meaning in LEGEND.items() if mark in used_marks]


def format_group_title(group: ReachGroup) -> str:
    """Return a container group's name with its number of containers, as a row label."""
    return to_safe_line(group.name, MAX_NAME_LENGTH) + (
        f" ({len(group.containers)})" if group.containers else ""
    )


def select_worst_groups(reach: ReachMatrix) -> list[ReachGroup]:
    """Return the container groups to show in the reachability matrix, those with the most policy violations
    first."""
    failure_counts = Counter(
        name for cell in reach.cells if cell.failed for name in (cell.source, cell.target)
    )
    return sorted(reach.groups, key=lambda group: -failure_counts[group.name])[:MAX_GROUPS]


def build_cell_table(reach: ReachMatrix) -> dict[ReachGroup, dict[ReachGroup, tuple[str, str]]]:
    """Return the text and the state of each shown cell of the reachability matrix, by source group and target
    group."""
    cells, shown = {(cell.source, cell.target): cell for cell in reach.cells}, select_worst_groups(reach)
    groups = [group for group in reach.groups if group in shown]
    return {a: {b: describe_cell(cells.get((a.name, b.name))) for b in groups} for a in groups}


def render_reach_matrix(reach: ReachMatrix, width: int) -> Iterator[Text]:
    """Yield the lines of the table that shows which container groups reach each other, fitted to ``width``.

    If the names don't fit, numbers replace them, first for the columns and then for the rows. As a last
    resort, columns are left out.
    """
    rows, worst = build_cell_table(reach), select_worst_groups(reach)
    names = {group: to_safe_line(group.name, MAX_NAME_LENGTH) for group in rows}
    numbers = {group: str(number) for number, group in enumerate(rows, 1)}
    titles = {group: format_group_title(group) for group in rows}
    numbered_titles = {group: f"{numbers[group]:>{len(str(len(rows)))}} {titles[group]}" for group in rows}
    for labels, headers in ((titles, names), (numbered_titles, numbers), (numbers, numbers)):
        margin = max(map(cell_len, (CORNER_LABEL, *labels.values())))
        column_widths = {
            b: COLUMN_GAP + max(cell_len(headers[b]), *(len(row[b][0]) for row in rows.values()))
            for b in worst
        }
        fitting = sum(margin + used <= width for used in accumulate(column_widths.values()))
        if fitting == len(rows):
            break
    columns = [group for group in rows if group in worst[:fitting]]

    def render_row(label: tuple[str, str], cells: Iterable[tuple[str, str]]) -> Text:
        """Render one table row, padded to the column widths. The label and each cell are (text, style)."""
        row_text = Text.assemble(label, " " * (margin - cell_len(label[0])))
        for group, (text, style) in zip(columns, cells, strict=True):
            row_text.append(" " * COLUMN_GAP).append(text, style).append(
                " " * (column_widths[group] - COLUMN_GAP - cell_len(text))
            )
        row_text.rstrip()
        return row_text

    yield Text(TITLE, "bold")
    yield from map(Text, numbered_titles.values() if labels is numbers else ())
    yield render_row((CORNER_LABEL, "dim"), ((headers[group], "bold") for group in columns))
    for group, row in rows.items():
        yield render_row((labels[group], ""), ((row[b][0], STYLES[row[b][1]]) for b in columns))
    yield Text("   ".join(build_legend(row[b][0] for row in rows.values() for b in columns)), "dim")
    yield from render_json_only_count(len(reach.groups) - len(columns), "more groups")
