"""Finds the end of a dump in SQL, and whether it has a row. Each dump opens with lines that others close, so
a file may hold several dumps, and further statements."""

from __future__ import annotations

import codecs
import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from .content import HEAD_BYTES, UNKNOWN, Content, CutOff, Damaged, Empty, Format
from .messages import refuse_message
from .restore_commands import POSTGRES_CLUSTER, POSTGRES_DATABASE, POSTGRES_DUMP, POSTGRES_ROLES_AND_DUMP
from .sql_rows import RowSearch, has_only_tables

OPENING_BYTES = 4096
"""A dump opens within these, perhaps after the warnings that a terminal has mixed in."""
MAX_MARK_BYTES = 256
PREAMBLE = re.compile(
    rb"^(--|SET (@|\w+ = )|SELECT pg_catalog\.set_config\(|\\(un)?restrict |/\*M?!\d+(\\-| SET )"
    rb"|PRAGMA foreign_keys=OFF;|BEGIN TRANSACTION;|COMMIT;|\\\.\r*$).*",
    re.MULTILINE,
)
"""The lines that the programs write for a database without any table, and pg_dump into the file of a table
without rows. A server takes them without an error, and changes its files all the same when it stops."""


class Bracket(NamedTuple):
    """The patterns of a line and of the one that closes it, which messages show as ``shown``."""

    opening: bytes
    closing: bytes
    shown: str


class Dialect(NamedTuple):
    """A line of the pattern ``sign`` near its start identifies a dump. The program writes ``failure`` if it
    could not read all. The first of ``restores`` whose pattern is near the start has the command for it."""

    name: str
    sign: bytes
    brackets: tuple[Bracket, ...]
    failure: bytes = rb"(?!)"
    restores: tuple[tuple[bytes, str], ...] = ()


DIALECTS = (
    Dialect(
        "a dump of PostgreSQL",
        rb"-- PostgreSQL database (cluster )?dump\r*$",
        (
            Bracket(
                rb"-- PostgreSQL database dump",
                rb"-- PostgreSQL database dump complete",
                "-- PostgreSQL database dump complete",
            ),
            Bracket(
                rb"-- PostgreSQL database cluster dump",
                rb"-- PostgreSQL database cluster dump complete",
                "-- PostgreSQL database cluster dump complete",
            ),
            # Without its line feed, the key may be cut off.
            Bracket(rb"\\restrict \w+", rb"\\unrestrict (?:\w{63}|\w+(?=\r*\n))", "\\unrestrict"),
        ),
        restores=(
            (
                rb"(?s)\A(?!.*\n\\connect ).*\n-- PostgreSQL database cluster dump complete",
                POSTGRES_ROLES_AND_DUMP,
            ),
            (rb"\n-- PostgreSQL database cluster dump", POSTGRES_CLUSTER),
            (rb"\nCREATE DATABASE .* WITH TEMPLATE = template0", POSTGRES_DATABASE),
            (rb"", POSTGRES_DUMP),
        ),
    ),
    Dialect(
        "a dump of MySQL or MariaDB",
        rb"-- (MySQL|MariaDB) dump \d|/\*M!999999\\-|/\*!40101 SET @(OLD_|saved_cs_client)|<mysqldump "
        rb"|SET @MYSQLDUMP_|CREATE DATABASE /\*!32312",
        (
            Bracket(rb"-- (?:MySQL|MariaDB) dump \d.*", rb"-- Dump completed.*", "-- Dump completed"),
            # These remain with --skip-comments.
            Bracket(
                rb"/\*!40111 SET @OLD_SQL_NOTES=.*",
                rb"/\*!40111 SET SQL_NOTES=.*;",
                "SET SQL_NOTES=@OLD_SQL_NOTES",
            ),
            Bracket(
                rb"/\*M!100616 SET @OLD_NOTE_VERBOSITY=.*",
                rb"/\*M!100616 SET NOTE_VERBOSITY=.*;",
                "SET NOTE_VERBOSITY=@OLD_NOTE_VERBOSITY",
            ),
            Bracket(rb"<mysqldump .*", rb"</mysqldump>", "</mysqldump>"),
        ),
    ),
    Dialect(
        "a dump of SQLite",
        rb"PRAGMA foreign_keys=OFF;\r*\nBEGIN TRANSACTION;",
        (Bracket(rb"BEGIN TRANSACTION;", rb"COMMIT;", "COMMIT;"),),
        failure=rb"ROLLBACK; -- due to errors",
    ),
)


def judge_text(content: Content) -> Format:
    """Return the format of a dump in SQL, or `UNKNOWN`. Raises a `Flaw`."""
    is_utf16 = content.head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    if is_utf16:
        content = _decode_utf16(content)
    if content.head.startswith(codecs.BOM_UTF8):
        content.skip(len(codecs.BOM_UTF8))
    head = content.head[content.position :]
    if head.startswith(b"PGDMP"):
        raise Damaged("this archive of pg_dump was saved as text, as by `>` in PowerShell")
    if len(content.head) < HEAD_BYTES and not PREAMBLE.sub(b"", head).strip(b" \t\r\n\0"):
        raise Empty
    # An unknown compression or archive may show the start of a dump behind its own header.
    opening = head[:OPENING_BYTES].partition(b"\0")[0]
    signs = {
        sign.start(): dialect
        for dialect in DIALECTS
        if (sign := re.search(rb"(?m)^(%b)" % dialect.sign, opening))
    }
    if not signs:
        if len(content.head) < HEAD_BYTES and not RowSearch().read(b"\n" + head):
            refuse_message(head)
            if has_only_tables(head):
                raise Empty("row")
        return UNKNOWN
    dialect = signs[min(signs)]
    has_end = _require_closed(content, dialect, search := RowSearch())
    if not search.has_found:
        raise Empty("row")
    restore = next((command for pattern, command in dialect.restores if re.search(pattern, b"\n" + head)), "")
    return Format(dialect.name, has_end, is_utf16, restore)


def _decode_utf16(content: Content) -> Content:
    chunks = codecs.iterdecode(content.iter_chunks(), "utf-16", "replace")
    return Content(lambda _: next(chunks, "").encode())


def _require_closed(content: Content, dialect: Dialect, search: RowSearch) -> bool:
    """Raise a `Flaw` unless a dump closes all that it opens, and return whether it opens anything."""
    patterns = [dialect.failure, *(pattern for bracket in dialect.brackets for pattern in bracket[:2])]
    # Most lines are rejected by their first byte.
    marks = re.compile(rb"\n(?=[-\\/<BCR])(?:%b)\r*(?=\n|\Z)" % b"|".join(b"(%b)" % p for p in patterns))
    unclosed = Counter[Bracket]()
    last_line = b""
    for lines in _iter_whole_lines(content):
        search.read(lines)
        for mark in marks.finditer(lines):
            if mark.lastindex == 1:
                raise Damaged(f"it ends with `{mark[1].decode()}`, so a part of the database was unreadable")
            number, is_closing = divmod((mark.lastindex or 0) - 2, 2)
            bracket = dialect.brackets[number]
            unclosed[bracket] = max(0, unclosed[bracket] + (-1 if is_closing else 1))
        last_line = lines.rstrip().rpartition(b"\n")[2] or last_line
    for bracket in dialect.brackets:
        if unclosed[bracket]:
            raise CutOff(f"it is {dialect.name} without the closing line `{bracket.shown}`")
    if not unclosed and not last_line.endswith(b";") and not last_line.startswith(b"--"):
        raise CutOff(f"it is {dialect.name} that ends within a statement")
    return bool(unclosed)


def _iter_whole_lines(content: Content) -> Iterator[bytes]:
    """Yield the text in parts that split no mark. Each line follows a line feed; a long one loses its
    middle."""
    rest = b"\n"
    for chunk in content.iter_chunks():
        text = rest + chunk
        end = text.rfind(b"\n")
        yield text[: end + 1]
        rest = text[end:]
        if len(rest) > 2 * MAX_MARK_BYTES:
            rest = rest[:MAX_MARK_BYTES] + rest[-MAX_MARK_BYTES:]
    yield rest
