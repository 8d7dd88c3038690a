"""Finds the end of an archive in the custom format of pg_dump. It has no closing mark, but begins with a list
of its entries, and a block follows for each that has data."""

from __future__ import annotations

import contextlib
import io
import zlib

from .compressions import judge_compressed
from .content import UNKNOWN, Content, CutOff, Damaged, Empty, Flaw, Format
from .restore_commands import POSTGRES_ARCHIVE

NAME = "an archive of pg_dump"
OLDEST_VERSION, NEWEST_VERSION = (1, 12), (1, 16)
"""Those of PostgreSQL 9.0, and of 17 and 18."""
CUSTOM_FORMAT = 1
LIST_FORMATS = (3, 5)
"""Those of toc.dat, the list of entries that `-F tar` and `-F directory` write beside the data."""
NO_DATA = 3
TABLE_BLOCK, LARGE_OBJECTS_BLOCK = 1, 3
MAX_KIND_BYTES = 64
MAX_EMPTY_BLOCK_BYTES = 128
"""No compression makes more of a table without rows."""


def judge_postgres_archive(content: Content) -> Format | None:
    """Return the format of what `pg_dump -F custom` writes; None for other content. Raises a `Flaw`."""
    if not content.head.startswith(b"PGDMP"):
        return None
    try:
        major, minor, _, number_bytes, offset_bytes, kind = content.take(11)[5:]
        if (
            kind not in (CUSTOM_FORMAT, *LIST_FORMATS)
            or not OLDEST_VERSION <= (major, minor) <= NEWEST_VERSION
        ):
            return Format(f"{NAME} of an unknown version", has_end=False)
        archive = _Archive(content, (major, minor), number_bytes, offset_bytes * (kind == CUSTOM_FORMAT))
        blocks = archive.count_blocks()
    except EOFError:
        raise CutOff(f"it is {NAME} that ends within its list of entries") from None
    if kind != CUSTOM_FORMAT:
        raise Empty(f"row, since it is only the list of entries of {NAME}")
    has_data = False
    for done in range(blocks):
        try:
            has_data |= archive.read_block()
        except EOFError:
            raise CutOff(f"it is {NAME} with only {done} of its {blocks} blocks of data") from None
    if not has_data:
        raise Empty("row")
    return Format(NAME, restore=POSTGRES_ARCHIVE)


def _has_row(block: bytes) -> bool:
    """Return whether the short block of a table has a row. One that can't be unpacked may have."""

    def require_row(content: Content) -> Format:
        if content.head.strip() in (b"", b"\\."):
            raise Empty
        return UNKNOWN

    with contextlib.suppress(zlib.error):
        block = zlib.decompress(block)
    content = Content(io.BytesIO(block).read)
    try:
        return bool(judge_compressed(content, require_row) or require_row(content))
    except Flaw as flaw:
        return not isinstance(flaw, Empty)


class _Archive:
    def __init__(self, content: Content, version: tuple[int, int], number_bytes: int, offset_bytes: int):
        self._content = content
        self._version = version
        self._number_bytes = number_bytes
        self._offset_bytes = offset_bytes

    def count_blocks(self) -> int:
        """Read the header and the list of entries, and return how many of them have data."""
        compression_bytes = 1 if self._version >= (1, 15) else 1 + self._number_bytes
        self._content.skip(compression_bytes)
        self._skip_numbers(7)  # the time
        self._skip_texts(3)  # the database, and the versions of the server and of pg_dump
        return sum(self._read_entry() for _ in range(self._read_number()))

    def _read_entry(self) -> bool:
        """Return whether the next entry has a block."""
        self._skip_numbers(2)  # its ID, and whether it can have data
        self._skip_texts(3)  # two OIDs, and its name
        if not 0 < (length := self._read_number()) <= MAX_KIND_BYTES:
            raise self._make_damage()
        self._content.skip(length)  # its kind
        self._skip_numbers(1)  # its section
        self._skip_texts(5)  # three statements, its schema and its tablespace
        self._skip_texts(self._version >= (1, 14))  # its access method
        self._skip_numbers(self._version >= (1, 16))  # its kind of relation
        self._skip_texts(2)  # its owner, and whether it has OIDs
        while (length := self._read_number()) >= 0:  # its dependencies
            self._content.skip(length)
        if not self._offset_bytes:
            self._skip_texts(1)  # the file with its data
            return False
        return self._content.take(1 + self._offset_bytes)[0] != NO_DATA

    def read_block(self) -> bool:
        """Return whether the next block has a row or a large object."""
        (kind,) = self._content.take(1)
        self._skip_numbers(1)  # the ID of its entry
        if kind == TABLE_BLOCK:
            start = self._read_chunks()
            return len(start) > MAX_EMPTY_BLOCK_BYTES or _has_row(start)
        if kind != LARGE_OBJECTS_BLOCK:
            raise self._make_damage()
        has_object = False
        while self._read_number():
            self._read_chunks()
            has_object = True
        return has_object

    def _read_chunks(self) -> bytes:
        """Pass over the chunks of a table or a large object, and return their start."""
        start = b""
        while length := self._read_number():
            if length < 0:
                raise self._make_damage()
            taken = self._content.take(min(length, MAX_EMPTY_BLOCK_BYTES + 1 - len(start)))
            self._content.skip(length - len(taken))
            start += taken
        return start

    def _read_number(self) -> int:
        data = self._content.take(1 + self._number_bytes)
        if data[0] > 1:
            raise self._make_damage()
        value = int.from_bytes(data[1:], "little")
        return -value if data[0] else value

    def _skip_numbers(self, count: int) -> None:
        self._content.skip(count * (1 + self._number_bytes))

    def _skip_texts(self, count: int) -> None:
        for _ in range(count):
            self._content.skip(self._read_number())

    def _make_damage(self) -> Damaged:
        return Damaged(f"it is {NAME} that makes no sense at byte {self._content.position}")
