"""`overweave watch` for people: lines that fit a screen of any size. Pure."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from rich.text import Text

from overweave.agent.model.records import FAILED, PLACEMENT, REMOTE_PORT, VISITS, Result
from overweave.checks.watch.board import Event, EventLevel, FleetView, SampleSource
from overweave.cli.report.proof.matrix import BAD_STYLE, GOOD_STYLE, MAX_NAME_LENGTH, WARNING_STYLE
from overweave.cli.report.truncation import format_host_ranges
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_count

from .watch_matrix import render_watch_matrix

STYLES = {EventLevel.ERROR: "red", EventLevel.WARNING: WARNING_STYLE, EventLevel.NOTICE: GOOD_STYLE}
FLEET_LABEL = "fleet"
UNLIMITED = 1 << 30
KEY_HELP = "q quits, j and k scroll the changes"
LabelledText = tuple[Text, str]
"""A label, and the text after it."""


def render_watch_screen(view: FleetView, width: int, height: int, scroll_offset: int = 0) -> list[Text]:
    """Render the live screen of `overweave watch` in exactly ``height`` lines.

    Events are listed newest first; ``scroll_offset`` is how many of them the user has scrolled past.
    """
    head, entries = _render_verdict(view, width), list(_list_failure_entries(view))
    failing = [line for entry in entries[:height] for line in _wrap_entry(entry, width)]
    events = view.events[max(0, len(view.events) - scroll_offset - height) : len(view.events) - scroll_offset]
    changed = [
        line for event in reversed(events) for line in _wrap_entry(_event_to_entry(event, view), width)
    ]
    # Each part has a blank line before it, and the last two a heading.
    available_height = height - len(head) - 1
    failures_height = min(len(failing) + 2, available_height // 3) if failing else 0
    changes_height = min(len(changed) + 2, available_height // 4) if changed else 0
    lines = _render_section(
        "", render_watch_matrix(view, width, available_height - failures_height - changes_height - 1)
    )
    spare = available_height - len(lines) - changes_height
    failures_height = max(failures_height, min(spare, (spare + changes_height) * 3 // 5))
    lines += _render_section("Failing now", _fit_entries(entries, failing, width, failures_height - 2))
    title = f"Changes, without the newest {scroll_offset}" if scroll_offset else "Changes, newest first"
    lines += _render_section(title, changed[: max(0, available_height - len(lines) - 2)])
    lines = [*head, *lines, *[Text()] * height][: max(1, height - 1)]
    return [_truncate_line(line, width) for line in (*lines, _render_footer(view, width))[:height]]


def render_once_report(view: FleetView, width: int) -> list[Text]:
    """Render the output of ``--once``: all changes, the matrix, all failures, and the verdict as the last
    line."""
    events = (_event_to_entry(event, view) for event in view.events if event.host)
    parts = (
        *_render_section("Changes", [label + text for label, text in events]),
        *_render_section(
            "", [_truncate_line(line, width) for line in render_watch_matrix(view, width, UNLIMITED)]
        ),
        *_render_section("Failing now", [label + text for label, text in _list_failure_entries(view)]),
        *_render_section("", _render_verdict(view, UNLIMITED)),
    )
    return list(parts[1:])


def render_event_line(event: Event) -> Text:
    """Render an event as one timestamped line, for a pipe or a file."""
    timestamp = datetime.fromtimestamp(event.time).astimezone().isoformat(timespec="seconds")
    return Text(f"{timestamp} {to_safe_line(event.host) or FLEET_LABEL} {event.text}")


def _render_verdict(view: FleetView, width: int) -> list[Text]:
    style = {True: f"bold {GOOD_STYLE}", False: BAD_STYLE, None: "bold"}[view.healthy]
    return [Text(part, style) for part in textwrap.wrap(view.summary, width, subsequent_indent="  ")]


def _list_failure_entries(view: FleetView) -> Iterator[LabelledText]:
    """Yield (label, text) for the current failures in `overweave watch`: first the hosts that deliver no
    results, then one example of a failed probe for each check and host pair, then the warnings."""
    for problem, hosts in group_by_key((row.problem, row.name) for row in view.rows if row.problem).items():
        yield Text.assemble(("NO RESULT ", BAD_STYLE), (f"{format_host_ranges(hosts)}  ", "bold")), problem
    failed = (result for state in view.states for result in state.failures if result.state == FAILED)
    alike = group_by_key(
        ((r.check == REMOTE_PORT, r.check, r.source_host, _name_target(r)), r) for r in failed
    )
    for (closed, check, _, _), results in sorted(alike.items(), key=lambda item: item[0][:2]):
        # The anchors have the longest names, and matter least to a user.
        first, *rest = sorted(results, key=lambda result: len(result.direction))
        label = Text.assemble(("CLOSED ", WARNING_STYLE) if closed else ("FAILED ", BAD_STYLE))
        others_note = f" (and {len(rest)} more)" if rest else ""
        yield (
            label.append(f"{to_safe_line(check, MAX_NAME_LENGTH)}  ", "bold"),
            to_safe_line(first.line) + others_note,
        )
    for result in (result for state in view.states for result in state.warnings):
        check = f"{to_safe_line(result.check, MAX_NAME_LENGTH)}  "
        yield Text.assemble(("WARNING ", WARNING_STYLE), (check, "bold")), to_safe_line(result.line)


def _name_target(result: Result) -> str:
    """Return what sets a failure apart from the others of its check and host. Each service gets an entry."""
    return result.source_id if result.kind in (PLACEMENT, VISITS) else result.target_host


def _fit_entries(entries: Sequence[LabelledText], wrapped: list[Text], width: int, height: int) -> list[Text]:
    """Return the lines of as many failure entries as fit in ``height``, and a line that counts the rest.
    ``wrapped`` has the entries' already wrapped lines."""
    if len(wrapped) <= height and len(entries) <= height:
        return wrapped
    lines: list[Text] = []
    for shown, entry in enumerate(entries if height > 0 else ()):
        if len(lines) + len(entry_lines := _wrap_entry(entry, width)) >= height:
            rest = f"… and {len(entries) - shown} more" if shown else format_count(len(entries), "failure")
            return [
                *lines,
                Text(f"{rest}: `overweave watch --once` lists all", "dim"),
            ]
        lines += entry_lines
    return lines


def _event_to_entry(event: Event, view: FleetView) -> LabelledText:
    """Split an event into a styled label, with its time and host, and the rest of its text."""
    event_time, today = datetime.fromtimestamp(event.time), datetime.fromtimestamp(view.time).date()
    clock = f"{event_time:%H:%M:%S}" if event_time.date() == today else f"{event_time:%b %d %H:%M:%S}"
    column = min(max(len(FLEET_LABEL), *(len(row.name) for row in view.rows)), MAX_NAME_LENGTH)
    word, colon, rest = event.text.partition(":")
    word, rest = (word + colon, rest) if len(word) <= MAX_NAME_LENGTH else ("", event.text)
    host = f"{to_safe_line(event.host, MAX_NAME_LENGTH) or FLEET_LABEL:<{column}}"
    return Text.assemble((clock, "dim"), "  ", (host, "bold"), "  ", (word, STYLES[event.level])), rest


def _wrap_entry(entry: LabelledText, width: int) -> list[Text]:
    label, text = entry
    first, *rest = textwrap.wrap(
        "x" * label.cell_len + text,
        width,
        subsequent_indent=" " * min(4, width // 2),
        break_on_hyphens=False,
        max_lines=3,
        placeholder=" …" if width > 8 else "",
    )
    return [label + first[label.cell_len :], *map(Text, rest)]


def _render_section(title: str, lines: Iterable[Text]) -> list[Text]:
    body = list(lines)
    return [Text(), *([Text(title, "bold underline")] if title else []), *body] if body else []


def _render_footer(view: FleetView, width: int) -> Text:
    monitors, probed = (sum(row.source is source for row in view.rows) for source in SampleSource)
    sources = ([format_count(monitors, "monitor")] if monitors else []) + (
        [f"{probed} probed by watch"] if probed else []
    )
    left = f"{datetime.fromtimestamp(view.time):%H:%M:%S}  {', '.join(sources)}"
    keys = KEY_HELP if len(left) + len(KEY_HELP) < width else "q quits"
    return Text(f"{left} {keys:>{max(0, width - len(left) - 1)}}", "dim")


def _truncate_line(line: Text, width: int) -> Text:
    line.truncate(width, overflow="ellipsis")
    return line
