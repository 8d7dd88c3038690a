"""Consoles on which text from hosts does no harm, lines that wrap with an indent, and tables. Imports
little, because every command needs it."""

from __future__ import annotations

import io
import os
import re
import sys
import textwrap
from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from typing import Any, TextIO

from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.constrain import Constrain
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.execution.printed_commands import QUOTED, complete_commands, list_insertions
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_text
from overweave.core.protocols import Progress

HANGING_INDENT = 6
"""By how many columns the rest of a wrapped line is indented. Lines below it that belong to it are indented
less."""
MAX_WIDTH = 120
STEPS_VARIABLE = "OVERWEAVE_PROGRESS"
"""With the value ``steps``, a pipe gets every message when it comes, and whole plans and verdicts."""

LOG_DETAILS: ContextVar[Progress] = ContextVar("details", default=lambda host, what: None)
"""Receives what a summary leaves out."""


class SafeConsole(Console):
    """A Rich console that treats all text as untrusted, since any line or table may contain output from
    hosts.

    It interprets no markup or emoji codes, and emits no control characters except Rich's own. A character
    that the terminal can't encode becomes ``?``.
    """

    def __init__(self, **kwargs: Any) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, **kwargs)

    def print(self, *objects: Any, **more: Any) -> None:
        super().print(
            *(map(_indent_wrapped_part, objects) if self.is_terminal else objects), crop=False, **more
        )

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Render as Rich does, but complete the commands, and sanitise the text."""
        if isinstance(renderable, Text):
            renderable = _keep_words_whole(_complete_commands(renderable), options or self.options)
        elif isinstance(renderable, str):
            renderable = complete_commands(renderable)
        for segment in super().render(renderable, options):
            if segment.control:
                yield segment
            else:
                yield Segment(self._replace_unencodable(to_safe_text(segment.text)), segment.style)

    def _replace_unencodable(self, text: str) -> str:
        if text.isascii() or self.encoding.startswith("utf"):
            return text
        return text.replace("…", "...").encode(self.encoding, "replace").decode(self.encoding)


def console(*, stderr: bool = False) -> Console:
    """Return a console for stdout or stderr. In a pipe it has no colour and does not wrap."""
    output = SafeConsole(stderr=stderr)
    return output if output.is_terminal else SafeConsole(stderr=stderr, width=10_000)


def is_brief(stream: TextIO) -> bool:
    """Return whether a person reads this stream on a terminal, and has not asked for everything."""
    return stream.isatty() and os.environ.get("TERM") != "dumb" and VERBOSITY.get() is not Verbosity.VERBOSE


def wants_every_step(stream: TextIO) -> bool:
    """Return whether a stream gets the bookkeeping, too."""
    has_asked = VERBOSITY.get() is Verbosity.VERBOSE or os.environ.get(STEPS_VARIABLE) == "steps"
    return has_asked and not is_brief(stream)


def wants_summaries() -> bool:
    """Return whether plans and verdicts leave their bookkeeping out."""
    return not wants_every_step(sys.stdout)


def summarize(whole: RenderableType, summary: RenderableType) -> RenderableType:
    """Return the summary, and write the whole to the run's log, unless the user has asked for the whole."""
    if not wants_summaries():
        return whole
    write_to_log(whole)
    return summary


def write_to_log(renderable: RenderableType) -> None:
    text = io.StringIO()
    SafeConsole(file=text, width=200, force_terminal=False).print(renderable)
    for line in filter(str.strip, text.getvalue().splitlines()):
        LOG_DETAILS.get()("", line)


def limit_width(renderable: RenderableType) -> RenderableType:
    """Wrap long lists also in a pipe, and on a very wide terminal."""
    return Constrain(renderable, MAX_WIDTH)


def width() -> int:
    """Return the width for tables: that of the terminal, or 80 in a pipe."""
    output = SafeConsole()
    return output.width if output.is_terminal else 80


@frozen
class HangingLine:
    """One line of text. If it wraps, the rest is indented by ``indent`` columns."""

    line: Text
    indent: int

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        if self.line.no_wrap:
            yield self.line
            return
        if _has_unbreakable_part(self.line, options.max_width - self.indent):
            yield from _wrap_around_commands(_complete_commands(self.line), options.max_width, self.indent)
            return
        first, *rest = self.line.wrap(console, options.max_width)
        first.rstrip()
        yield first
        if rest:
            remainder = self.line[len(self.line.plain) - len(self.line.plain[len(first) :].lstrip()) :]
            for line in remainder.wrap(console, max(options.max_width - self.indent, 1)):
                line.rstrip()
                yield Text(" " * self.indent) + line


def _complete_commands(line: Text) -> Text:
    for position, words in reversed(list_insertions(line.plain)):
        spans = [
            span._replace(
                start=span.start + len(words) * (span.start >= position),
                end=span.end + len(words) * (span.end >= position),
            )
            for span in line.spans
        ]
        line = line.copy()
        line.plain, line.spans = f"{line.plain[:position]}{words}{line.plain[position:]}", spans
    return line


def _has_unbreakable_part(line: Text, width: int) -> bool:
    """Return whether a line has a command, or a word that Rich would break at this width, such as a path."""
    return bool(QUOTED.search(line.plain)) or any(len(word) > width for word in line.plain.split())


def _keep_words_whole(text: Text, options: ConsoleOptions) -> RenderableType:
    """Return a text such that no word or command of it is broken, unless a table or the text says how."""
    if text.overflow or options.overflow or text.no_wrap or options.no_wrap or text.end != "\n":
        return text
    lines = text.split(allow_blank=True)
    if not any(
        len(line) > options.max_width and _has_unbreakable_part(line, options.max_width) for line in lines
    ):
        return text
    return Group(
        *(piece for line in lines for piece in [*_wrap_around_commands(line, options.max_width, 0)] or [line])
    )


def _wrap_around_commands(line: Text, width: int, indent: int) -> Iterator[Text]:
    """Wrap a line, and leave a command or a long path to the terminal, so that it can be copied."""
    joined = QUOTED.sub(lambda command: command[0].replace(" ", "\0"), re.sub(r"\s", " ", line.plain))
    margin, start = " " * indent, 0
    pieces = textwrap.wrap(
        joined, width, subsequent_indent=margin, break_long_words=False, break_on_hyphens=False
    )
    for number, piece in enumerate(pieces):
        words = piece.removeprefix(margin) if number else piece
        is_indented = number and not len(words) <= width < len(piece)
        start = joined.index(words, start)
        shown = Text(margin if is_indented else "", overflow="ignore", no_wrap=True)
        yield shown.append_text(line[start : (start := start + len(words))])


def apply_hanging_indent(parts: Iterable[RenderableType]) -> Group:
    """Group the parts so that each wrapped line continues one step further indented than it began."""
    return Group(*map(_indent_wrapped_part, parts))


def _indent_wrapped_part(part: RenderableType) -> RenderableType:
    """Give a line of text, or each line of a group, a hanging indent; return other renderables unchanged."""
    if isinstance(part, Group):
        return apply_hanging_indent(part.renderables)
    line = Text(part) if isinstance(part, str) else part
    if not isinstance(line, Text) or "\n" in line.plain:
        return line
    return HangingLine(line, len(line.plain) - len(line.plain.lstrip()) + HANGING_INDENT)


def create_plain_table(*columns: str | Text, **settings: Any) -> Table:
    """Return a table without borders. ``settings`` apply to each column."""
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for column in columns:
        table.add_column(column, **settings)
    return table
