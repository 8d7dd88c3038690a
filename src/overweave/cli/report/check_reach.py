"""The matrix of who reaches whom under a policy, for people. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import accumulate

from rich.cells import cell_len
from rich.text import Text

from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.check.reach import Cell, Group, Reach

from .matrix import BAD, CORNER, GOOD
from .summed_up import in_json

TITLE = "Who reaches whom, at which TCP ports"
OPEN, CLOSED, FAILED = "open", "closed", "failed"
STYLES = {OPEN: GOOD, CLOSED: "dim", FAILED: BAD, "": ""}
LEGEND = {"all": "no probed port is forbidden", "-": "closed", "": "not probed"}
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


def legend(met: Collection[str]) -> list[str]:
    return [f"{mark or 'blank'}: {what}" for mark, what in LEGEND.items() if mark in met]


def title(group: Group) -> str:
    return one_line(group.name, NAME) + f" ({len(group.containers)})" * bool(group.containers)


def worst_first(reach: Reach) -> list[Group]:
    """The groups that are shown."""
    trouble = Counter(name for cell in reach.cells if cell.failed for name in (cell.source, cell.target))
    return sorted(reach.groups, key=lambda group: -trouble[group.name])[:MOST_GROUPS]


def lines(reach: Reach, width: int) -> Iterator[Text]:
    """Columns have the groups' names if these fit, or else their numbers. If even those don't, the columns
    with failures stay."""
    cells = {(cell.source, cell.target): cell for cell in reach.cells}
    worst = worst_first(reach)
    rows = [group for group in reach.groups if group in worst]
    said = {(a, b): words(cells.get((a.name, b.name))) for a in rows for b in rows}
    for numbered in (False, True):
        labels = {g: f"{n:>{len(str(len(rows)))}} " * numbered + title(g) for n, g in enumerate(rows, 1)}
        heads = {g: str(n) if numbered else one_line(g.name, NAME) for n, g in enumerate(rows, 1)}
        margin = max(map(cell_len, (CORNER, *labels.values())))
        sizes = {b: GAP + max(cell_len(heads[b]), *(len(said[a, b][0]) for a in rows)) for b in worst}
        fitting = sum(margin + used <= width for used in accumulate(sizes.values()))
        if fitting == len(rows):
            break
    columns = [group for group in rows if group in worst[:fitting]]

    def line(label: Text, texts: Sequence[Text]) -> Text:
        label.align("left", margin)
        for group, text in zip(columns, texts, strict=True):
            label.append(" " * GAP).append(text).append(" " * (sizes[group] - GAP - text.cell_len))
        label.rstrip()
        return label

    yield Text(TITLE, "bold")
    yield line(Text.assemble((CORNER, "dim")), [Text(heads[group], "bold") for group in columns])
    for a in rows:
        yield line(Text(labels[a]), [Text(said[a, b][0], STYLES[said[a, b][1]]) for b in columns])
    yield Text("   ".join(legend({said[a, b][0] for a in rows for b in columns})), "dim")
    if left := len(reach.groups) - len(columns):
        yield from in_json(left, f"more columns, of {counted(len(reach.groups), 'group')}")
