"""Writes commands in messages with the name by which the program was called: `fab` in a checkout, `overweave`
elsewhere."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rich.text import Text

FAB = re.compile(r"(?<![\w./-])fab(?= (?:-|[a-z]))")
"""Messages and help are written with this name, before a task or an option."""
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
