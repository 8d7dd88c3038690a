"""Says what a container has written outside its mounts, beyond scratch files. That ends with the
container."""

from __future__ import annotations

import contextlib
import os
import posixpath
import re
import stat
from typing import TYPE_CHECKING, Any, Mapping, NamedTuple, Sequence

from overweave.agent.linux.mounts import list_mounts
from overweave.agent.model.mount_paths import list_parents
from overweave.agent.model.stock_files import is_stock_file
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, get_name
from overweave.agent.runtime.engine import EngineClient, EngineError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Copied = Mapping[str, Sequence[str]]
"""By service, the paths in its containers to which Compose copies configs and secrets."""
FOREIGN = re.compile(
    r"^/(dev|proc|sys|(var/)?(run|lock))/"
    r"|^/\.(dockerenv|overweave-deleted\.json)$"
    r"|^/(etc/(hosts|hostname|mtab|resolv\.conf)|(usr/)?sbin/docker-init)$"
)
"""What Docker or a rescue puts there, and what only means something to running processes."""
SCRATCH = re.compile(
    # Temporary files, caches and logs.
    r"/(te?mp|\.?cache|\.npm|__pycache__|logs?)/|\.(pid|lock|sock|pyc)$"
    r"|(^/[^/]+|/(access|error))\.log$"
    # What a visit with `exec` leaves.
    r"|/\.((ba|a|z)?sh|psql|mysql|mariadb|sqlite|rediscli|valkeycli|python|node_repl)_history$|/\.lesshst$"
    # The stock nginx writes these when it starts.
    r"|^/etc/nginx/conf\.d/[^/]+\.conf$"
)
"""Whatever this does not know counts as data."""
DELETED = 2
ATTEMPTS = 3
"""The engine gives up if a file vanishes while it compares."""


class Layer(NamedTuple):
    """How a container differs from its image, outside its mounts: the paths that are ``present``, and the
    ``deleted`` ones. The ``data`` among both would be missed, and comes first if it is no stock file."""

    present: Sequence[str] = ()
    deleted: Sequence[str] = ()
    data: Sequence[str] = ()


def read_layer(engine: EngineClient, entry: Any, copied: Copied) -> Layer:
    """Return the whole change of a listed container; an empty one if that has only scratch files, and what
    its image writes at each start. Raises `Failure`.

    The engine reads the folders of the whole image for that, so ask only for a container that is about to go.
    """
    kinds = {change["Path"]: change["Kind"] for change in _ask_for_changes(engine, entry)}
    folders = {posixpath.dirname(path) for path in kinds}
    own = sorted(path for path in kinds if not FOREIGN.search(path))
    data = [path for path in own if path not in folders and not SCRATCH.search(path)]
    if not (has_own_files(entry, data) and (container := engine.get(f"/containers/{entry['Id']}/json"))):
        return Layer()
    given = {*_list_mount_points(container), *copied.get(get_label(entry, "service"), ())}
    own = [path for path in own if given.isdisjoint((path, *list_parents(path)))]
    root, deleted = _find_root(container), {path for path in own if kinds[path] == DELETED}
    data = [path for path in {*data}.intersection(own) if path in deleted or _may_be_file(root, path)]
    if not has_own_files(entry, data):
        return Layer()
    data.sort(key=lambda path: (is_stock_file(path, entry), path in deleted, path))
    return Layer([path for path in own if path not in deleted], sorted(deleted), data)


def has_own_files(entry: Any, paths: Iterable[str]) -> bool:
    """Return whether a listed container's successor would lack any of these files."""
    return not all(is_stock_file(path, entry) for path in paths)


def survey_written_files(project: HostProject, services: Sequence[str], copied: Copied) -> dict[str, str]:
    """Return a file that it has written, for each of these services that has any."""
    found: dict[str, str] = {}
    for entry in project.list_entries(services):
        service = get_label(entry, "service")
        if service not in found and (paths := read_layer(project.engine, entry, copied).data):
            found[service] = paths[0]
    return found


def _ask_for_changes(engine: EngineClient, entry: Any, attempts: int = ATTEMPTS) -> list[Any]:
    try:
        return engine.get(f"/containers/{entry['Id']}/changes") or []
    except EngineError as e:
        if attempts > 1:
            return _ask_for_changes(engine, entry, attempts - 1)
        name = get_name(entry)
        raise Failure(
            f"Docker can't say what {name} has written, which would be lost with it",
            str(e),
            f"`docker diff {name}` there says why. If it has nothing of worth, `docker rm -f {name}` it",
        ) from e


def _list_mount_points(container: Any) -> Iterator[str]:
    yield from (mount["Destination"] for mount in container["Mounts"] or ())
    # Only the kernel has the point to which a target leads through a link.
    with contextlib.suppress(OSError):
        if pid := container["State"]["Pid"]:
            yield from (mount.point for mount in list_mounts(pid))


def _find_root(container: Any) -> str:
    """Return where the host sees a container's own files; "" for a stopped one in containerd's store."""
    layer = ((container.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir")
    pid = container["State"]["Pid"]
    return layer or (f"/proc/{pid}/root" if pid else "")


def _may_be_file(root: str, path: str) -> bool:
    """Return whether a changed path is not known to be an empty folder, a link, a socket or the like."""
    with contextlib.suppress(OSError):
        return not root or stat.S_ISREG(os.lstat(root + path).st_mode)
    return True
