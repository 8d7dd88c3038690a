"""Decides which values of -f or --compose are overrides of the one before.

Compose merges all its files, but here several files may be several projects. So a file is merged only if the
command could not work otherwise: one of the two is no project by itself, or both would have the same name.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from overweave.core.compose import ComposeSource
from overweave.inventory.compose.fragments import is_fragment, is_whole_project


def merge_overrides(
    files: Sequence[str],
    is_listed: Callable[[str], bool],
    list_names: Callable[[str], Collection[str]],
    *,
    reads_files: bool,
) -> list[str]:
    """Return a value for each project, as in BASE:OVERRIDE. A file that ``is_listed`` in the inventory is no
    override. ``list_names`` returns the names of the projects that a value means.

    Unless the task ``reads_files``, it also works on a project whose file has a mistake. So it takes a file
    for an override only if the result is whole.
    """
    merged: list[str] = []

    def is_override(file: str, later: Sequence[str]) -> bool:
        base, source = ComposeSource.parse(merged[-1]), ComposeSource.parse(file)
        if not source.file.is_file() or source.overrides or is_listed(file):
            return False
        if {*list_names(merged[-1])}.intersection(list_names(file)) - {""}:
            return True
        if not (is_fragment(source, beside=base) or is_fragment(base)):
            return False
        longer = (":".join((merged[-1], file, *later[:count])) for count in range(len(later) + 1))
        return reads_files or any(is_whole_project(ComposeSource.parse(value)) for value in longer)

    distinct = list({ComposeSource.parse(file): file for file in files}.values())
    for index, file in enumerate(distinct):
        if merged and is_override(file, distinct[index + 1 :]):
            merged[-1] += f":{file}"
        else:
            merged.append(file)
    return merged
