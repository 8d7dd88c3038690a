"""Gives each printed `overweave ...` command the options with which the run has chosen its hosts and its
project, so that it works when typed. Messages write the bare command between backticks, and the consoles
complete it. Reports for programs keep the bare one. A message about other hosts than the run's names only the
task, without the word overweave."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import pairwise
from typing import Any

from overweave.cli.shell.entries import name_task, read_entries
from overweave.core.errors import UsageError
from overweave.core.wording import split_comma_list

QUOTED = re.compile(r"`[^`]*`")
COMMAND = re.compile(
    r"(?:(?<=`)|(?<= && ))overweave (?P<task>[a-z][\w.-]*)(?P<rest>[^`\n]*?)(?=`| && [^`\n]*`)"
)
HOSTS_OPTION = re.compile(r"(?<![\w-])-H ([\w.,:@\[\]-]*\w)")
PROJECT_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*")
PROMPTS = ("prompt-for-login-password", "prompt-for-passphrase", "prompt-for-sudo-password")
SWITCHES = ("vagrant", *PROMPTS)
LOGIN_FLAGS = {
    "identity": "-i",
    "ssh-config": "-S",
    "config": "--config",
    "connect-timeout": "--connect-timeout",
    **{name: f"--{name}" for name in PROMPTS},
}
FLAGS = {
    "hosts": "-H",
    **LOGIN_FLAGS,
    **{name: f"--{name}" for name in ("vagrant", "inventory", "network", "compose", "env-file", "profile")},
    "project": "-p",
}
"""The options that are kept, each with the flag that is printed."""
PROJECT_OPTIONS = ("compose", "env-file", "profile", "project")
COMMAND_TASKS = ("exec", "run")
"""All that follows their service belongs to its command."""
ANY_NETWORK_TASKS = {
    *("check", "doctor", "repair", "status", "networks", "flows", "trace", "forward"),
    *("validate-overlay", "bench-overlay", "prove-services"),
}
"""Their --network may be a further network, which other tasks would take for the main one."""
UNKNOWN_FILE = "FILE"

Values = dict[str, list[str]]
"""The values of options by name; none for a switch that is on."""


@dataclass
class RunChoices:
    """What the running task was told.

    ``list_projects`` returns the names of the projects that values of --compose and --env-file mean.
    """

    is_started: bool = False
    task: str = ""
    values: Values = field(default_factory=dict)
    list_projects: Callable[[str, list[str] | None], Collection[str]] = lambda *_: ()


RUN = RunChoices()
"""No context variable, since threads print, too."""


def keep_options(given: Mapping[str, Any], task: str = "") -> None:
    """Start a run with these parsed options, by their names with dashes; or end it, with none."""
    RUN.is_started, RUN.task, RUN.values, RUN.list_projects = bool(given), task, {}, lambda *_: ()
    for name in FLAGS:
        if value := given.get(name):
            entries = [] if value is True else value if isinstance(value, list) else [value]
            RUN.values[name] = list(map(str, entries))


def keep_typed_options(words: Sequence[str]) -> None:
    """Start a run with the options of a command line that could not be parsed. Some short flags have several
    meanings, so they count only with a value that fits."""
    values = read_option_words(words)
    values.pop("network", None)
    files = [file for flag, file in pairwise(words) if flag == "-f" and os.path.exists(file)]
    values["compose"] = [*filter(None, [":".join(files)]), *values.get("compose", ())]
    values["identity"] = [key for key in values.get("identity", ()) if os.path.isfile(key)]
    values["project"] = [name for name in values.get("project", ()) if PROJECT_NAME.fullmatch(name)]
    keep_options({name: values[name] or name in SWITCHES for name in values})


def drop_options(*names: str) -> None:
    """Leave these options out from now on."""
    RUN.values = {name: values for name, values in RUN.values.items() if name not in names}


def replace_hosts(hosts: Sequence[str]) -> None:
    """Print these words for -H from now on, if the run has that option."""
    if "hosts" in RUN.values:
        RUN.values["hosts"] = [",".join(hosts)]


def replace_files(typed: Sequence[str], merged: Sequence[str]) -> None:
    """Print these values of --compose from now on, if the run has the ``typed`` ones."""
    if RUN.values.get("compose") == list(typed):
        RUN.values["compose"] = list(merged)


def complete_commands(text: str) -> str:
    """Return a text whose commands have the run's options."""
    for position, words in reversed(list_insertions(text)):
        text = f"{text[:position]}{words}{text[position:]}"
    return text


def list_insertions(text: str) -> list[tuple[int, str]]:
    """Return what the commands of a text lack, each with its position."""
    insertions = list(_list_login_insertions(text)) if "-H " in text else []
    for match in COMMAND.finditer(text) if "`overweave " in text else ():
        with contextlib.suppress(ValueError):  # A quote is open, as in a line that was cut.
            if words := list(_list_missing_words(match["task"], shlex.split(match["rest"]))):
                position = match.end("task" if match["task"] in COMMAND_TASKS else "rest")
                insertions.append((position, f" {shlex.join(words)}"))
    return sorted(insertions, key=lambda insertion: insertion[0])


def _list_login_insertions(text: str) -> Iterator[tuple[int, str]]:
    """Give the names after a text's own -H the user and the port with which they were typed."""
    # Imported late: few texts have that option.
    from overweave.inventory.hosts_option import expand_host_ranges, parse_host

    typed = {}
    with contextlib.suppress(UsageError):
        words = expand_host_ranges(split_comma_list(*RUN.values.get("hosts", ())))
        typed = {parse_host(word).name: word for word in words}
    for option in HOSTS_OPTION.finditer(text):
        position = option.start(1)
        for name in option[1].split(","):
            user, found, port = typed.get(name, name).rpartition(name)
            if found and (user or port):
                yield from ((position, user), (position + len(name), port))
            position += len(name) + 1


def read_option_words(words: Sequence[str]) -> Values:
    """Return the kept options that have a value in a command line, without knowing its task."""
    names = {flag: name for name, flag in FLAGS.items()} | {f"--{name}": name for name in FLAGS}
    values: Values = {}
    for word, following in zip(words, [*words[1:], ""], strict=False):
        flag, _, value = word.partition("=")
        if word == "--":
            break
        if flag in names:
            values.setdefault(names[flag], []).extend(() if names[flag] in SWITCHES else [value or following])
    return values


def _list_missing_words(task: str, words: Sequence[str]) -> Iterator[str]:
    if not RUN.is_started or "inventory" not in (takes := _read_task_options().get(task, ())):
        return
    own = read_option_words(words)
    wanted = {name: RUN.values[name] for name in ("hosts", *LOGIN_FLAGS) if name in RUN.values}
    if own.keys() & {"inventory", "vagrant"}:
        wanted.pop("hosts", None)
    else:
        wanted |= _pick_values(("vagrant", "inventory"), takes)
    if task in ANY_NETWORK_TASKS or RUN.task not in ANY_NETWORK_TASKS:
        wanted |= _pick_values(["network"], takes)
    wanted |= _choose_project_options(task, takes, own, words)
    for name, values in wanted.items():
        # Only the tasks of Compose know -p.
        flag = "--project" if name == "project" and "." in task else FLAGS[name]
        if name not in own:
            yield from (word for value in values for word in (flag, value)) if values else [flag]


def _choose_project_options(task: str, takes: Collection[str], own: Values, words: Sequence[str]) -> Values:
    if "compose" in own:
        return {}
    if "project" not in takes:
        # Such a task would take the files for a project of their usual name, and can't remove what they want.
        is_misread = RUN.values.keys() & {"project", "env-file"} or {"--remove", "--external"} & {*words}
        return {} if is_misread else _pick_values(["compose"], takes)
    if "project" not in own:
        return _pick_values(PROJECT_OPTIONS, takes)
    # The name is enough for all tasks but `up`.
    return _find_project_files(own["project"][0]) if task == "up" else {}


def _find_project_files(project: str) -> Values:
    """Return the options with which `up` finds a project's files. Without any, it would deploy those of the
    current folder under that name."""
    if RUN.values.get("project") == [project]:
        return _pick_values(PROJECT_OPTIONS, PROJECT_OPTIONS)
    for file in RUN.values.get("compose") or [""]:
        if project in RUN.list_projects(file, RUN.values.get("env-file")):
            files = {"compose": [file]} if file else {}
            return files | _pick_values(("env-file", "profile"), PROJECT_OPTIONS)
    return {} if project in RUN.list_projects("", None) else {"compose": [UNKNOWN_FILE]}


def _pick_values(names: Sequence[str], takes: Collection[str]) -> Values:
    return {name: RUN.values[name] for name in names if name in RUN.values and name in takes}


@cache
def _read_task_options() -> dict[str, set[str]]:
    """Return the names of the options of our tasks and runbooks, by what users type."""
    return {
        name_task(entry): {argument["names"][0] for argument in entry["arguments"]}
        for entries in read_entries().values()
        for entry in entries
    }
