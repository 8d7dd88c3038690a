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

from overweave.core.printable import to_safe_text

if TYPE_CHECKING:
    from rich.text import Text

FAB_COMMAND_PATTERN = re.compile(r"(?<![\w./-])fab(?= (?:-|[a-z]))")
"""Messages and help are written with this name, before a task or an option."""
QUOTED = re.compile(r"`[^`]*`")
BARE_COMMAND = re.compile(r" --?\w| \| | && ")
_program = "fab"


@contextlib.contextmanager
def use_program_name(program: str) -> Iterator[None]:
    """Make messages in all threads show ``program`` instead of `fab` as the command's name, until the block
    ends."""
    global _program
    previous, _program = _program, program
    try:
        yield
    finally:
        _program = previous


def insert_program_name(message: str) -> str:
    """Replace `fab` in a message with the name by which the program was called, so that its commands work
    when typed."""
    return FAB_COMMAND_PATTERN.sub(_program, message)


def insert_program_name_styled(text: Text) -> Text:
    """Replace `fab` in a styled text with the name by which the program was called."""
    if _program == "fab" or not (matches := list(FAB_COMMAND_PATTERN.finditer(text.plain))):
        return text
    parts = list(text.divide([edge for match in matches for edge in match.span()]))
    # The name may be longer than before, and keeps its style.
    parts[1::2] = [type(text)(_program, part.spans[0].style if part.spans else "") for part in parts[1::2]]
    return text.blank_copy().join(parts)


def format_for_stderr(message: str) -> str:
    """Prepare an error or a prompt for stderr: sanitise it, replace `fab` by the program's actual name,
    and wrap it on a terminal.

    It needs sanitising because much of it may be untrusted output from hosts.
    """
    safe = insert_program_name(to_safe_text(message))
    if not sys.stderr.isatty():
        return safe
    return "\n".join(wrap_line(line, shutil.get_terminal_size().columns) for line in safe.split("\n"))


def wrap_line(line: str, width: int) -> str:
    """Wrap a line at ``width`` columns, without splitting a shell command or a two-word line such as
    ``log: PATH``."""
    if len(line) <= width or len(line.split()) <= 2 or BARE_COMMAND.search(QUOTED.sub("", line)):
        return line
    joined = QUOTED.sub(lambda command: command[0].replace(" ", "\0"), line)
    indent = " " * (len(line) - len(line.lstrip()) + 3)
    pieces = textwrap.wrap(
        joined, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    return "\n".join(pieces).replace("\0", " ")
