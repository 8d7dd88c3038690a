"""The output of ``--list`` and ``--help TASK``: all tasks by subject, and how to call one."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator

from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext

GROUPS = {
    "Start here": ("preflight", "deploy-overlay", "validate-overlay", "doctor", "destroy-overlay"),
    "See what is there": (
        "status",
        "networks",
        "trace",
        "plan-overlay",
        "bench-overlay",
        "backends",
        "audit",
    ),
    "Change the overlay": ("repair", "apply-networks", "add-host", "remove-host", "replace-host"),
    "Encrypted tunnel": ("rotate-tunnel-keys", "leave-tunnel"),
    "Inventory": ("init", "show-inventory", "inventory-schema"),
    "Swarm": (
        "migrate",
        "prove-services",
        "replace-address",
        "rotate-join-tokens",
        "swarm-unlock-key",
        "unlock-swarm",
        "rotate-unlock-key",
    ),
    "Store of engines up to Docker 20.10": (
        "store-status",
        "store-backup",
        "store-backups",
        "store-restore",
        "store-rebuild",
        "store-add-server",
        "store-remove-server",
        "store-replace-server",
        "store-upgrade",
        "store-recover-quorum",
        "store-token",
        "consul-ui",
        "rotate-gossip-key",
        "rotate-certificates",
    ),
}
FOLDERS = {
    "runbook.": "Runbooks",
    "lab.": "Lab on this machine",
}
OTHERS = "Your own"
EXAMPLE = "Example: "
KINDS = {int: "=INT", float: "=NUMBER", bool: ""}
Rows = list[tuple[str, str]]


def groups(names: Iterable[str]) -> dict[str, list[str]]:
    """Tasks by the title of their group, in the order in which people need them."""
    left = dict.fromkeys(names)
    by_title: dict[str, list[str]] = {}
    for title, listed in GROUPS.items():
        by_title[title] = [name for name in listed if name in left]
    for folder, title in FOLDERS.items():
        by_title[title] = [name for name in left if name.startswith(folder)]
    grouped = {name for names in by_title.values() for name in names}
    by_title[OTHERS] = [name for name in left if name not in grouped]
    return {title: names for title, names in by_title.items() if names}


def words(task: ParserContext) -> tuple[str, ...]:
    """A task's name and its positional arguments."""
    return (str(task.name), *(arg.names[0].upper() for arg in task.positional_args))


def arguments(task: ParserContext) -> Rows:
    """A task's positional arguments with their help."""
    return [(arg.names[0].upper(), arg.help or "") for arg in task.positional_args]


def options(task: ParserContext) -> Rows:
    """A task's options by name, with their help."""
    named: list[Argument] = [arg for arg in task.args.values() if not arg.positional]
    return sorted((f"--{arg.names[0]}{KINDS.get(arg.kind, '=STRING')}", arg.help or "") for arg in named)


def prose(docstring: str, width: int, indent: str) -> Iterator[str]:
    """A docstring, wrapped. Examples stay on one line, so that people can copy them."""
    for paragraph in docstring.strip().split("\n\n"):
        example = paragraph.startswith(EXAMPLE)
        lines = paragraph.splitlines() if example else textwrap.wrap(paragraph, width - len(indent))
        yield from (indent + line for line in lines)
        yield ""
