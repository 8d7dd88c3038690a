"""Explains errors of the command line, and suggests the nearest right word."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable, Sequence
from itertools import pairwise

from invoke.exceptions import ParseError
from invoke.parser.context import ParserContext

from overweave.core.errors import UsageError
from overweave.core.printable import to_safe_line

from . import help, pointers
from .entries import RUNBOOK

UNKNOWN_WORD_ERROR = re.compile(r"No idea what '(.*)' is!", re.DOTALL)
"""What Invoke says about a word that is neither a task nor an option."""
MISSING_VALUE_ERROR = re.compile(
    r"Flag <Argument: ([\w-]+)(?: \(([\w-]+)\))?> needed value and was not given one!"
)
MISSING_ARGUMENTS_ERROR = re.compile(r"'.*' did not receive required positional arguments: (.*)")
MAX_SUGGESTIONS = 3
MIN_SIMILARITY = 0.7
"""How similar two words must be to count as a typo; 1 means equal."""


def explain_parse_error(
    error: ParseError, program: str, tasks: Iterable[str], program_options: Iterable[str]
) -> UsageError:
    """Return a usage error that says what Invoke's parser could not read, with a suggestion."""
    context = error.context
    task = context.name if context is not None else None
    help_command = f"`{program} --help {task}`" if task else f"`{program} help options`"
    match = UNKNOWN_WORD_ERROR.fullmatch(str(error))
    if not match:
        return _reword_parser_message(str(error), context, program, help_command)
    word = match[1]
    if not word.startswith("-"):
        return UsageError(
            f"there is no task '{word}'",
            hint=pointers.COMMANDS.get(word)
            or _format_did_you_mean(word, tasks, f"`{program} --list all` shows all tasks"),
        )
    options = context.flag_names() if context is not None and task else program_options
    return UsageError(
        f"{task or program} has no option '{word}'",
        hint=pointers.find_option_advice(task or "", word)
        or _format_did_you_mean(word, options, f"{help_command} shows all options"),
    )


def explain_invalid_number(error: ValueError, argv: Sequence[str], program: str) -> UsageError:
    """Return a usage error that says which option needs a number."""
    value = str(error).rpartition(": ")[2].strip("'")
    options = [
        previous if word == value else word.partition("=")[0]
        for previous, word in pairwise(argv)
        if (word == value and previous.startswith("-")) or word.endswith(f"={value}")
    ]
    option = f"{options[0]}: " if options else ""
    return UsageError(f"{option}'{value}' is not a number", hint=f"`{program} --help TASK` shows its options")


def explain_unreadable_config(error: Exception) -> UsageError:
    """Return a usage error about Fabric's configuration, or about ssh's, which Fabric reads for every
    task."""
    return UsageError(
        f"the configuration of Fabric or ssh can't be read: {to_safe_line(' '.join(str(error).split()))}",
        hint="it is in ~/.fabric.yaml, fabric.yaml, ~/.ssh/config, and in what -f and -S name: "
        "fix it, or move it away",
    )


def find_nearest_names(word: str, names: Iterable[str]) -> list[str]:
    """Return the names that begin with the word, or else the most similar name. A runbook also counts
    without its prefix."""
    known = sorted(names)
    longer = [name for name in known if name.startswith(word)]
    spellings = {name.removeprefix(f"{RUNBOOK}."): name for name in known} | {name: name for name in known}
    similar = difflib.get_close_matches(word, spellings, n=1, cutoff=MIN_SIMILARITY)
    return longer[:MAX_SUGGESTIONS] or [spellings[name] for name in similar]


def _reword_parser_message(
    message: str, context: ParserContext | None, program: str, help_command: str
) -> UsageError:
    """Turn Invoke's message about a missing value or argument into a readable usage error. Other messages
    only get a hint."""
    name = (context.name if context is not None else None) or program
    if match := MISSING_VALUE_ERROR.fullmatch(message):
        option = match[2] or match[1]
        option_help = context.args[option].help if context is not None and option in context.args else None
        return UsageError(
            f"--{option} needs a value" + (f": {option_help}" if option_help else ""),
            hint=f"{help_command} shows how it is called",
        )
    if match := MISSING_ARGUMENTS_ERROR.fullmatch(message):
        missing = match[1].replace(chr(39), "").upper()
        usage = " ".join((program, *help.list_usage_words(context))) if context is not None else program
        return UsageError(
            f"{name} needs {missing}", hint=f"as in `{usage}`; {help_command} shows its options"
        )
    return UsageError(message, hint=f"{help_command} shows how it is called")


def _format_did_you_mean(word: str, names: Iterable[str], general_hint: str) -> str:
    suggestions = find_nearest_names(word, names)
    return f"did you mean {' or '.join(suggestions)}? {general_hint}" if suggestions else general_hint
