"""The matrix of `overweave watch`: a row for each host, with what it has measured towards the others. Pure.

Cells have words if these fit, or else a single character. Rows and columns that don't fit are those of the
hosts with the least trouble.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from enum import Enum

from rich.cells import cell_len
from rich.text import Text

from overweave.agent.model.records import KINDS, Result
from overweave.checks.watch.board import NOT_HEALTHY, FleetView, WatchedHost
from overweave.cli.report.proof.matrix import (
    BAD_STYLE,
    CORNER_LABEL,
    GOOD_STYLE,
    MAX_NAME_LENGTH,
    WARNING_STYLE,
)
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count

MIN_STATE_WIDTH = len("  FAILED egress")
"""The minimum width of the last column."""


class WatchCell(Enum):
    """The state of one host's probes to another in the grid of `overweave watch`, with its character, word
    and style.

    Only the latest round's results count as OK or FAILS, older ones as WAS_OK or WAS_RED: in a large fleet, a
    host probes only a few others in each round.
    """

    OK = "o", "ok", GOOD_STYLE
    FAILS = "X", "FAILED", BAD_STYLE
    WAS_OK = ".", "was ok", "dim"
    WAS_RED = "x", "was red", WARNING_STYLE
    UNKNOWN = "?", "unknown", WARNING_STYLE
    NOT_PROBED = " ", "", ""
    OWN = "-", "-", "dim"


WORD_WIDTH = max(len(cell.value[1]) for cell in WatchCell)


def render_watch_matrix(view: FleetView, width: int, height: int) -> list[Text]:
    """Render the grid of host-to-host probe results in at most ``height`` lines; no lines if not even one
    host fits.

    Columns have fixed widths, so they don't shift when a result changes. Only the last, the host's overall
    state, may run past ``width``.
    """
    names = [to_safe_line(row.name, MAX_NAME_LENGTH) for row in view.rows]
    widths = [
        max(map(cell_len, (CORNER_LABEL, *names))),
        *(max(WORD_WIDTH, cell_len(name)) for name in names),
    ]
    for details in (["containers", "by".ljust(WORD_WIDTH)], []):
        columns = [size + 2 for size in (*widths, *map(len, details))]
        if len(names) < height and sum(columns) + MIN_STATE_WIDTH - 2 <= width:
            headers = (Text(head, "bold") for head in (CORNER_LABEL, *names, *details, "state"))
            rows = (_render_word_row(row, view, details=bool(details)) for row in view.rows)
            return [_pad_to_columns([*texts], columns) for texts in (headers, *rows)]
    return list(_render_compact_matrix(view, width, height))


def _compute_row_cells(row: WatchedHost, targets: Sequence[str]) -> Iterator[WatchCell]:
    """Yield the state of this host's probes to each target host."""
    peers = {peer: (probed_at, ok) for peer, probed_at, ok in row.state.peers} if row.state else {}
    for target in targets:
        probed_at, ok = peers.get(target, (0, True))
        is_current = row.state and probed_at == row.state.time
        if target == row.name and (ok or not is_current):
            yield WatchCell.OWN
        elif target not in peers:
            yield WatchCell.UNKNOWN if row.problem else WatchCell.NOT_PROBED
        elif is_current:
            yield WatchCell.OK if ok else WatchCell.FAILS
        else:
            yield WatchCell.WAS_OK if ok else WatchCell.WAS_RED


def _render_host_state(row: WatchedHost) -> Text:
    """Render a host's overall health for the last column of the `overweave watch` grid. Only this column
    shows failed egress and port probes."""
    if not row.state:
        return Text("NO RESULT", BAD_STYLE) if row.problem else Text("waiting", "dim")
    if row.state.why:
        kinds = ", ".join(dict.fromkeys(_format_failure_kind(result) for result in row.state.failed))
        return Text(f"FAILED {kinds}".rstrip(), BAD_STYLE)
    return Text("healthy", GOOD_STYLE) if row.state.containers else Text("empty", "dim")


def _format_failure_kind(result: Result) -> str:
    """Return a short label for a failed probe: its category, such as egress.

    The monitor's own checks are labelled by name, because their categories say little.
    """
    return result.kind if result.kind in KINDS else to_safe_line(result.check, MAX_NAME_LENGTH)


def _render_word_row(row: WatchedHost, view: FleetView, *, details: bool) -> Iterator[Text]:
    """Yield the cells of a host's grid row, with a status word for each target host.

    ``details`` adds the host's container count, and whether its monitor service or `overweave watch` ran the
    probes.
    """
    yield Text(to_safe_line(row.name, MAX_NAME_LENGTH), "bold")
    yield from (
        Text(*cell.value[1:]) for cell in _compute_row_cells(row, [other.name for other in view.rows])
    )
    if details:
        yield Text(str(row.state.containers - row.state.anchors) if row.state else "")
        yield Text(row.source or "")
    yield _render_host_state(row)


def _pad_to_columns(texts: Sequence[Text], column_widths: Sequence[int]) -> Text:
    cells = (
        Text.assemble(t, " " * (size - t.cell_len)) for t, size in zip(texts, column_widths, strict=False)
    )
    return Text.assemble(*cells, texts[-1])


def _render_compact_matrix(view: FleetView, width: int, height: int) -> Iterator[Text]:
    """Render the grid with one character for each host pair, keeping the least healthy hosts if not all
    fit."""
    numbers = {row.name: number for number, row in enumerate(view.rows, 1)}
    digits = len(str(len(numbers)))
    margin = (
        max(
            len(CORNER_LABEL),
            digits + 1 + max(cell_len(to_safe_line(name, MAX_NAME_LENGTH)) for name in numbers),
        )
        + 1
    )
    max_rows = height - digits - 1
    max_rows -= len(numbers) > max_rows or 2 * len(numbers) > width - margin - MIN_STATE_WIDTH
    worst = _rank_hosts_worst_first(view)
    sources = set(worst[: max(0, max_rows)])
    targets = sorted(worst[: max(0, (width - margin - MIN_STATE_WIDTH) // 2)], key=numbers.__getitem__)
    if not sources:
        return
    for digit in range(digits):
        header = " ".join(f"{numbers[name]:>{digits}}"[digit] for name in targets)
        yield Text(f"{CORNER_LABEL if digit == digits - 1 else '':<{margin}}{header}", "bold")
    shown_cells = set()
    for row in (row for row in view.rows if row.name in sources):
        line = Text.assemble(
            (f"{numbers[row.name]:>{digits}} ", "bold"), to_safe_line(row.name, MAX_NAME_LENGTH)
        )
        line.append(" " * (margin - line.cell_len))
        for cell in _compute_row_cells(row, targets):
            shown_cells.add(cell)
            line.append(cell.value[0], cell.value[2]).append(" ")
        yield line.append(" ").append(_render_host_state(row))
    legend = (
        f"{cell.value[0]} {cell.value[1]}"
        for cell in WatchCell
        if cell in shown_cells - {WatchCell.OWN, WatchCell.NOT_PROBED}
    )
    yield Text("   ".join((*legend, "blank: not probed")), "dim")
    if len(sources) < len(numbers) or len(targets) < len(numbers):
        yield _render_omitted_note(
            [row for row in view.rows if row.name not in sources], len(numbers) - len(targets)
        )


def _rank_hosts_worst_first(view: FleetView) -> list[str]:
    trouble: Counter[str] = Counter()
    for row in view.rows:
        trouble[row.name] += 3 * len(view.rows) if row.problem else (len(view.rows) if row.why else 0)
        for peer, probed_at, ok in row.state.peers if row.state and row.why else ():
            if not ok and row.state and probed_at == row.state.time:
                trouble.update((row.name, peer))
    return sorted((row.name for row in view.rows), key=lambda name: -trouble[name])


def _render_omitted_note(rows: Sequence[WatchedHost], columns: int) -> Text:
    """Render the line that counts the grid's rows and columns that did not fit on the screen."""
    counts = Counter(NOT_HEALTHY if row.why else _render_host_state(row).plain for row in rows)
    states = ", ".join(f"{count} {word}" for word, count in sorted(counts.items()))
    parts = ([f"{format_count(len(rows), 'row')} ({states})"] if rows else []) + (
        [format_count(columns, "column")] if columns else []
    )
    return Text(f"no room for {' and '.join(parts)}", WARNING_STYLE if NOT_HEALTHY in counts else "dim")
