"""Formats errors and prompts so that their commands work when copied."""

from __future__ import annotations

import os
import re
import shutil
import sys
import textwrap
from pathlib import Path
from typing import TextIO

from overweave.core.errors import FleetError, OverweaveError
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_text

from .printed_commands import QUOTED, complete_commands

BARE_COMMAND = re.compile(r" --?\w| \| | && ")
SOURCE_PORT = re.compile(r":\d+(?=->)")
"""Docker's errors name the random port of a connection, as in ``127.0.0.1:45947->127.0.0.1:53``."""


def describe_error(error: OverweaveError) -> str:
    """Return an error's text. A terminal gets a failure that several hosts share only once."""
    # Imported late: `--help` needs no rich.
    from overweave.cli.report.terminal import is_brief
    from overweave.cli.report.truncation import summarize_hosts

    if not isinstance(error, FleetError) or not is_brief(sys.stderr):
        return str(error)
    groups = group_by_key(((SOURCE_PORT.sub("", e.message), e.hint, *e.also), e) for e in error.failures)
    lines = []
    for first, *others in groups.values():
        lines.append(str(first))
        if hosts := [*dict.fromkeys(e.host for e in others if e.host not in ("", first.host))]:
            lines.append(f"the same on {summarize_hosts(hosts)}")
    return str(error).replace(error.message, "\n".join(lines), 1)


def format_for_stderr(message: str) -> str:
    """Prepare an error or a prompt for stderr: complete its commands, sanitise it, and wrap it on a terminal.

    It needs sanitising because much of it may be untrusted output from hosts.
    """
    safe = to_safe_text(complete_commands(message))
    if not sys.stderr.isatty():
        return safe
    return "\n".join(wrap_line(line, shutil.get_terminal_size().columns) for line in safe.split("\n"))


def shorten_path(path: Path, stream: TextIO) -> str:
    """Return a local path for a stream. A terminal gets ``~`` for the home folder, so that it fits."""
    home = Path(os.path.expanduser("~"))
    is_short = stream.isatty() and home.parent != home and path.is_relative_to(home)
    return f"~/{path.relative_to(home)}" if is_short else str(path)


def wrap_line(line: str, width: int) -> str:
    """Wrap a line at ``width`` columns, without splitting a shell command or a path."""
    words = line.split()
    # A break would not help a line such as ``log: PATH`` if the path alone is too long.
    is_hopeless = len(words) <= 2 and any(len(word) > width for word in words)
    if len(line) <= width or is_hopeless or BARE_COMMAND.search(QUOTED.sub("", line)):
        return line
    joined = QUOTED.sub(lambda command: command[0].replace(" ", "\0"), line)
    indent = " " * (len(line) - len(line.lstrip()) + 3)
    pieces = textwrap.wrap(
        joined, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
    )
    fitted = (piece.lstrip() if len(piece.lstrip()) <= width < len(piece) else piece for piece in pieces)
    return "\n".join(fitted).replace("\0", " ")
