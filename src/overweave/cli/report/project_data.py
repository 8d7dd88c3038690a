"""What `data` prints."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.text import Text

from overweave.agent.model.data_keys import (
    PATH,
    parse_key,
)
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_size, format_time
from overweave.projects.data.listing import (
    IN_USE,
    MISSING,
    ONLY,
    OUTDATED_STATES,
    RESCUED,
    UNFINISHED,
    UNKNOWN,
    DataRow,
)

from .terminal import create_plain_table

STYLES = {IN_USE: "", MISSING: "red", UNKNOWN: "red", UNFINISHED: "yellow", ONLY: "yellow", RESCUED: "yellow"}
MAX_HINT_LENGTH = 5000
"""A path that is cut off can't be typed."""


def _name_data(row: DataRow) -> str:
    """Return a volume's name, or else the path."""
    key = parse_key(row.key)
    if key.kind == PATH:
        return row.path or key.path
    volume = key.volume or f"anonymous, at {key.target}"
    folder = row.path.rpartition("/")[2]
    return f"{volume} ({folder.removeprefix('_data.')})" if folder.startswith("_data.") else volume


def render_data(rows: Sequence[DataRow]) -> RenderableType:
    if not rows:
        return Text("no data: no project that `up` has started has a volume or a writable path")
    return Group(_DataTable(rows), *_render_remarks(rows), *render_kept(rows))


@frozen
class _DataTable:
    """The copies as a table, or on two lines each if the table would break a path."""

    rows: Sequence[DataRow]

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        has_several = len({row.project for row in self.rows}) > 1
        table, lines = create_plain_table("service", "host", "data", "size", "state"), list[Text]()
        for row in self.rows:
            services = f"{row.project}/" * has_several + (", ".join(row.services) or "-")
            name, size, style = _name_data(row), format_size(row.size), STYLES.get(row.state, "dim")
            cells = (services, row.host, name, size, row.state)
            table.add_row(*(Text(to_safe_line(cell)) for cell in cells), style=style)
            lines.append(Text(to_safe_line(f"{services} on {row.host}: {size}, {row.state}"), style))
            lines.append(Text(f"  {to_safe_line(name)}", style))
        needed = console.measure(table, options=options.update_width(MAX_HINT_LENGTH)).maximum
        yield table if needed <= options.max_width else Group(*lines)


def _render_remarks(rows: Sequence[DataRow]) -> Iterator[Text]:
    """Yield what has happened to each missing copy, and how old the outdated ones are."""
    for row in rows:
        subject = f"{_name_data(row)} on {row.host}"
        if row.loss:
            yield Text(to_safe_line(f"{subject} {row.loss}"), style="red")
        elif row.current_until and row.state == RESCUED:
            what = (
                f"what {row.services[0]} had written into its container by {format_time(row.current_until)}"
            )
            yield Text(to_safe_line(f"{row.address} may be the only copy of {what}", MAX_HINT_LENGTH))
        elif row.current_until and row.state in OUTDATED_STATES:
            date = format_time(row.current_until)
            yield Text(to_safe_line(f"{subject} lacks what was written since {date}"), style="dim")


def render_kept(rows: Sequence[DataRow]) -> Iterator[Text]:
    """Yield a line for each outdated copy that --prune leaves, and the way to remove it all the same."""
    for row in rows:
        if row.kept_because and row.state in OUTDATED_STATES:
            yield Text(to_safe_line(f"--prune keeps {_name_data(row)} on {row.host}: {row.kept_because}"))
            if row.can_be_discarded:
                words = f"--prune --discard {shlex.quote(row.address)}"
                yield Text(to_safe_line(f"  -> `{words}` deletes it for good", MAX_HINT_LENGTH))
