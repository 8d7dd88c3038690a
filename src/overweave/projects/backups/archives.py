"""Finds the end of a tar or zip archive. An archive of a single file stands for that file, which is judged,
too. Among several, a broken one may be just what the service had, but not all may be empty."""

from __future__ import annotations

import re
import struct
import tarfile
import zipfile
import zlib
from pathlib import PurePosixPath
from typing import BinaryIO

from .content import CHUNK_BYTES, UNKNOWN, Content, CutOff, Damaged, Empty, Flaw, Format, Judge
from .restore_commands import POSTGRES_ARCHIVE

TAR, ZIP = "a tar archive", "a zip archive"
BLOCK = tarfile.BLOCKSIZE
TAR_PREFIXES = (b"x", b"X", b"g", b"L", b"K", b"V")
"""The types of the entries that describe the next entry, or the archive."""
TAR_WITHOUT_DATA = (b"1", b"2", b"3", b"4", b"5", b"6")
MONGO_SERVER_FILE = re.compile(r"(^|/)(admin/system\.\w+\.bson|[^/]+\.metadata\.json|prelude\.json)(\.gz)?$")
"""What mongodump writes into its folder even for a server without documents."""
ZIP_END = struct.Struct("<4s6xHIIH")
"""The signature, the number of entries, the size and the offset of their list, and the comment's length."""
ZIP64_LOCATOR, ZIP64_LOCATOR_BYTES = b"PK\x06\x07", 20
MAX_ZIP_LIST_BYTES = 4 << 20
"""zipfile holds the list of entries in memory. With a longer one, only the archive's end is checked."""


def judge_tar(content: Content, judge_inner: Judge) -> Format | None:
    """Return the format of a tar archive; None for other content. Raises a `Flaw`."""
    if content.head[257:262] != b"ustar":
        return None
    files, has_data, is_of_pg_dump = 0, False, False
    last: Format | Flaw = Empty("file with data")
    try:
        while entry := _read_tar_header(content):
            end = content.position + entry.size
            files += not entry.isdir()
            if not (has_data or entry.isdir() or MONGO_SERVER_FILE.search(entry.name)):
                is_file = entry.type in (tarfile.REGTYPE, tarfile.AREGTYPE)
                is_judged = is_file and not _is_placeholder(entry.name, entry.size)
                last = _judge_tar_member(content, end, judge_inner) if is_judged else UNKNOWN
                has_data = not isinstance(last, Empty)
            is_of_pg_dump |= entry.name == "toc.dat"
            content.skip(end - content.position + -entry.size % BLOCK)
    except EOFError:
        raise CutOff("the tar archive lacks its closing block") from None
    except tarfile.HeaderError as e:
        raise Damaged(f"the tar archive has no valid entry at byte {content.position - BLOCK}") from e
    if files > 1 and has_data:
        return Format(TAR, restore=POSTGRES_ARCHIVE if is_of_pg_dump else "")
    if isinstance(last, Flaw):
        raise last
    return _describe_single_file(last, TAR, "tar -xO")


def _is_placeholder(name: str, size: int) -> bool:
    """Return whether a file only keeps its folder, as .gitkeep does. A service may well have no other."""
    return not size and PurePosixPath(name).name.startswith(".")


def _read_tar_header(content: Content) -> tarfile.TarInfo | None:
    """Return the next entry, or None at the closing block. `tarfile.TarFile` would take a missing block for
    that one, and keeps all entries in memory."""
    long_size = None
    while any(block := content.take(BLOCK)):
        entry = tarfile.TarInfo.frombuf(block, "utf-8", "replace")
        if entry.size < 0:
            raise tarfile.HeaderError
        if entry.type in TAR_PREFIXES:
            records = content.take(min(entry.size, CHUNK_BYTES))
            content.skip(entry.size - len(records) + -entry.size % BLOCK)
            if entry.type == tarfile.XHDTYPE and (size := re.search(rb"(?m)^\d+ size=(\d{1,20})$", records)):
                long_size = int(size[1])
            continue
        has_more_holes = entry.type == tarfile.GNUTYPE_SPARSE and block[482]
        while has_more_holes:
            has_more_holes = content.take(BLOCK)[504]
        if entry.type in TAR_WITHOUT_DATA:
            entry.size = 0
        elif long_size is not None:
            entry.size = long_size
        return entry
    return None


def _judge_tar_member(content: Content, end: int, judge: Judge) -> Format | Flaw:
    """Return the format or the flaw of the file that reaches to ``end``. A flaw of the archive's own
    compression is raised."""
    outer_flaws = []

    def read_member(size: int) -> bytes:
        try:
            return content.read(min(size, end - content.position))
        except Flaw as flaw:
            outer_flaws.append(flaw)
            raise

    found = _try_judge(judge, Content(read_member))
    if outer_flaws:
        raise outer_flaws[0]
    return found


def _describe_single_file(inner: Format, archive: str, unpack: str) -> Format:
    return Format(archive) if inner == UNKNOWN else inner.wrap(archive, unpack)


def judge_zip(content: Content, judge_inner: Judge) -> Format | None:
    """Return the format of a zip archive; None for other content. Raises a `Flaw`.

    `zipfile` can't read a stream, and takes a cut archive for whole if that holds another, such as a .docx.
    """
    if not content.head.startswith((b"PK\x03\x04", b"PK\x05\x06")):
        return None
    tail = content.read_tail()
    start = tail.rfind(b"PK\x05\x06")
    if start < 0 or start + ZIP_END.size > len(tail):
        raise CutOff("the zip archive lacks its closing list of files")
    _, entries, list_bytes, list_offset, _ = ZIP_END.unpack_from(tail, start)
    is_zip64 = tail[:start][-ZIP64_LOCATOR_BYTES:].startswith(ZIP64_LOCATOR)
    # Otherwise it is the end of another archive, which this one contains.
    if not is_zip64 and list_offset + list_bytes != content.position - len(tail) + start:
        raise CutOff("the zip archive lacks its closing list of files")
    if not entries:
        raise Empty("file")
    if content.file and list_bytes <= MAX_ZIP_LIST_BYTES:
        return _judge_zip_members(content.file, judge_inner)
    return Format(ZIP)


def _judge_zip_members(file: BinaryIO, judge: Judge) -> Format:
    found: Format | Flaw = Empty("file with data")
    try:
        with zipfile.ZipFile(file) as archive:
            entries = [entry for entry in archive.infolist() if not entry.is_dir()]
            if not entries:
                raise Empty("file")
            has_data = False
            for entry in entries:
                is_encrypted = entry.flag_bits & 1
                # zipfile unpacks the other methods without a limit on memory, or not at all.
                if is_encrypted or entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                    found, has_data = UNKNOWN, True
                    continue
                with archive.open(entry) as member:
                    unpacked = Content(member.read)
                    if _is_placeholder(entry.filename, entry.file_size):
                        found, has_data = UNKNOWN, True
                    if not (has_data or MONGO_SERVER_FILE.search(entry.filename)):
                        found = _try_judge(judge, unpacked)
                        has_data = not isinstance(found, Empty)
                    unpacked.read_tail()
    except (zipfile.BadZipFile, zlib.error, EOFError, ValueError, NotImplementedError) as e:
        raise Damaged(f"the zip archive can't be unpacked ({e})") from e
    if len(entries) > 1 and has_data:
        return Format(ZIP)
    if isinstance(found, Flaw):
        raise found
    return _describe_single_file(found, ZIP, "funzip")


def _try_judge(judge: Judge, content: Content) -> Format | Flaw:
    try:
        return judge(content)
    except Flaw as flaw:
        return flaw
