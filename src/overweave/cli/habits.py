"""Turns what people type from habit into what Invoke's parser takes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

HELP = ("-h", "--help")
OUTPUT = ("-q", "--quiet", "-v", "--verbose", "--no-color")
FILE = "--json"
OF_SSH = ("-H", "-i", "-S")
"""Fabric's own options. After a task that still needs an argument, Invoke would take them for it."""


def help_topic(words: Sequence[str], tasks: Collection[str], plain: Collection[str] = ()) -> str | None:
    """The task in ``help TASK`` or ``TASK --help``: "" for all tasks, None if no help is wanted. A ``plain``
    task of Fabric may have a ``-h`` of its own."""
    if words and words[0] == "help" and "help" not in tasks:
        return words[1] if len(words) > 1 else ""
    if any(word in HELP for word in _ours(words, tasks, plain)):
        return next((word for word in words if word in tasks), None)
    return None


def usual(words: Sequence[str], tasks: Collection[str], plain: Collection[str] = ()) -> list[str]:
    """Lets ``--json`` without a file mean stdout, ``-q`` come before the task, and ``-H`` anywhere. The words
    of ``plain`` tasks stay as they are."""
    first = next((at for at, word in enumerate(words) if word in tasks), 0)
    early = [word for word in words[:first] if word in OUTPUT]
    late = [word for word in words[:first] if word not in OUTPUT]
    ordered = [*late, *words[first : first + 1], *early, *words[first + 1 :]]
    first_words: list[str] = []
    rest: list[str] = []
    pairs = iter(zip(ordered, [*ordered[1:], None], _ours(ordered, tasks, plain), strict=False))
    for word, after, ours in pairs:
        if not ours:
            rest.append(word)
        elif word in OF_SSH and after is not None:
            first_words += (word, next(pairs)[0])
        elif word == FILE and (after is None or (after.startswith("-") and after != "-")):
            rest.append(f"{FILE}=-")
        else:
            rest.append(word)
    return first_words + rest


def _ours(words: Sequence[str], tasks: Collection[str], plain: Collection[str]) -> Iterator[str]:
    """The words, with "" for each that belongs to a ``plain`` task."""
    is_plain = False
    for word in words:
        is_plain = word in plain or (is_plain and word not in tasks)
        yield "" if is_plain else word
