"""Finds the end of what `mongodump --archive` writes: a list of the collections, and then blocks of their
documents, with a closing block for each."""

from __future__ import annotations

import re
from collections.abc import Iterator

from .content import Content, CutOff, Damaged, Empty, Format
from .restore_commands import MONGO_ARCHIVE

NAME = "an archive of mongodump"
MAGIC = b"\x6d\xe2\x99\x81"
END_OF_BLOCK = -1
MIN_DOCUMENT_BYTES = 5
START_BYTES = 1024
"""Enough for the names of a database and a collection, and the field behind them."""
CLOSING_FIELD = b"\x08EOF\0\x01"
SERVER_COLLECTION = re.compile(
    rb"\x02db\0.{4}(admin\0\x02collection\0.{4}system\.|(config|local|)\0)", re.DOTALL
)
"""The header of a collection that a server has by itself. The oplog has no database."""


def judge_mongo_archive(content: Content) -> Format | None:
    """Return the format of an archive of mongodump; None for other content. Raises a `Flaw`."""
    if not content.head.startswith(MAGIC):
        return None
    content.skip(len(MAGIC))
    has_data = False
    try:
        entries = _iter_block(content)
        next(entries, None)  # the versions
        unclosed = sum(1 for _ in entries)
        while unclosed:
            documents = _iter_block(content)
            header = next(documents, b"")
            unclosed -= CLOSING_FIELD in header
            has_data |= sum(1 for _ in documents) > 0 and not SERVER_COLLECTION.match(header)
    except EOFError:
        raise CutOff(f"it is {NAME} that ends before its last collection does") from None
    if not has_data:
        raise Empty("document")
    return Format(NAME, restore=MONGO_ARCHIVE)


def _iter_block(content: Content) -> Iterator[bytes]:
    """Yield the start of each document of the next block."""
    while (size := int.from_bytes(content.take(4), "little", signed=True)) != END_OF_BLOCK:
        if size < MIN_DOCUMENT_BYTES:
            raise Damaged(f"it is {NAME} that makes no sense at byte {content.position}")
        start = content.take(min(size - 4, START_BYTES))
        content.skip(size - 4 - len(start))
        yield start
