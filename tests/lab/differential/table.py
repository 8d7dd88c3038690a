"""Reads the table of differences in docs/reference/differences.md."""

from __future__ import annotations

from tests.lab.bed import CHECKOUT

PAGE = CHECKOUT / "docs/reference/differences.md"
HEADING = "## Differences from one host"
BRIDGE = "one bridge"
BACKENDS = ("routed", "swarm")
SAME = "same"
OBSERVED = {
    "the other network's container": "early-twin@early",
    "the overlay's container": "shared-twin",
    "the new name and the aliases": "new-name kept-alias",
    "resolves": "prosody",
    "no request fails": "0 of 36 fail",
    "admitted": "client",
    "visible": "02:00:00:12:34:56",
    "one master": "1 of 2",
    "two masters": "2 of 2",
}
"""The table's words for values that mean something only in their scenario."""


def read_rows() -> list[dict[str, str]]:
    """Return the cells of each row by their column."""
    _, section = PAGE.read_text().split(HEADING)
    lines = [line for line in section.splitlines() if line.startswith("| ")]
    header, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return [dict(zip(header, row, strict=True)) for row in rows]


def read_column(column: str) -> dict[str, str]:
    """Return the values in a column by the name of their observation, except those that are as on a bridge.

    A row may name several observations, with semicolons between them.
    """
    rows = (row for row in read_rows() if row[column] != SAME)
    return {what: OBSERVED.get(row[column], row[column]) for row in rows for what in row["case"].split("; ")}
