"""Consoles on which text from hosts does no harm, lines that wrap with an indent, and tables. Imports
little, because every command needs it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from overweave.cli import called_as
from overweave.core.frozen import frozen
from overweave.core.printable import lines

STEP = 6
"""By how many columns the rest of a wrapped line is indented. Lines below it that belong to it are indented
less."""


class SafeConsole(Console):
    """Prints text as it is: no markup, no emoji codes, and no control characters except Rich's own. A
    character that the terminal lacks becomes ``?``.

    Everything that is printed may contain text from hosts, also inside tables and lines.
    """

    def __init__(self, **more: Any) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, **more)

    def print(self, *objects: Any, **more: Any) -> None:
        super().print(*(map(_hung, objects) if self.is_terminal else objects), **more)

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        if isinstance(renderable, str):
            renderable = Text(renderable)
        if isinstance(renderable, Text):
            renderable = called_as.own_text(renderable)
        for segment in super().render(renderable, options):
            if segment.control:
                yield segment
            else:
                yield Segment(self._known(lines(segment.text)), segment.style)

    def _known(self, words: str) -> str:
        if words.isascii() or self.encoding.startswith("utf"):
            return words
        return words.replace("…", "...").encode(self.encoding, "replace").decode(self.encoding)


def console(*, stderr: bool = False) -> Console:
    """A console for a terminal. In a pipe it has no colour and does not wrap."""
    output = SafeConsole(stderr=stderr)
    return output if output.is_terminal else SafeConsole(stderr=stderr, width=10_000)


def width() -> int:
    """The width for tables: that of the terminal, or 80 in a pipe."""
    output = SafeConsole()
    return output.width if output.is_terminal else 80


@frozen
class Hanging:
    """One line of text. If it wraps, the rest is indented by ``indent`` columns."""

    line: Text
    indent: int

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        whole = called_as.own_text(self.line)
        first, *rest = whole.wrap(console, options.max_width)
        first.rstrip()
        yield first
        if rest:
            left = whole[len(whole.plain) - len(whole.plain[len(first) :].lstrip()) :]
            for line in left.wrap(console, max(options.max_width - self.indent, 1)):
                line.rstrip()
                yield Text(" " * self.indent) + line


def hung(parts: Iterable[RenderableType]) -> Group:
    """Lines whose rest is indented one step more than their beginning."""
    return Group(*map(_hung, parts))


def _hung(part: RenderableType) -> RenderableType:
    if isinstance(part, Group):
        return hung(part.renderables)
    line = Text(part) if isinstance(part, str) else part
    if not isinstance(line, Text) or "\n" in line.plain:
        return line
    return Hanging(line, len(line.plain) - len(line.plain.lstrip()) + STEP)


def plain_table(*columns: str | Text, **settings: Any) -> Table:
    """A table without lines. ``settings`` are for each column."""
    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0))
    for column in columns:
        table.add_column(column, **settings)
    return table
