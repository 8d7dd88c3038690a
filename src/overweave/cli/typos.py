"""Explains errors of the command line, and suggests the nearest right word."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable, Sequence
from itertools import pairwise

from invoke.exceptions import ParseError
from invoke.parser.context import ParserContext

from overweave.core.errors import UsageError
from overweave.core.printable import one_line

from . import help

NOBODY_KNOWS = re.compile(r"No idea what '(.*)' is!", re.DOTALL)
"""What Invoke says about a word that is neither a task nor an option."""
NEEDS_VALUE = re.compile(r"Flag <Argument: ([\w-]+)(?: \(([\w-]+)\))?> needed value and was not given one!")
NEEDS_WORDS = re.compile(r"'.*' did not receive required positional arguments: (.*)")
MOST = 3
LIKE = 0.7
"""How similar two words must be to count as a typo; 1 means equal."""


def explain(error: ParseError, program: str, tasks: Iterable[str], own: Iterable[str]) -> UsageError:
    """Says what Invoke's parser could not read. ``own`` are the options of the ``program`` itself."""
    context = error.context
    task = context.name if context is not None else None
    help_of = f"`{program} --help {task}`" if task else f"`{program} --help`"
    match = NOBODY_KNOWS.fullmatch(str(error))
    if not match:
        return _plain(str(error), context, program, help_of)
    word = match[1]
    if not word.startswith("-"):
        return UsageError(
            f"there is no task '{word}'", hint=_meant(word, tasks, f"`{program} --list` shows all tasks")
        )
    options = context.flag_names() if context is not None and task else own
    return UsageError(
        f"{task or program} has no option '{word}'",
        hint=_meant(word, options, f"{help_of} shows all options"),
    )


def not_a_number(error: ValueError, words: Sequence[str], program: str) -> UsageError:
    """Says which option needs a number. ``words`` is the command line."""
    value = str(error).rpartition(": ")[2].strip("'")
    options = [
        before if word == value else word.partition("=")[0]
        for before, word in pairwise(words)
        if (word == value and before.startswith("-")) or word.endswith(f"={value}")
    ]
    option = f"{options[0]}: " if options else ""
    return UsageError(f"{option}'{value}' is not a number", hint=f"`{program} --help TASK` shows its options")


def unreadable(error: Exception) -> UsageError:
    """For Fabric's configuration, and for ssh's, which Fabric reads for every task."""
    return UsageError(
        f"the configuration of Fabric or ssh can't be read: {one_line(' '.join(str(error).split()))}",
        hint="it is in ~/.fabric.yaml, fabric.yaml, ~/.ssh/config, and in what -f and -S name: "
        "fix it, or move it away",
    )


def nearest(word: str, names: Iterable[str]) -> list[str]:
    """The names that begin with a word, or else the most similar one."""
    known = sorted(names)
    longer = [name for name in known if name.startswith(word)]
    return longer[:MOST] or difflib.get_close_matches(word, known, n=1, cutoff=LIKE)


def _plain(message: str, context: ParserContext | None, program: str, help_of: str) -> UsageError:
    name = (context.name if context is not None else None) or program
    if match := NEEDS_VALUE.fullmatch(message):
        option = match[2] or match[1]
        meant = context.args[option].help if context is not None and option in context.args else None
        return UsageError(
            f"--{option} needs a value" + (f": {meant}" if meant else ""),
            hint=f"{help_of} shows how it is called",
        )
    if match := NEEDS_WORDS.fullmatch(message):
        words = match[1].replace(chr(39), "").upper()
        called = " ".join((program, *help.words(context))) if context is not None else program
        return UsageError(f"{name} needs {words}", hint=f"as in `{called}`; {help_of} shows its options")
    return UsageError(message, hint=f"{help_of} shows how it is called")


def _meant(word: str, names: Iterable[str], otherwise: str) -> str:
    near = nearest(word, names)
    return f"did you mean {' or '.join(near)}? {otherwise}" if near else otherwise
