"""The matrix of `fab watch`: a row for each host, with what it has measured towards the others. Pure.

Cells have words if these fit, or else a single character. Rows and columns that don't fit are those of the
hosts with the least trouble.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from enum import Enum

from rich.cells import cell_len
from rich.text import Text

from overweave.agent.records import KINDS, Result
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.watch.board import NOT_HEALTHY, Row, View

from .matrix import BAD, CORNER, GOOD, NAME, ODD

STATE = len("  FAILED egress")
"""The room that the last column gets at least."""


class Cell(Enum):
    """One character, a word, and a style. Only the last round is green or red: a host of a large fleet probes
    a few others in each."""

    OK = "o", "ok", GOOD
    FAILS = "X", "FAILED", BAD
    WAS_OK = ".", "was ok", "dim"
    WAS_RED = "x", "was red", ODD
    UNKNOWN = "?", "unknown", ODD
    NOT_PROBED = " ", "", ""
    OWN = "-", "-", "dim"


WORD = max(len(cell.value[1]) for cell in Cell)


def matrix(view: View, width: int, height: int) -> list[Text]:
    """At most ``height`` lines; none if it has no room for a host. The last column may be too wide. The
    others stay where they are when a cell changes."""
    names = [one_line(row.name, NAME) for row in view.rows]
    widths = [max(map(cell_len, (CORNER, *names))), *(max(WORD, cell_len(name)) for name in names)]
    for details in (["containers", "by".ljust(WORD)], []):
        columns = [size + 2 for size in (*widths, *map(len, details))]
        if len(names) < height and sum(columns) + STATE - 2 <= width:
            heads = (Text(head, "bold") for head in (CORNER, *names, *details, "state"))
            rows = (_words(row, view, details=bool(details)) for row in view.rows)
            return [_padded([*texts], columns) for texts in (heads, *rows)]
    return list(_with_marks(view, width, height))


def _cells(row: Row, targets: Sequence[str]) -> Iterator[Cell]:
    peers = {peer: (when, ok) for peer, when, ok in row.state.peers} if row.state else {}
    for target in targets:
        when, ok = peers.get(target, (0, True))
        is_current = row.state and when == row.state.time
        if target == row.name and (ok or not is_current):
            yield Cell.OWN
        elif target not in peers:
            yield Cell.UNKNOWN if row.problem else Cell.NOT_PROBED
        elif is_current:
            yield Cell.OK if ok else Cell.FAILS
        else:
            yield Cell.WAS_OK if ok else Cell.WAS_RED


def _state(row: Row) -> Text:
    """Egress and ports have no cells, and show only here."""
    if not row.state:
        return Text("NO RESULT", BAD) if row.problem else Text("waiting", "dim")
    if row.state.why:
        kinds = ", ".join(dict.fromkeys(_kind(result) for result in row.state.failed))
        return Text(f"FAILED {kinds}".rstrip(), BAD)
    return Text("healthy", GOOD) if row.state.containers else Text("empty", "dim")


def _kind(result: Result) -> str:
    """The monitor's own checks have kinds that say little."""
    return result.kind if result.kind in KINDS else one_line(result.check, NAME)


def _words(row: Row, view: View, *, details: bool) -> Iterator[Text]:
    yield Text(one_line(row.name, NAME), "bold")
    yield from (Text(*cell.value[1:]) for cell in _cells(row, [other.name for other in view.rows]))
    if details:
        yield Text(str(row.state.containers) if row.state else "")
        yield Text(row.source or "")
    yield _state(row)


def _padded(texts: Sequence[Text], columns: Sequence[int]) -> Text:
    cells = (Text.assemble(t, " " * (size - t.cell_len)) for t, size in zip(texts, columns, strict=False))
    return Text.assemble(*cells, texts[-1])


def _with_marks(view: View, width: int, height: int) -> Iterator[Text]:
    numbers = {row.name: number for number, row in enumerate(view.rows, 1)}
    digits = len(str(len(numbers)))
    margin = max(len(CORNER), digits + 1 + max(cell_len(one_line(name, NAME)) for name in numbers)) + 1
    room = height - digits - 1
    room -= len(numbers) > room or 2 * len(numbers) > width - margin - STATE
    worst = _worst_first(view)
    sources = set(worst[: max(0, room)])
    targets = sorted(worst[: max(0, (width - margin - STATE) // 2)], key=numbers.__getitem__)
    if not sources:
        return
    for digit in range(digits):
        heads = " ".join(f"{numbers[name]:>{digits}}"[digit] for name in targets)
        yield Text(f"{CORNER if digit == digits - 1 else '':<{margin}}{heads}", "bold")
    met = set()
    for row in (row for row in view.rows if row.name in sources):
        line = Text.assemble((f"{numbers[row.name]:>{digits}} ", "bold"), one_line(row.name, NAME))
        line.append(" " * (margin - line.cell_len))
        for cell in _cells(row, targets):
            met.add(cell)
            line.append(cell.value[0], cell.value[2]).append(" ")
        yield line.append(" ").append(_state(row))
    legend = (
        f"{cell.value[0]} {cell.value[1]}" for cell in Cell if cell in met - {Cell.OWN, Cell.NOT_PROBED}
    )
    yield Text("   ".join((*legend, "blank: not probed")), "dim")
    if len(sources) < len(numbers) or len(targets) < len(numbers):
        yield _left_out([row for row in view.rows if row.name not in sources], len(numbers) - len(targets))


def _worst_first(view: View) -> list[str]:
    trouble: Counter[str] = Counter()
    for row in view.rows:
        trouble[row.name] += 3 * len(view.rows) if row.problem else len(view.rows) * bool(row.why)
        for peer, when, ok in row.state.peers if row.state and row.why else ():
            if not ok and row.state and when == row.state.time:
                trouble.update((row.name, peer))
    return sorted((row.name for row in view.rows), key=lambda name: -trouble[name])


def _left_out(rows: Sequence[Row], columns: int) -> Text:
    counts = Counter(NOT_HEALTHY if row.why else _state(row).plain for row in rows)
    states = ", ".join(f"{count} {word}" for word, count in sorted(counts.items()))
    parts = [f"{counted(len(rows), 'row')} ({states})"] * bool(rows) + [counted(columns, "column")] * bool(
        columns
    )
    return Text(f"no room for {' and '.join(parts)}", ODD if NOT_HEALTHY in counts else "dim")
