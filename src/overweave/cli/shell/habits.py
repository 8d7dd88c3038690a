"""Turns what people type from habit into what Invoke's parser takes."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
from collections.abc import Collection, Container, Iterator, Sequence
from itertools import takewhile

from overweave.cli.execution.printed_commands import COMMAND_TASKS
from overweave.core.errors import UsageError
from overweave.core.names import ALL_SERVICES

from . import pointers
from .stop_times import TIME_FLAGS

HELP_FLAGS = ("-h", "--help")
OUTPUT_FLAGS = ("-q", "--quiet", "-v", "--verbose", "--no-color", "--dry-run", "-y", "--yes")
"""The options of tasks that may also stand before the task."""
SHORT_NAMES = {name: f"{name}-overlay" for name in ("deploy", "destroy", "validate", "plan")}
JSON_FLAG = "--json"
MOVE_FLAG = "--move-data"
"""The option is for all services unless one follows it."""
SSH_FLAGS = ("-H", "-i", "-S")
"""Fabric's own options. After a task that still needs an argument, Invoke would take them for it."""


COMMAND_FLAGS = {
    **dict.fromkeys(("-i", "-t", "--interactive", "--tty"), ""),
    **dict.fromkeys(("-T", "--no-TTY"), "--no-tty"),
    "-u": "--user",
    "-w": "--workdir",
    "-e": "--env",
}
FILE_FLAG = {"-f": "--compose"}
WAIT_FLAGS = FILE_FLAG | {"--wait": ""}
QUIET_FLAGS = dict.fromkeys(("--quiet-pull", "--quiet-build"), "")
COMPOSE_FLAGS = {
    "up": WAIT_FLAGS | QUIET_FLAGS | dict.fromkeys(("-d", "--detach", "--no-log-prefix", "--timestamps"), ""),
    "ps": FILE_FLAG | dict.fromkeys(("-a", "--all", "--no-trunc", "--orphans"), ""),
    "logs": {"-f": "--follow", "-n": "--tail", "-t": "--timestamps"},
    "exec": COMMAND_FLAGS,
    "run": COMMAND_FLAGS | QUIET_FLAGS | {"--rm": ""},
    "cp": {"-a": "--archive", "-L": "--follow-link"},
    "down": FILE_FLAG | {"--remove-orphans": ""},
    "start": WAIT_FLAGS,
    **dict.fromkeys(("data", "releases", "rollback", "stop", "restart"), FILE_FLAG),
}
"""Compose's options by task, with ours for them; "" for what the task does anyway."""
PROJECT_FLAGS = {"-p": "--project", "--project-name": "--project", "--file": "--compose"}
PORT_MAPPING = re.compile(r"(.*:)?\d+(-\d+)?(/\w+)?")
NEGATIVE_NUMBER = re.compile(r"-\d+")
PULL_WORDS = (["always"], ["missing"], ["never"], ["policy"], ["build"])


def expand_short_names(words: Sequence[str], tasks: Container[str]) -> list[str]:
    """Replace the short names among the leading words by their tasks. Later words may be values, and a
    fabfile's own task, such as `deploy`, keeps its name."""
    leading = list(takewhile({*SHORT_NAMES, *OUTPUT_FLAGS, "help"}.__contains__, words))
    return [
        *(word if word in tasks else SHORT_NAMES.get(word, word) for word in leading),
        *words[len(leading) :],
    ]


def translate_compose_words(words: Sequence[str], takes_value: Container[str]) -> tuple[list[str], list[str]]:
    """Rewrite a task of `COMPOSE_FLAGS` with its arguments. Also return the command of `exec` or `run`, which
    needs no ``--``. A service may have the name of a task, such as migrate, so no other task can follow.

    Raises `UsageError` for a flag of Compose that would mean something else.
    """
    task, *rest = words
    translated, has_service, takes_options = [task], False, True
    while rest:
        word = rest.pop(0)
        if takes_options and word == "--":
            takes_options = False
        elif takes_options and word.startswith("-") and (task, word) != ("cp", "-"):
            translated += _translate_option(task, word, rest, takes_value)
            has_service |= word.partition("=")[0] == "--service"
        elif task in ("down", "releases"):
            stop = f"; `overweave stop {shlex.quote(word)}` stops a service" if task == "down" else ""
            raise UsageError(
                f"{task} takes whole projects, and no {word!r}",
                hint=f"choose one with --project or --compose{stop}",
            )
        elif task == "cp":
            translated.insert(1 + has_service, f"--{'target' if has_service else 'source'}={word}")
            has_service = True
        elif task in COMMAND_TASKS and has_service:
            return translated, [word, *rest]
        else:
            translated.insert(1, f"--service={word}")
            has_service = True
    return translated, []


def _translate_option(task: str, word: str, rest: list[str], takes_value: Container[str]) -> list[str]:
    """Return our words for an option. Its value is taken from the ``rest``, and the flags that were joined
    to it, as in -it, are put there."""
    is_short = not word.startswith("--") and word[2:3] != "="
    name, equals, value = (word[:2], "", word[2:]) if is_short else word.partition("=")
    has_value = bool(equals or value)
    argument = value if has_value else "".join(rest[:1])
    pointers.refuse_other_meaning(task, name)
    if (task, name) == ("run", "-p") and PORT_MAPPING.fullmatch(argument):
        raise UsageError(
            "here, -p names the project, and publishes no port",
            hint=f"{pointers.find_option_advice(task, '--publish')}; --project takes any name",
        )
    if name == "--pull" and task in ("up", "run") and (equals or rest[:1] in PULL_WORDS):
        return _translate_pull(value if equals else rest.pop(0))
    flags, is_time = COMPOSE_FLAGS[task] | PROJECT_FLAGS, name in TIME_FLAGS.get(task, ())
    is_key = name == "-i" and not (is_short and value) and _is_key_file(argument)
    flag = name if is_key else flags.get(name, name)
    if not (is_time or flag in takes_value):
        if is_short and value:
            rest.insert(0, f"-{value}")
        elif equals and value != "true":
            advice = "-T gives the command no terminal" if name in ("-t", "--tty") else "leave it out"
            if name in flags:
                raise UsageError(f"{name} takes no value here", hint=advice)
            return [word]
        return [flag] if flag else []
    if (
        not has_value
        and rest
        and (rest[0] == "-" or rest[0][:1] != "-" or NEGATIVE_NUMBER.fullmatch(rest[0]))
    ):
        value = rest.pop(0)
        if not (is_time or flag == MOVE_FLAG or NEGATIVE_NUMBER.fullmatch(value)):
            return [flag, value]
        has_value = True
    return [f"{flag}={value}" if has_value or is_time else flag]


def _is_key_file(word: str) -> bool:
    """Tell the ssh key after -i from the service after Compose's -i, which may have the name of a file."""
    if "/" in word:
        return True
    with contextlib.suppress(OSError):
        if os.path.isfile(word):
            with open(word, "rb") as file:
                return bool(re.match(rb"\s*(-----BEGIN .*PRIVATE KEY|ssh-|ecdsa-|sk-)", file.read(100)))
    return False


def spell_out_project_flag(words: Sequence[str], tasks: Container[str]) -> list[str]:
    """Replace ``-p NAME`` after a task that takes a project. Any other -p asks Fabric for a terminal."""
    return [
        "--project" if word == "-p" and not value.startswith("-") and value not in tasks else word
        for word, value in zip(words, [*words[1:], "-"], strict=True)
    ]


def _translate_pull(policy: str) -> list[str]:
    if policy not in ("always", "missing", "policy"):
        raise UsageError(f"--pull has no value {policy!r}", hint="set a `pull_policy` in the Compose file")
    return ["--pull"] if policy == "always" else []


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
    """Rewrite a command line so that ``--json`` without a file means stdout, ``--move-data`` needs no
    service, ``-q`` may come before the task, and ``-H`` anywhere.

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
        elif word == MOVE_FLAG and (next_word is None or next_word.startswith("-") or next_word in tasks):
            rest.append(f"{MOVE_FLAG}={ALL_SERVICES}")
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
