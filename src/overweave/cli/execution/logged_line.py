"""Takes what may be secret out of a command line, before it is recorded."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from .printed_commands import COMMAND_TASKS

HIDDEN = "..."
VARIABLE_FLAG = re.compile(r"--env(=|$)|-[dilqtvPT]*e=?")
"""Matches the option also after other short flags, as in -ite."""
ENTRYPOINT_FLAG = re.compile(r"--entrypoint(=|$)")
PROGRAM = re.compile(r"\s*[^\s=]*=?")
"""The start of a command, which may be a script, or begin with a variable."""


def format_logged_line(words: Sequence[str], command: str) -> str:
    """Return a command line without the values of -e, and with only the first word of the ``command`` of
    `exec` or `run`, as the task has got it."""
    if not {*words} & {*COMMAND_TASKS}:
        return shlex.join(words)
    start = _find_command(words, command)
    shown, flag = [], ""
    for word in words[:start]:
        shown.append(_hide_value(flag + word).removeprefix(flag))
        is_bare = not flag and (VARIABLE_FLAG.fullmatch(word) or ENTRYPOINT_FLAG.fullmatch(word))
        flag = f"{word}=" if is_bare and not word.endswith("=") else ""
    if rest := words[start:]:
        shown += [_keep_program(rest[0]), *[HIDDEN] * bool(rest[1:])]
    return shlex.join(shown)


def _find_command(words: Sequence[str], command: str) -> int:
    """Return the index of the command's first word: it ends the line, and needs no ``--`` before it."""
    tails = (index for index in range(len(words)) if shlex.join(words[index:]) == command)
    return next(tails, words.index("--") + 1 if "--" in words else len(words))


def _hide_value(option: str) -> str:
    """Return a word such as --env=NAME=VALUE without what may be secret."""
    if flag := ENTRYPOINT_FLAG.match(option):
        return flag[0] + _keep_program(option[flag.end() :])
    if flag := VARIABLE_FLAG.match(option):
        name, equals, _ = option[flag.end() :].partition("=")
        return flag[0] + name + (equals and f"={HIDDEN}")
    return option


def _keep_program(command: str) -> str:
    rest = PROGRAM.sub("", command, count=1)
    return command.removesuffix(rest) + (rest and HIDDEN)
