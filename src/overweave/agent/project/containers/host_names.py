"""Looks for data that a service has filed under its container's host name."""

from __future__ import annotations

import collections
import contextlib
import itertools
import os
from typing import TYPE_CHECKING

from overweave.agent.project.base.host_project import HostProject

from .written_files import SCRATCH

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

MAX_PATHS = 50_000
"""Such a name is near the top, and the search begins there."""


def find_named_paths(project: HostProject, names: Mapping[str, Sequence[str]]) -> dict[str, tuple[str, str]]:
    """Return one of a service's ``names``, and a path in its containers that has it, for each service with
    such a path in a writable mount. Logs and other scratch files don't count."""
    found: dict[str, tuple[str, str]] = {}
    for service, own in names.items():
        mounts = (mount for entry in project.list_entries([service]) for mount in entry["Mounts"] or ())
        tops = {(m["Source"], m["Destination"]) for m in mounts if m["RW"] and m.get("Source")}
        paths = itertools.islice(_walk_by_depth(sorted(tops)), MAX_PATHS)
        named = ((name, path) for path in paths for name in own if name in path)
        if first := next((pair for pair in named if not _is_scratch(pair[1])), None):
            found[service] = first
    return found


def _is_scratch(path: str) -> bool:
    return path.endswith(".log") or bool(SCRATCH.search(path))


def _walk_by_depth(tops: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield what lies below some folders of the host, by the paths that a container has for them."""
    waiting = collections.deque(tops)
    while waiting:
        source, target = waiting.popleft()
        with contextlib.suppress(OSError), os.scandir(source) as entries:
            for entry in entries:
                yield (path := f"{target}/{entry.name}")
                if entry.is_dir(follow_symlinks=False):
                    waiting.append((entry.path, path))
