"""Finds the end of a file of SQLite or Redis."""

from __future__ import annotations

import re
import struct

from overweave.core.wording import format_size

from .content import Content, CutOff, Format

SQLITE_HEADER = struct.Struct(">16xH6xII60xI")
"""The size of a page, the number of changes, that of pages, and the change for which that one holds."""
SQLITE_LARGEST_PAGE = 1 << 16
REDIS_END = re.compile(rb"\xff.{8}([0-9a-f]{40})?\Z", re.DOTALL)
"""A mark and a checksum. `redis-cli --rdb -` leaves the server's delimiter behind them."""


def judge_sqlite_file(content: Content) -> Format | None:
    """Return the format of a database of SQLite; None for other content. Raises `CutOff`."""
    if not content.head.startswith(b"SQLite format 3\0"):
        return None
    name = "a database of SQLite"
    if len(content.head) < SQLITE_HEADER.size:
        raise CutOff(f"it is {name} that ends within its header")
    page_bytes, changes, pages, counted_at = SQLITE_HEADER.unpack_from(content.head)
    if changes != counted_at or not pages:
        return Format(name, has_end=False)
    size = pages * (SQLITE_LARGEST_PAGE if page_bytes == 1 else page_bytes)
    content.read_tail()
    if content.position < size:
        raise CutOff(f"it is {name} that lacks the last {format_size(size - content.position)}")
    return Format(name)


def judge_redis_file(content: Content) -> Format | None:
    """Return the format of a snapshot of Redis or Valkey; None for other content. Raises `CutOff`."""
    if not re.match(rb"REDIS\d{4}|VALKEY\d{3}", content.head):
        return None
    tail = content.read_tail()
    if REDIS_END.search(tail[-64:]):
        return Format("a snapshot of Redis")
    if re.search(rb"aof-(preamble|base)\xc0\x01", content.head) and tail.endswith(b"\r\n"):
        return Format("an append-only file of Redis", has_end=False)
    raise CutOff("it is a snapshot of Redis without its closing mark")
