"""The matrix of who reaches whom under a policy, for people. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from rich.cells import cell_len
from rich.text import Text

from overweave.agent.measurements import DISCARD
from overweave.core.printable import one_line
from overweave.overlay.check.reach import Cell, Group, Reach

from .matrix import BAD, CORNER, GOOD
from .summed_up import in_json

TITLE = "Who reaches whom, at which TCP ports"
OPEN, CLOSED, FAILED = "open", "closed", "failed"
STYLES = {OPEN: GOOD, CLOSED: "dim", FAILED: BAD, "": ""}
LEGEND = {"all": "each probed port", "-": "none", str(DISCARD): "any other port", "": "not probed"}
MOST_GROUPS, MOST_PORTS, NAME, GAP = 30, 3, 40, 2


def words(cell: Cell | None) -> tuple[str, str]:
    """What a cell says, and its state."""
    if cell is None:
        return "", ""
    if cell.failed:
        return (f"HOLE {_ports(cell.holes)}" if cell.holes else f"BLOCKED {_ports(cell.blocked)}"), FAILED
    if not cell.open:
        return "-", CLOSED
    return (_ports(cell.open) if cell.closed else "all"), OPEN


def _ports(ports: Sequence[int]) -> str:
    return ",".join(map(str, ports[:MOST_PORTS])) + ",…" * (len(ports) > MOST_PORTS)


def legend(cells: Iterable[str]) -> list[str]:
    met = {word for cell in cells for word in re.split("[ ,]", cell)}
    return [f"{mark or 'blank'}: {what}" for mark, what in LEGEND.items() if mark in met]


def title(group: Group) -> str:
    return one_line(group.name, NAME) + f" ({len(group.containers)})" * bool(group.containers)


def worst_first(reach: Reach) -> list[Group]:
    """The groups that are shown."""
    trouble = Counter(name for cell in reach.cells if cell.failed for name in (cell.source, cell.target))
    return sorted(reach.groups, key=lambda group: -trouble[group.name])[:MOST_GROUPS]


def table(reach: Reach) -> dict[Group, dict[Group, tuple[str, str]]]:
    """The `words` of the cells that are shown, by row and column."""
    cells, shown = {(cell.source, cell.target): cell for cell in reach.cells}, worst_first(reach)
    groups = [group for group in reach.groups if group in shown]
    return {a: {b: words(cells.get((a.name, b.name))) for b in groups} for a in groups}


def lines(reach: Reach, width: int) -> Iterator[Text]:
    """Where names don't fit, the columns get numbers, and then the rows. At last, columns are left out."""
    rows, worst = table(reach), worst_first(reach)
    names = {group: one_line(group.name, NAME) for group in rows}
    numbers = {group: str(number) for number, group in enumerate(rows, 1)}
    titles = {group: title(group) for group in rows}
    both = {group: f"{numbers[group]:>{len(str(len(rows)))}} {titles[group]}" for group in rows}
    for labels, heads in ((titles, names), (both, numbers), (numbers, numbers)):
        margin = max(map(cell_len, (CORNER, *labels.values())))
        sizes = {b: GAP + max(cell_len(heads[b]), *(len(row[b][0]) for row in rows.values())) for b in worst}
        fitting = sum(margin + used <= width for used in accumulate(sizes.values()))
        if fitting == len(rows):
            break
    columns = [group for group in rows if group in worst[:fitting]]

    def line(label: tuple[str, str], cells: Iterable[tuple[str, str]]) -> Text:
        whole = Text.assemble(label, " " * (margin - cell_len(label[0])))
        for group, (text, style) in zip(columns, cells, strict=True):
            whole.append(" " * GAP).append(text, style).append(" " * (sizes[group] - GAP - cell_len(text)))
        whole.rstrip()
        return whole

    yield Text(TITLE, "bold")
    yield from map(Text, both.values() if labels is numbers else ())
    yield line((CORNER, "dim"), ((heads[group], "bold") for group in columns))
    for group, row in rows.items():
        yield line((labels[group], ""), ((row[b][0], STYLES[row[b][1]]) for b in columns))
    yield Text("   ".join(legend(row[b][0] for row in rows.values() for b in columns)), "dim")
    yield from in_json(len(reach.groups) - len(columns), "more groups")
