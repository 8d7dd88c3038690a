"""Formats errors and prompts so that their commands work when copied."""

from __future__ import annotations

import re
import shutil
import sys
import textwrap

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
