"""Finds the end of a database file of SQLite, and whether it has a row."""

from __future__ import annotations

import re
import struct
import tempfile
from contextlib import closing
from pathlib import Path

from overweave.core.wording import format_size

from .content import Content, CutOff, Empty, Format

SQLITE_HEADER = struct.Struct(">16xH6xII60xI")
"""The size of a page, the number of changes, that of pages, and the change for which that one holds."""
SQLITE_LARGEST_PAGE = 1 << 16
EMPTY_SCHEMA = re.compile(rb".{100}\x0d..\0\0", re.DOTALL)
"""Behind the header, the page that lists the tables: a leaf without any cell."""
MAX_SEARCHED_BYTES = 64 << 20
"""SQLite reads only a file, so the content is copied. A larger database counts as having rows."""
OWN_TABLES = """
    SELECT name FROM sqlite_master AS own WHERE type = 'table' AND rootpage AND name NOT GLOB 'sqlite_*'
    AND NOT EXISTS (
        SELECT 1 FROM sqlite_master WHERE type = 'table' AND NOT rootpage
        AND own.name IN (name || '_config', name || '_data', name || '_node', name || '_stat')
    )
"""
"""Without those in which SQLite and its indexes for text and space have rows from the start."""
LOG_HINT = "SQLite may keep all in the file -wal beside it, which `.backup` takes in"


def judge_sqlite_file(content: Content) -> Format | None:
    """Return the format of a database of SQLite; None for other content. Raises a `Flaw`."""
    if not content.head.startswith(b"SQLite format 3\0"):
        return None
    name = "a database of SQLite"
    if len(content.head) < SQLITE_HEADER.size:
        raise CutOff(f"it is {name} that ends within its header")
    if EMPTY_SCHEMA.match(content.head):
        raise Empty(f"table; {LOG_HINT}")
    page_bytes, changes, pages, counted_at = SQLITE_HEADER.unpack_from(content.head)
    has_end = changes == counted_at and pages > 0
    size = pages * (SQLITE_LARGEST_PAGE if page_bytes == 1 else page_bytes)
    has_row = _may_have_row(content) if size <= MAX_SEARCHED_BYTES else True
    content.read_tail()
    if has_end and content.position < size:
        raise CutOff(f"it is {name} that lacks the last {format_size(size - content.position)}")
    if not has_row:
        raise Empty(f"row; {LOG_HINT}")
    return Format(name, has_end)


def _may_have_row(content: Content) -> bool:
    import sqlite3  # few runs need it

    with tempfile.TemporaryDirectory(prefix="overweave-") as folder:
        with (path := Path(folder, "backup")).open("wb") as copy:
            for chunk in content.iter_chunks():
                if content.position > MAX_SEARCHED_BYTES:
                    return True
                copy.write(chunk)
        try:
            with closing(sqlite3.connect(f"{path.as_uri()}?immutable=1", uri=True)) as database:
                names = [name.replace('"', '""') for (name,) in database.execute(OWN_TABLES)]
                queries = (f'SELECT 1 FROM "{name}" LIMIT 1' for name in names)  # noqa: S608
                return any(database.execute(query).fetchone() for query in queries)
        except sqlite3.Error:
            return True
