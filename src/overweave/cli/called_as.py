"""Writes commands in messages so that they work when copied: in one piece, and with the name by which the
program was called, which is `fab` in a checkout and `overweave` elsewhere."""

from __future__ import annotations

import contextlib
import re
import shutil
import sys
import textwrap
from collections.abc import Iterator
from typing import TYPE_CHECKING

from overweave.core.printable import lines

if TYPE_CHECKING:
    from rich.text import Text

FAB = re.compile(r"(?<![\w./-])fab(?= (?:-|[a-z]))")
"""Messages and help are written with this name, before a task or an option."""
QUOTED = re.compile(r"`[^`]*`")
BARE_COMMAND = re.compile(r" --?\w| \| | && ")
_program = "fab"


@contextlib.contextmanager
def called(program: str) -> Iterator[None]:
    """Use this name in all messages of a run, in all its threads."""
    global _program
    before, _program = _program, program
    try:
        yield
    finally:
        _program = before


def own(words: str) -> str:
    """A message whose commands work when typed."""
    return FAB.sub(_program, words)


def own_text(text: Text) -> Text:
    """The same for a text with styles."""
    if _program == "fab" or not (names := list(FAB.finditer(text.plain))):
        return text
    parts = list(text.divide([edge for name in names for edge in name.span()]))
    # The name may be longer than before, and keeps its style.
    parts[1::2] = [type(text)(_program, part.spans[0].style if part.spans else "") for part in parts[1::2]]
    return text.blank_copy().join(parts)


def for_stderr(message: str) -> str:
    """An error or a question, safe to print: much of it may come from hosts. It is wrapped for a terminal."""
    safe = own(lines(message))
    if not sys.stderr.isatty():
        return safe
    return "\n".join(wrapped(line, shutil.get_terminal_size().columns) for line in safe.split("\n"))


def wrapped(line: str, width: int) -> str:
    """Breaks a line between words, but never inside a command, or between a label and its path."""
    if len(line) <= width or len(line.split()) <= 2 or BARE_COMMAND.search(QUOTED.sub("", line)):
        return line
    joined = QUOTED.sub(lambda command: command[0].replace(" ", "\0"), line)
    indent = " " * (len(line) - len(line.lstrip()) + 3)
    pieces = textwrap.wrap(
        joined, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return "\n".join(pieces).replace("\0", " ")
