"""Completes hosts after -H in a shell. Invoke completes tasks and options."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from overweave.cli.execution.inventory_file import find_inventory_file
from overweave.core.errors import OverweaveError

HOST_FLAGS = ("-H", "--hosts")


def complete_hosts(words: Sequence[str]) -> list[str]:
    """Return shell completions for the -H host list at the end of the command line ``words``; none if it
    ends otherwise.

    A list made up of known host names gets none either. Shells omit an empty last word, so the user may
    already be on the next argument.
    """
    previous_word, typed = ("", "", *words)[-2:]
    if typed in HOST_FLAGS:
        typed = ""
    elif previous_word not in HOST_FLAGS:
        return []
    *chosen, _ = typed.split(",")
    names = _read_inventory_host_names(
        next((value for flag, value in pairwise(words) if flag == "--inventory"), None)
    )
    if typed and set(typed.split(",")) <= set(names):
        return []
    return [",".join([*chosen, name]) for name in names if name not in chosen]


def _read_inventory_host_names(file: str | None) -> list[str]:
    """Names of the hosts in the inventory that a command would use."""
    # Imported late: only hosts need YAML.
    from overweave.inventory.host_names import read_host_names

    try:
        path = find_inventory_file((), file)
        return read_host_names(path) if path else []
    except OverweaveError:
        return []
