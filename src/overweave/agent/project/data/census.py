"""Lists a service's files before it gets other code, and later says whether they are as they were.

A *census* is a file with a line of JSON for its `Header`, and one for each `Folder`. It stays until the
service is whole again, so a second failed release is compared with the last good one, too.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import json
import os
import re
import stat
import time
from collections import deque
from typing import TYPE_CHECKING, Any, List, NamedTuple

from overweave.agent.linux.files import open_regular_file, read_start
from overweave.agent.linux.mounts import find_mount
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import STATE_FOLDER
from overweave.agent.project.base.frames import BUSY, send_frame
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.reserve import make_room
from overweave.agent.project.base.state import parse_time
from overweave.agent.project.files.origins import ASIDE, UNFINISHED

from .places import is_network_file_system

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

MAX_FILES, MAX_SECONDS = 1_000_000, 60
"""The limits of one service's census."""
MAX_FOLDER_ENTRIES = 200_000
"""A folder is read as a whole, and takes up to 1 KB of memory for each entry."""
ENTRY_POINT_SECONDS, MAX_DIGESTED_FILE, MAX_DIGESTED_BYTES = 60, 1 << 20, 64 << 20
"""Entry points write the same files anew at each start. So the small files that were written so soon after
the last one are compared by their content."""
SYSTEM_FOLDERS = ("/proc", "/sys", "/dev", "/run")
SUFFIX = ".census"
COMPILED = "__pycache__"
"""Python writes this anew for each version of its mounted code."""
DATABASE_FILE = re.compile(
    r"\.(db3?|sqlite3?|duckdb|mdb|rdb|aof)$|^(PG_VERSION|CURRENT|WiredTiger|ibdata1)$", re.IGNORECASE
)
"""A folder with such a file is a database's, where any new file may be a part of the old ones."""
JOURNAL_SUFFIXES = ("-wal", "-journal", ".wal")
"""The name of a database of any name, with one of these, has changes that the database itself lacks."""
STATELESS_SUFFIXES = ("-shm", ".lock", ".pid")

Stamp = List[Any]
"""A file's inode, size and time of change; the digest of its content, or ""; whether `up` has shipped it."""


class Header(NamedTuple):
    """The files were ``listed`` while the old containers ran, and the first new one has ``started`` after
    these had stopped. Both are in nanoseconds. ``gap`` is why the census is not complete, or "".
    ``former`` has the last start of each old container, by its ID."""

    listed: int
    started: int
    gap: str
    former: Mapping[str, str] = {}


class Folder(NamedTuple):
    """The ``files`` at a ``path`` of the host, which containers see at ``target``. If a single file is
    mounted, these are its paths, and its name is "". A folder that ``is_remote`` has another's clock."""

    path: str
    target: str
    is_remote: bool
    inode: int = 0
    changed: int = 0
    files: Mapping[str, Stamp] = {}
    folders: Sequence[str] = ()

    def locate(self, name: str) -> str:
        return os.path.join(self.path, name) if name else self.path


class _TooLarge(Exception):
    pass


class Census:
    """The census of a service, whose old containers are the inspected ``containers``."""

    def __init__(self, project: HostProject, service: str, containers: Iterable[Any]) -> None:
        self._project, self._service, self._containers = project, service, [*containers]
        self._starts = [parse_time(container["State"]["StartedAt"]) for container in self._containers]
        self._listed, self._gap = time.time_ns(), ""
        # As text, a million files take a fifth of the memory.
        self._lines: list[str] = []
        self._gone: set[str] = set()
        self._count = self._digested = 0
        self._end = self._shown = 0.0

    def list_files(self) -> None:
        """List the files, while the old containers still run."""
        # A bound volume's own folder is empty once they have stopped.
        mounts = {
            self._project.bound_volumes.get(mount.get("Name", ""), mount["Source"]): mount["Destination"]
            for container in self._containers
            for mount in container["Mounts"] or ()
            if mount["RW"] and mount["Type"] in ("volume", "bind")
        }
        self._shown = time.monotonic()
        with self._note_gap():
            for source, target in mounts.items():
                path = os.path.realpath(source) if source else ""
                if not os.path.exists(path):
                    self._gap = f"the host does not see what is mounted at {target}"
                elif not any(is_within(path, top) for top in SYSTEM_FOLDERS):
                    self._add_tree(Folder(path, target, is_network_file_system(find_mount(path).kind)))

    def save(self, started: int) -> None:
        """Catch up with the files that have come and gone before the new containers have ``started``, and
        save the census. This runs beside that start, so it trusts no folder that has changed since."""
        self._shown, self._starts = float("inf"), []
        with self._note_gap():
            for index in range(len(self._lines)):
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                    self._revise_folder(index, started)
        path = _locate_census(self._project, self._service)
        former = {container["Id"]: container["State"]["StartedAt"] for container in self._containers}
        # Without a census, the service stays at its new version.
        make_room(sum(map(len, self._lines)))
        with contextlib.suppress(OSError):
            with open(f"{path}.new", "w", encoding="ascii") as file:
                print(json.dumps(Header(self._listed, started, self._gap, former)), file=file)
                file.writelines(f"{line}\n" for line in self._lines if line and not self._gap)
                file.flush()
                os.fsync(file.fileno())
            os.replace(f"{path}.new", path)

    @contextlib.contextmanager
    def _note_gap(self) -> Iterator[None]:
        self._end = time.monotonic() + MAX_SECONDS
        try:
            yield
        except _TooLarge:
            self._gap, self._lines = "it has too many files to compare", []
        except OSError as e:
            self._gap, self._lines = f"its files can't be listed: {e.strerror}", []

    def _revise_folder(self, index: int, started: int) -> None:
        listed = Folder(*json.loads(self._lines[index]))
        if listed.path in self._gone:
            self._lines[index] = ""
            self._gone.update(map(listed.locate, listed.folders))
            return
        if listed.is_remote or os.lstat(listed.path).st_mtime_ns == listed.changed:
            return
        self._count -= len(listed.files) + 1
        found = self._read_folder(listed)
        if found.inode != listed.inode or os.lstat(found.path).st_ctime_ns > started:
            return
        files = dict(found.files)
        for name in files.keys() & listed.files.keys():
            if files[name][:3] == listed.files[name][:3] or files[name][2] > started:
                files[name] = listed.files[name]
        self._lines[index] = json.dumps(found._replace(files=files))
        self._gone.update(map(listed.locate, {*listed.folders} - {*found.folders}))
        for name in {*found.folders} - {*listed.folders}:
            self._add_tree(_enter_folder(found, name))

    def _add_tree(self, top: Folder) -> None:
        waiting = deque([top])
        while waiting:
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                folder = self._read_folder(waiting.popleft())
                self._lines.append(json.dumps(folder))
                waiting += (_enter_folder(folder, name) for name in folder.folders)

    def _read_folder(self, folder: Folder) -> Folder:
        own, files, folders = os.lstat(folder.path), {}, []
        self._count_entry()
        for name in _list_names(folder.path) if stat.S_ISDIR(own.st_mode) else [""]:
            with contextlib.suppress(FileNotFoundError):
                info = os.lstat(path := folder.locate(name))
                if stat.S_ISREG(info.st_mode) or stat.S_ISLNK(info.st_mode):
                    self._count_entry()
                    digest = _digest_file(path, info) if self._is_worth_digest(info) else ""
                    files[name] = [*_stamp_file(info), digest, path in self._project.manifest]
                elif stat.S_ISDIR(info.st_mode) and name not in (UNFINISHED, ASIDE, COMPILED):
                    folders += [name] if path not in SYSTEM_FOLDERS else []
        return folder._replace(inode=own.st_ino, changed=own.st_mtime_ns, files=files, folders=folders)

    def _count_entry(self) -> None:
        self._count, now = self._count + 1, time.monotonic()
        if self._count > MAX_FILES or now > self._end:
            raise _TooLarge
        if now > self._shown + 5:
            self._shown = now
            send_frame(BUSY, f"listing the files of {self._service}: {self._count} so far")

    def _is_worth_digest(self, info: os.stat_result) -> bool:
        if not any(0 <= info.st_ctime - start <= ENTRY_POINT_SECONDS for start in self._starts):
            return False
        cost = max(info.st_size, 4096)
        if cost > min(MAX_DIGESTED_FILE, MAX_DIGESTED_BYTES - self._digested):
            return False
        self._digested += cost
        return True


def _list_names(path: str) -> list[str]:
    with os.scandir(path) as entries:
        names = [entry.name for entry in itertools.islice(entries, MAX_FOLDER_ENTRIES + 1)]
    if len(names) > MAX_FOLDER_ENTRIES:
        raise _TooLarge
    return names


def _enter_folder(parent: Folder, name: str) -> Folder:
    return Folder(parent.locate(name), os.path.join(parent.target, name), parent.is_remote)


def _stamp_file(info: os.stat_result) -> list[int]:
    """Owners and modes are left out: entry points set them at each start, and so will the old one."""
    return [info.st_ino, info.st_size, info.st_mtime_ns]


def _digest_file(path: str, info: os.stat_result) -> str:
    """Return the digest of a small file, or of a link's text; "" if it has gone meanwhile."""
    with contextlib.suppress(OSError):
        if stat.S_ISLNK(info.st_mode):
            return "link:" + hashlib.sha256(os.readlink(os.fsencode(path))).hexdigest()
        with open_regular_file(path) as file:
            if file is not None:
                return hashlib.sha256(read_start(file, MAX_DIGESTED_FILE + 1)).hexdigest()
    return ""


def _locate_census(project: HostProject, service: str) -> str:
    return f"{STATE_FOLDER}/{project.name}.{service}{SUFFIX}"


def has_census(project: HostProject, service: str) -> bool:
    return os.path.exists(_locate_census(project, service))


def read_former_starts(project: HostProject, service: str) -> Mapping[str, str]:
    """Return the `Header.former` of a service's census; nothing without one."""
    path = _locate_census(project, service)
    with contextlib.suppress(FileNotFoundError), open(path, encoding="ascii") as file:
        return Header(*json.loads(next(file))).former
    return {}


def remove_censuses(project: HostProject, kept: Container[str]) -> None:
    """Remove those of all but the ``kept`` services."""
    prefix = f"{project.name}."
    names = os.listdir(STATE_FOLDER) if os.path.isdir(STATE_FOLDER) else ()
    for name in (name for name in names if name.startswith(prefix)):
        service, suffix, rest = name[len(prefix) :].rpartition(SUFFIX)
        if suffix and rest in ("", ".new") and service not in kept:
            os.unlink(f"{STATE_FOLDER}/{name}")


def compare_censuses(project: HostProject, services: Iterable[str]) -> dict[str, str]:
    """Return, for each of the services that has a census, why its old code must not get the data; "" if each
    file is as the old containers have left it."""
    return {name: _compare_census(project, name) for name in services if has_census(project, name)}


def _compare_census(project: HostProject, service: str) -> str:
    with open(_locate_census(project, service), encoding="ascii") as file:
        header = Header(*json.loads(next(file)))
        folders = (Folder(*json.loads(line)) for line in file)
        try:
            changes = (change for folder in folders for change in _list_changes(project, header, folder))
            return header.gap or next(changes, "")
        except OSError as e:
            return f"its files can't be compared: {e.strerror}"


def _list_changes(project: HostProject, header: Header, folder: Folder) -> Iterator[str]:
    for name, (*stamp, digest, was_shipped) in folder.files.items():
        path, target = folder.locate(name), os.path.join(folder.target, name).rstrip("/")
        try:
            info = os.lstat(path)
        except (FileNotFoundError, NotADirectoryError):
            if not (was_shipped and path not in project.manifest):
                yield f"{target} has been removed"
            continue
        # `save` may have found a file only after a new container had written to it.
        is_late = not folder.is_remote and header.started < stamp[2] <= time.time_ns()
        if _stamp_file(info) == stamp and not is_late:
            continue
        is_of_old_container = not folder.is_remote and header.listed <= info.st_mtime_ns <= header.started
        is_shipped = path in project.manifest and project.manifest[path].stamp == info.st_mtime_ns
        is_same = digest and info.st_size == stamp[1] and _digest_file(path, info) == digest
        if not ((is_of_old_container and info.st_ino == stamp[0]) or is_shipped or is_same):
            yield f"{target} has been changed"
    yield from _list_database_parts(project, header, folder)


def _list_database_parts(project: HostProject, header: Header, folder: Folder) -> Iterator[str]:
    """Yield the new files that may have changed a database beside them, as SQLite's write-ahead log does."""
    has_database = any(map(DATABASE_FILE.search, folder.files))
    since = 0 if folder.is_remote else header.started
    with contextlib.suppress(FileNotFoundError, NotADirectoryError), os.scandir(folder.path) as entries:
        for entry in (entry for entry in entries if entry.name not in folder.files):
            bases = (entry.name[: -len(end)] for end in JOURNAL_SUFFIXES if entry.name.endswith(end))
            is_part = has_database or any(base in folder.files for base in bases)
            is_harmless = entry.name.endswith(STATELESS_SUFFIXES) or entry.path in project.manifest
            if is_part and not is_harmless and _has_new_content(entry, since):
                yield f"{os.path.join(folder.target, entry.name)} is new beside a database"


def _has_new_content(entry: os.DirEntry[str], since: int) -> bool:
    with contextlib.suppress(FileNotFoundError):
        info = entry.stat(follow_symlinks=False)
        return stat.S_ISREG(info.st_mode) and info.st_size > 0 and info.st_ctime_ns > since
    return False
