"""`fab watch` for people: lines that fit a screen of any size. Pure."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from rich.text import Text

from overweave.agent.records import FAILED, REMOTE_PORT
from overweave.cli import called_as
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.core.wording import counted
from overweave.overlay.watch.board import Event, Level, Source, View

from .matrix import BAD, GOOD, NAME, ODD
from .summed_up import folded
from .watch_matrix import matrix

STYLES = {Level.ERROR: "red", Level.WARNING: ODD, Level.NOTICE: GOOD}
FLEET = "fleet"
ENDLESS = 1 << 30
KEYS = "q quits, j and k scroll the changes"
Entry = tuple[Text, str]
"""A label, and the words behind it."""


def screen(view: View, width: int, height: int, back: int = 0) -> list[Text]:
    """Exactly ``height`` lines. The newest change is at the top, or that one which is ``back`` before it."""
    head, entries = _verdict(view, width), list(_failures(view))
    failing = [line for entry in entries[:height] for line in _wrapped(entry, width)]
    events = view.events[max(0, len(view.events) - back - height) : len(view.events) - back]
    changed = [line for event in reversed(events) for line in _wrapped(_entry(event, view), width)]
    # Each part has a blank line before it, and the last two a heading.
    room = height - len(head) - 1
    for_failures = min(len(failing) + 2, room // 3) if failing else 0
    for_changes = min(len(changed) + 2, room // 4) if changed else 0
    lines = _part("", matrix(view, width, room - for_failures - for_changes - 1))
    spare = room - len(lines) - for_changes
    for_failures = max(for_failures, min(spare, (spare + for_changes) * 3 // 5))
    lines += _part("Failing now", _fitted(entries, failing, width, for_failures - 2))
    title = f"Changes, without the newest {back}" if back else "Changes, newest first"
    lines += _part(title, changed[: max(0, room - len(lines) - 2)])
    lines = [*head, *lines, *[Text()] * height][: max(1, height - 1)]
    return [_cut(line, width) for line in (*lines, _footer(view, width))[:height]]


def report(view: View, width: int) -> list[Text]:
    """For ``--once``: all changes, the matrix, all failures, and the verdict as the last line."""
    events = (_entry(event, view) for event in view.events if event.host)
    parts = (
        *_part("Changes", [label + words for label, words in events]),
        *_part("", [_cut(line, width) for line in matrix(view, width, ENDLESS)]),
        *_part("Failing now", [label + words for label, words in _failures(view)]),
        *_part("", _verdict(view, ENDLESS)),
    )
    return list(parts[1:])


def line(event: Event) -> Text:
    """For a pipe or a file."""
    when = datetime.fromtimestamp(event.time).astimezone().isoformat(timespec="seconds")
    return Text(f"{when} {one_line(event.host) or FLEET} {event.text}")


def _verdict(view: View, width: int) -> list[Text]:
    style = {True: f"bold {GOOD}", False: BAD, None: "bold"}[view.healthy]
    return [Text(part, style) for part in textwrap.wrap(view.summary, width, subsequent_indent="  ")]


def _failures(view: View) -> Iterator[Entry]:
    """Hosts without a result, then the failed probes: one of each check between two hosts."""
    for problem, hosts in grouped((row.problem, row.name) for row in view.rows if row.problem).items():
        yield Text.assemble(("NO RESULT ", BAD), (f"{folded(hosts)}  ", "bold")), problem
    failed = (result for state in view.states for result in state.failures if result.state == FAILED)
    alike = grouped(((r.check == REMOTE_PORT, r.check, r.source_host, r.target_host), r) for r in failed)
    for (closed, check, _, _), results in sorted(alike.items(), key=lambda item: item[0][:2]):
        # The anchors have the longest names, and matter least to a user.
        first, *rest = sorted(results, key=lambda result: len(result.direction))
        label = Text.assemble(("CLOSED ", ODD) if closed else ("FAILED ", BAD))
        more = f" (and {len(rest)} more)" if rest else ""
        yield label.append(f"{one_line(check, NAME)}  ", "bold"), one_line(first.line) + more


def _fitted(entries: Sequence[Entry], wrapped: list[Text], width: int, height: int) -> list[Text]:
    """Whole entries, as many as fit, and how many are left out."""
    if len(wrapped) <= height and len(entries) <= height:
        return wrapped
    lines: list[Text] = []
    for shown, entry in enumerate(entries if height > 0 else ()):
        if len(lines) + len(its := _wrapped(entry, width)) >= height:
            rest = f"… and {len(entries) - shown} more" if shown else counted(len(entries), "failure")
            return [*lines, Text(called_as.own(f"{rest}: `fab watch --once` lists all"), "dim")]
        lines += its
    return lines


def _entry(event: Event, view: View) -> Entry:
    when, today = datetime.fromtimestamp(event.time), datetime.fromtimestamp(view.time).date()
    clock = f"{when:%H:%M:%S}" if when.date() == today else f"{when:%b %d %H:%M:%S}"
    column = min(max(len(FLEET), *(len(row.name) for row in view.rows)), NAME)
    word, colon, rest = event.text.partition(":")
    word, rest = (word + colon, rest) if len(word) <= NAME else ("", event.text)
    host = f"{one_line(event.host, NAME) or FLEET:<{column}}"
    return Text.assemble((clock, "dim"), "  ", (host, "bold"), "  ", (word, STYLES[event.level])), rest


def _wrapped(entry: Entry, width: int) -> list[Text]:
    label, words = entry
    first, *rest = textwrap.wrap(
        "x" * label.cell_len + called_as.own(words), width, subsequent_indent=" " * min(4, width // 2),
        break_on_hyphens=False, max_lines=3, placeholder=" …" if width > 8 else "",
    )  # fmt: skip
    return [label + first[label.cell_len :], *map(Text, rest)]


def _part(title: str, lines: Iterable[Text]) -> list[Text]:
    body = list(lines)
    return [Text(), *([Text(title, "bold underline")] if title else []), *body] if body else []


def _footer(view: View, width: int) -> Text:
    monitors, probed = (sum(row.source is source for row in view.rows) for source in Source)
    sources = [counted(monitors, "monitor")] * bool(monitors) + [f"{probed} probed by watch"] * bool(probed)
    left = f"{datetime.fromtimestamp(view.time):%H:%M:%S}  {', '.join(sources)}"
    keys = KEYS if len(left) + len(KEYS) < width else "q quits"
    return Text(f"{left} {keys:>{max(0, width - len(left) - 1)}}", "dim")


def _cut(line: Text, width: int) -> Text:
    line.truncate(width, overflow="ellipsis")
    return line
