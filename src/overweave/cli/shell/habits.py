"""Turns what people type from habit into what Invoke's parser takes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

HELP_FLAGS = ("-h", "--help")
OUTPUT_FLAGS = ("-q", "--quiet", "-v", "--verbose", "--no-color")
JSON_FLAG = "--json"
SSH_FLAGS = ("-H", "-i", "-S")
"""Fabric's own options. After a task that still needs an argument, Invoke would take them for it."""


def find_help_topic(words: Sequence[str], tasks: Collection[str], plain: Collection[str] = ()) -> str | None:
    """Return the task that ``help TASK`` or ``TASK --help`` asks about: "" for all tasks, None if no help is
    wanted.

    ``plain`` names the user's ordinary Fabric tasks. Their arguments are ignored, since they may have a
    ``-h`` of their own.
    """
    if words and words[0] == "help" and "help" not in tasks:
        return words[1] if len(words) > 1 else ""
    if any(word in HELP_FLAGS for word in _mask_plain_task_words(words, tasks, plain)):
        return next((word for word in words if word in tasks), None)
    return None


def normalise_arguments(
    words: Sequence[str], tasks: Collection[str], plain: Collection[str] = ()
) -> list[str]:
    """Rewrite a command line so that ``--json`` without a file means stdout, ``-q`` may come before the task,
    and ``-H`` anywhere.

    ``plain`` names the user's ordinary Fabric tasks, whose arguments stay as they are.
    """
    task_index = next((index for index, word in enumerate(words) if word in tasks), 0)
    output_flags = [word for word in words[:task_index] if word in OUTPUT_FLAGS]
    global_words = [word for word in words[:task_index] if word not in OUTPUT_FLAGS]
    ordered = [*global_words, *words[task_index : task_index + 1], *output_flags, *words[task_index + 1 :]]
    ssh_words: list[str] = []
    rest: list[str] = []
    pairs = iter(
        zip(ordered, [*ordered[1:], None], _mask_plain_task_words(ordered, tasks, plain), strict=False)
    )
    for word, next_word, unmasked in pairs:
        if not unmasked:
            rest.append(word)
        elif word in SSH_FLAGS and next_word is not None:
            ssh_words += (word, next(pairs)[0])
        elif word == JSON_FLAG and (next_word is None or (next_word.startswith("-") and next_word != "-")):
            rest.append(f"{JSON_FLAG}=-")
        else:
            rest.append(word)
    return ssh_words + rest


def _mask_plain_task_words(
    words: Sequence[str], tasks: Collection[str], plain: Collection[str]
) -> Iterator[str]:
    """Yield the words of a command line, with "" in place of the user's ordinary Fabric tasks (``plain``) and
    their arguments."""
    is_plain = False
    for word in words:
        is_plain = word in plain or (is_plain and word not in tasks)
        yield "" if is_plain else word
