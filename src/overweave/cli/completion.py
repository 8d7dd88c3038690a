"""Completes hosts after -H in a shell. Invoke completes tasks and options."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from overweave.core.errors import OverweaveError

from .inventory_file import file_of

FLAGS = ("-H", "--hosts")


def hosts(words: Sequence[str]) -> list[str]:
    """Completions of the last word of a command line, if it is a list of hosts; else nothing.

    Shells leave out an empty last word. So a list that has only known hosts counts as finished, and the next
    word as begun.
    """
    before, typed = ("", "", *words)[-2:]
    if typed in FLAGS:
        typed = ""
    elif before not in FLAGS:
        return []
    *chosen, _ = typed.split(",")
    names = _host_names(next((value for flag, value in pairwise(words) if flag == "--inventory"), None))
    if typed and set(typed.split(",")) <= set(names):
        return []
    return [",".join([*chosen, name]) for name in names if name not in chosen]


def _host_names(file: str | None) -> list[str]:
    """Names of the hosts in the inventory that a command would use."""
    # Imported late: only hosts need YAML.
    from overweave.inventory.host_names import host_names

    try:
        path = file_of((), file)
        return host_names(path) if path else []
    except OverweaveError:
        return []
