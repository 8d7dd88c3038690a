"""Lists the files on this machine that a project ships."""

from __future__ import annotations

import errno
import hashlib
import os
import stat
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from pathlib import Path
from typing import NamedTuple, TypeVar

from overweave.agent.model.file_stamps import DigestCache
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.shipping import (
    CONTROL_MODE,
    FOLDER,
    LINK,
    MODE,
    OTHERS_WRITE,
    SavedFile,
    is_litter,
)
from overweave.agent.project.base.frames import CHUNK_BYTES
from overweave.core.files import get_state_folder
from overweave.core.frozen import frozen
from overweave.inventory.compose.text import ComposeError, LimitExceeded, read_project_file

from .checkouts import CheckoutDefaults
from .dockerignore import IgnoreFile, Matches
from .missing_files import Clone, Provenance

T = TypeVar("T")
MAX_BYTES, MAX_FILES = 1 << 30, 50_000
UNREAD = "unread"
INVENTORY = "inventory/overweave.yml"
"""`up` may write it into the project's folder, which must not count as a change."""


@frozen
class LocalFile:
    """A file, folder or link to be shipped. The fields after its ``source`` are those of `WantedFile`."""

    source: Path | str | bytes = field(repr=False)
    signature: str = field(repr=False)
    mode: int = CONTROL_MODE
    owner: int = 0
    group: int | None = None
    chosen: str = ""
    checkout: str = ""
    provenance: Provenance = field(default=Provenance(), repr=False, compare=False)

    @classmethod
    def from_text(cls, text: str) -> LocalFile:
        data = text.encode(errors="surrogateescape")
        return cls(data, hashlib.sha256(data).hexdigest())

    def drop_umask(self) -> LocalFile:
        """Return the file without the write permissions that only its checkout's umask has given it."""
        is_plain = MODE in self.chosen or not (self.checkout and self.mode & OTHERS_WRITE)
        return self if is_plain else replace(self, mode=self.mode & ~OTHERS_WRITE)

    def read_chunks(self) -> Iterator[bytes]:
        if isinstance(self.source, bytes):
            yield self.source
            return
        try:
            with open(self.source, "rb") as file:
                yield from iter(lambda: file.read(CHUNK_BYTES), b"")
        except OSError as e:
            raise make_unreadable_error(e) from e


Tree = dict[str, LocalFile]
"""Files by their path below some top, which is ".", itself."""


class SavedFiles(NamedTuple):
    """Files that hosts have saved. They lie below ``root``, and have these entries in their snapshot."""

    root: Path
    attributes: Mapping[Path, SavedFile]


def make_unreadable_error(error: OSError) -> ComposeError:
    return ComposeError(
        f"{error.filename} can't be read: {error.strerror}",
        hint="make it readable for your user; or move it out of the project, if the hosts don't need it"
        if isinstance(error, PermissionError)
        else "the project's files must be on this machine; an absolute path stands for a file of the host",
    )


def open_digest_cache(folder: Path) -> DigestCache:
    """Return the digests that earlier runs have noted for a project's folder."""
    try:
        (caches := get_state_folder() / "digests").mkdir(0o700, parents=True, exist_ok=True)
    except OSError:
        return DigestCache("")
    return DigestCache(str(caches / hashlib.sha256(os.fsencode(folder)).hexdigest()[:32]))


class FileScanner:
    """Lists a project's files within the limits, and reads each once. The methods raise `OSError`.

    The files of a new tree that the ``cache`` lacks are `UNREAD` until `hash_tree`, so that a project which
    is too large is refused at once. ``skipped`` are the paths that no tree includes. The links in
    ``followed`` are shipped as what they lead to, because Compose needs a path behind them.
    """

    def __init__(
        self,
        saved: SavedFiles | None = None,
        cache: DigestCache | None = None,
        defaults: CheckoutDefaults | None = None,
        clone: Clone | None = None,
    ) -> None:
        self._clone = clone
        self._saved, self._cache, self._defaults = saved, cache or DigestCache(""), defaults
        self._unread: dict[object, os.stat_result] = {}
        self.skipped: set[Path] = set()
        self.followed: set[str] = set()
        self._files: dict[str, LocalFile] = {}
        self._digests: dict[object, str] = {}
        self._bytes, self._user = 0, os.geteuid()

    def follow_links(self, paths: Iterable[Path], folder: Path) -> None:
        """Follow those links on the way to these paths that would lead nowhere on a host, because they are
        absolute or leave the project's ``folder``."""
        links = {part for path in paths for part in (path, *path.parents) if part.is_symlink()}
        self.followed.update(
            str(link)
            for link in links
            if link.readlink().is_absolute() or not link.resolve().is_relative_to(folder.resolve())
        )

    def scan_file(self, path: Path) -> LocalFile:
        """Describe the file that a path leads to."""
        return self._scan_entry(os.path.realpath(path))

    def scan_tree(self, top: Path, leaves_out: Callable[[str], bool] = lambda path: False) -> Tree:
        """Describe a mounted path with all below it, except for git's data, litter, and the paths that the
        caller ``leaves_out``."""
        # Plain text, because `Path` would take most of the time for a large tree.
        tree, skipped = {".": self.scan_file(top)}, {*map(str, self.skipped)}
        base, pending = f"{top}/".replace("//", "/"), [""] if tree["."].signature == FOLDER else []
        while pending:
            children = os.listdir(base + (folder := pending.pop()))
            for name in (folder + child for child in children if child != ".git"):
                if base + name not in skipped and not leaves_out(base + name):
                    tree[name] = file = self._scan_entry(base + name)
                    pending += [f"{name}/"] if file.signature == FOLDER else []
        return drop_litter(_drop_unshipped(tree))

    def scan_context(self, top: Path, dockerfile: str) -> Tree:
        """Describe a build context, without what its .dockerignore excludes. ``dockerfile`` is as the Compose
        file names it; a further context has none."""
        choices = (f"{dockerfile}.dockerignore", ".dockerignore")
        ignore = next((name for name in choices if (top / name).is_file()), "")
        rules = IgnoreFile(read_project_file(top / ignore, any_bytes=True) if ignore else "")
        tree, pending = {".": self.scan_file(top)}, [("", Matches())]
        while pending:
            folder, above = pending.pop()
            if rules.excludes(above) and not os.access(top / folder, os.R_OK | os.X_OK):
                continue
            for name in (folder + child for child in os.listdir(top / folder)):
                matches = rules.match_path(name, above)
                is_kept = not rules.excludes(matches)
                missing = name if is_kept else ""
                while missing and missing not in tree:
                    tree[missing], missing = self._scan_entry(str(top / missing)), os.path.dirname(missing)
                if (is_kept or rules.may_keep_below(name)) and self._is_folder(top / name):
                    pending.append((f"{name}/", matches))
        own = (
            name
            for name in (ignore, dockerfile, spell_dockerfile(top, dockerfile))
            if name and not os.path.isabs(name) and (top / name).exists()
        )
        return _drop_unshipped(tree) | {os.path.normpath(name): self.scan_file(top / name) for name in own}

    def read_files(self, paths: Iterable[Path | str], folder: Path) -> Tree:
        """Return the local ones of these files, hashed, by their path relative to a folder."""
        local = (path for path in paths if isinstance(path, Path))
        return self.hash_tree({relate_path(path, folder): self.scan_file(path) for path in local})

    def hash_tree(self, tree: Tree) -> Tree:
        """Return a tree in which each file has the digest of its content."""
        return {
            name: self._hash_file(file) if file.signature == UNREAD else file for name, file in tree.items()
        }

    def _hash_file(self, file: LocalFile) -> LocalFile:
        if file.source not in self._digests:
            with open(file.source, "rb") as stream:
                self._digests[file.source] = hashlib.file_digest(stream, "sha256").hexdigest()
            self._cache.note(self._unread[file.source], self._digests[file.source])
        return LocalFile(
            file.source,
            self._digests[file.source],
            file.mode,
            file.owner,
            file.group,
            file.chosen,
            file.checkout,
            file.provenance,
        )

    def _is_folder(self, path: Path) -> bool:
        return stat.S_ISDIR((path.stat() if str(path) in self.followed else path.lstat()).st_mode)

    def _scan_entry(self, path: str) -> LocalFile:
        path = os.path.realpath(path) if path in self.followed else path
        if path in self._files:
            return self._files[path]
        if self._saved and not Path(path).parent.resolve().joinpath(Path(path).name).is_relative_to(
            self._saved.root
        ):
            # Otherwise, a host could make this machine send it any file.
            raise ComposeError(
                f"the saved release names {path}, which is outside it",
                hint="check out the release, and run `overweave up`",
            )
        info = os.lstat(path)
        self._bytes += info.st_size
        if (is_large := self._bytes > MAX_BYTES) or len(self._files) >= MAX_FILES:
            limit = f"{MAX_BYTES >> 30} GB" if is_large else f"{MAX_FILES:,} files"
            raise LimitExceeded(
                f"with {_find_bulk([*map(Path, (*self._files, path))], by_size=is_large)}, "
                f"the project ships more than {limit}",
                hint="exclude data in .dockerignore; or keep it on the host, and mount it by an "
                "absolute path",
            )
        if stat.S_ISREG(info.st_mode):
            is_own = info.st_uid == self._user and info.st_mode & stat.S_IRUSR
            if not (is_own or os.access(path, os.R_OK)):
                raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
            if not (signature := self._cache.recall(info)):
                signature, self._unread[path] = UNREAD, info
        elif stat.S_ISLNK(info.st_mode):
            signature = LINK + os.readlink(path)
        else:
            signature = FOLDER if stat.S_ISDIR(info.st_mode) else ""
        attributes = info.st_mode & 0o1777, info.st_uid, info.st_gid
        provenance = Provenance()
        if self._saved:
            saved = self._saved.attributes.get(Path(path), SavedFile(signature, 0o755, 0, 0))
            attributes = saved.mode, saved.owner, saved.group
            provenance = Provenance(saved.clone, saved.is_tracked)
        elif self._clone:
            provenance = self._clone.trace_file(self._relate_to_clone(path, self._clone.folder))
        origin = (self._defaults.list_chosen(info), self._defaults.key) if self._defaults else ("", "")
        self._files[path] = LocalFile(path, signature, *attributes, *origin, provenance)
        return self._files[path]

    @staticmethod
    def _relate_to_clone(path: str, folder: str) -> str:
        # `relpath` would take most of the time for a large tree.
        if path.startswith(f"{folder}/"):
            return path[len(folder) + 1 :]
        return os.path.relpath(
            os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path)),
            os.path.realpath(folder),
        )


def relate_path(path: Path | str, folder: Path) -> str:
    """Return a local path relative to the project's folder. A text is a host's own path, and stays."""
    return os.path.relpath(path, folder) if isinstance(path, Path) else path


def spell_dockerfile(context: Path, written: str) -> str:
    """Return the path of a Dockerfile in its context. Builders fall back on the name in lower case."""
    folder, name = os.path.split(written)
    # A Mac finds a file by either name, and only the list has the true one.
    names = os.listdir(context / folder) if name == "Dockerfile" and not os.path.isabs(written) else [name]
    return os.path.join(folder, name.lower()) if name not in names and name.lower() in names else written


def drop_litter(tree: Tree) -> Tree:
    """Return a tree without litter, and without the folders that git would have removed but for Python's."""
    kept = {name: file for name, file in tree.items() if not is_litter(name)}
    caches = [name for name in tree if name.endswith("/__pycache__")]
    counts = Counter(map(os.path.dirname, kept if caches else ()))
    for folder in map(os.path.dirname, caches):
        while folder in kept and not counts[folder]:
            del kept[folder]
            counts[folder := os.path.dirname(folder)] -= 1
    return kept


def select_below(files: Mapping[str, T], top: str) -> dict[str, T]:
    """Return those of a project's files that lie at or below a path, by their names in its tree."""
    if top == ".":
        return {path: file for path, file in files.items() if path.partition("/")[0] != ".."}
    return {path[len(top) + 1 :] or ".": file for path, file in files.items() if is_within(path, top)}


def list_signatures(files: Tree) -> dict[str, tuple[str, bool]]:
    """Return the content of each file, and whether it is executable, as git would know them."""
    return {path: (file.signature, bool(file.mode & 0o100)) for path, file in files.items()}


def _find_bulk(paths: Sequence[Path], *, by_size: bool) -> Path:
    """Return the deepest file or folder that has most of the bytes, or else most of the files."""
    weights = Counter[tuple[str, ...]]()
    for path in paths:
        weight, parts = path.lstat().st_size if by_size else 1, path.parts
        for depth in range(len(parts) + 1):
            weights[parts[:depth]] += weight
    return Path(*max((parts for parts, weight in weights.items() if 2 * weight > weights[()]), key=len))


def _drop_unshipped(tree: Tree) -> Tree:
    """Leave out sockets, devices, and the inventory with its folder's own entry."""
    own = (INVENTORY, os.path.dirname(INVENTORY)) if INVENTORY in tree else ()
    return {name: file for name, file in tree.items() if file.signature and name not in own}
