"""Brings the files that have holes or reserved space up to date, block by block.

rsync reads each hole on both hosts, can't tell one from reserved space, and before 3.3.0 leaves old bytes
where it makes one in place. So it gets these files when their contents and times are right already, and only
sets their owners and attributes. The dialogue is:

1. The target names its files with holes, since they may have none at the source any more.
2. The source lists those, and its own.
3. For each that is not current, the target sends the digests of its blocks. The source answers with the
   blocks that differ, and with the file's layout.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import heapq
import itertools
import os
import shutil
import zlib
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.placement import RecordFields
from overweave.agent.project.base.frames import COPIED, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject

from .extents import (
    BLOCK_BYTES,
    ZEROS,
    list_data_extents,
    list_reserved_extents,
    punch_hole,
    read_blocks,
    reserve_space,
)
from .places import locate_data, locate_unfinished
from .placing import split_path
from .streams import Dialogue, hold_dialogue, start_thread
from .trees import create_file, open_file, walk_files

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

PAGE_BYTES = 4096
LARGE_BYTES = 16 << 20
"""So many zeros take rsync a noticeable time."""
SLACK_BYTES = 1 << 17
"""What a file may take on its disk beyond its data, for the file system's own tables."""
MAX_SKIPPED_FILES = 1000
"""rsync compares each name with each that it is to skip."""


class SparseFile(NamedTuple):
    """A file of the source. ``linked_to`` is an earlier name of the same file, if it has one."""

    name: str
    size: int
    time: int
    allocated: int
    linked_to: str


def serve_sparse_files(project: HostProject, key: str, paths: RecordFields) -> None:
    """Answer the `fetch_sparse_files` of another host. That one reports if it ends early."""
    project.set_fields(paths)
    with contextlib.suppress(EOFError, BrokenPipeError):
        hold_dialogue(partial(_serve_files, *split_path(locate_data(project, key).path)))


def fetch_sparse_files(project: HostProject, key: str, trusts_times: bool) -> list[str]:
    """Update the copy that `prepare_copy` has begun, and return the names of the large files."""
    path = locate_data(project, key).path
    fetcher = _Fetcher(f"{locate_unfinished(path)}/copy", trusts_times=trusts_times)
    try:
        files = hold_dialogue(fetcher.fetch_files, lambda: send_frame(COPIED, fetcher.copied))
    except EOFError:
        return []  # The tool has the source's reason.
    except OSError as e:
        if e.errno in (errno.ENOSPC, errno.EDQUOT):
            shutil.rmtree(locate_unfinished(path), ignore_errors=True)
        raise Failure(f"{path} can't be written", str(e)) from e
    largest = heapq.nlargest(MAX_SKIPPED_FILES, files, key=lambda file: file.size)
    return [file.name for file in largest if file.size >= LARGE_BYTES]


def _is_sparse(folder: str, name: str, info: os.stat_result) -> bool:
    """Return whether a file has a hole, much that is only reserved, or reserved space beyond its end."""
    lack = info.st_size - info.st_blocks * 512
    if -SLACK_BYTES < lack <= 0 and info.st_size < LARGE_BYTES:
        return False
    with open_file(folder, name) as file:
        if file is None:
            return False
        unwritten = info.st_size - sum(end - start for start, end in list_data_extents(file, info.st_size))
        # A file on a compressing file system lacks space, too, but has no hole.
        if unwritten >= LARGE_BYTES or (unwritten and lack > 0):
            return True
        return any(end > info.st_size + SLACK_BYTES for _, end in list_reserved_extents(file))


def _digest_block(block: bytes) -> str:
    return hashlib.sha256(block).hexdigest()[:32]


def _serve_files(folder: str, only: str, target: Dialogue) -> None:
    found = {name: info for name, info in walk_files(folder, only) if _is_sparse(folder, name, info)}
    for name in [name for name in target.receive_list() if name not in found and only in (".", name)]:
        with open_file(folder, name) as file:
            if file is not None:
                found[name] = os.fstat(file)
    first_names: dict[tuple[int, int], str] = {}
    for name, info in found.items():
        first = first_names.setdefault((info.st_dev, info.st_ino), name)
        linked_to = "" if first == name else first
        target.send(SparseFile(name, info.st_size, info.st_mtime_ns, info.st_blocks * 512, linked_to))
    target.end_list()
    for name in target.receive_list():
        with open_file(folder, name) as file:
            _serve_file(target, file, found[name].st_size)


def _serve_file(target: Dialogue, file: int | None, size: int) -> None:
    """Send the blocks that differ, and the layout; None in its place if the file has vanished."""
    ours = read_blocks(file, size) if file is not None else ()
    for offset, block in _list_changed_blocks(ours, target.receive_list()):
        packed = zlib.compress(block, 1) if block else b""
        target.send((offset, len(packed)), packed)
    target.send(None)
    target.send(None if file is None else (list(list_data_extents(file, size)), list_reserved_extents(file)))
    target.outgoing.flush()


def _list_changed_blocks(
    blocks: Iterable[tuple[int, bytes]], digests: Iterable[tuple[int, str]]
) -> Iterator[tuple[int, bytes]]:
    """Yield the blocks that lack a fitting digest, and an empty one for each digest that lacks a block."""
    ours = ((offset, block, "") for offset, block in blocks)
    theirs = ((offset, b"", digest) for offset, digest in digests)
    for offset, group in itertools.groupby(heapq.merge(ours, theirs), key=lambda item: item[0]):
        # The digest comes first, since its bytes are empty.
        items = list(group)
        digest = items[0][2]
        block = items[-1][1]
        if not (block and digest == _digest_block(block)):
            yield offset, block


class _Fetcher:
    """The target's side. ``copied`` counts the bytes that have arrived."""

    def __init__(self, copy: str, *, trusts_times: bool) -> None:
        self._copy = copy
        self._trusts_times = trusts_times
        self.copied = 0

    def fetch_files(self, source: Dialogue) -> list[SparseFile]:
        for name, info in walk_files(self._copy):
            if info.st_blocks * 512 < info.st_size and _is_sparse(self._copy, name, info):
                source.send(name)
        source.end_list()
        files = [SparseFile(*fields) for fields in source.receive_list()]
        for file in files:
            create_file(self._copy, file.name, file.linked_to)
        outdated = [file for file in files if not (file.linked_to or self._is_current(file))]
        # The source answers a block only after its digest, so the two threads never meet in one.
        await_digests = start_thread(partial(self._send_digests, source, outdated))
        try:
            for file in outdated:
                self._receive_file(source, file)
        except EOFError:
            await_digests()
            raise
        await_digests()
        return files

    @contextlib.contextmanager
    def _open(self, file: SparseFile) -> Iterator[int]:
        with open_file(self._copy, file.name, os.O_RDWR) as descriptor:
            if descriptor is None:
                raise FileNotFoundError(errno.ENOENT, "it has vanished", file.name)
            yield descriptor

    def _is_current(self, file: SparseFile) -> bool:
        with self._open(file) as descriptor:
            info = os.fstat(descriptor)
        # rsync fills the holes of a small file that has changed just before its pass.
        is_filled = info.st_blocks * 512 > 1.1 * file.allocated + PAGE_BYTES
        is_same = (info.st_size, info.st_mtime_ns) == (file.size, file.time)
        return self._trusts_times and is_same and not is_filled

    def _send_digests(self, source: Dialogue, files: Sequence[SparseFile]) -> None:
        try:
            for file in files:
                with self._open(file) as descriptor:
                    if os.fstat(descriptor).st_size != file.size:
                        os.ftruncate(descriptor, file.size)
                    source.send(file.name)
                    for offset, block in read_blocks(descriptor, file.size):
                        source.send((offset, _digest_block(block)))
                source.end_list()
            source.end_list()
        except OSError:
            source.outgoing.close()  # Otherwise both hosts would wait for ever.
            raise

    def _receive_file(self, source: Dialogue, file: SparseFile) -> None:
        with self._open(file) as descriptor:
            for offset, length in source.receive_list():
                if len(packed := source.incoming.read(length)) < length:
                    raise EOFError
                block = zlib.decompress(packed) if packed else ZEROS[: file.size - offset]
                _write_block(descriptor, offset, block)
                self.copied += BLOCK_BYTES
            if layout := source.receive():
                _lay_out(descriptor, file.size, *layout)
                os.utime(descriptor, ns=(file.time, file.time))


def _write_block(file: int, offset: int, block: bytes) -> None:
    """Write a block, with holes for its empty pages."""
    pages = (block[start : start + PAGE_BYTES] for start in range(0, len(block), PAGE_BYTES))
    for is_empty, run in itertools.groupby(pages, key=ZEROS.startswith):
        rest = b"".join(run)
        end = offset + len(rest)
        if not (is_empty and punch_hole(file, offset, end)):
            while rest:
                rest = rest[os.pwrite(file, rest, end - len(rest)) :]
        offset = end


def _lay_out(file: int, size: int, data: list[list[int]], reserved: list[list[int]]) -> None:
    """Give a file holes wherever its source has no data, and space wherever that has some."""
    # Only whole pages become holes.
    edges = [0, *itertools.chain.from_iterable(data), size + -size % PAGE_BYTES]
    for start, end in zip(edges[::2], edges[1::2]):
        punch_hole(file, start, end)
    for start, end in (*data, *reserved):
        reserve_space(file, start, end)
