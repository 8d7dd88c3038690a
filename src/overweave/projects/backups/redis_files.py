"""Verifies a snapshot of Redis or Valkey by its checksum, and finds out whether it has a key."""

from __future__ import annotations

import io
import re

from .content import Content, CutOff, Empty, Format
from .restore_commands import REDIS_SNAPSHOT

NAME = "a snapshot of Redis"
MAGIC = re.compile(rb"REDIS\d{4}|VALKEY\d{3}")
END = re.compile(rb"\xff(?P<checksum>.{8})(?P<delimiter>[0-9a-f]{40})?\Z", re.DOTALL)
"""A mark and a checksum. `redis-cli --rdb -` leaves the server's delimiter behind them."""
END_BYTES = 49
FUNCTION, MODULE_SETTINGS, SETTING, CLOSING_MARK = 0xF5, 0xF7, 0xFA, 0xFF
MODULE_FLOAT_BYTES, MODULE_TEXT = {3: 4, 4: 8}, 5


def judge_redis_file(content: Content) -> Format | None:
    """Return the format of a snapshot of Redis or Valkey; None for other content. Raises a `Flaw`."""
    if not MAGIC.match(content.head):
        return None
    import anycrc  # a loop in Python is too slow for the CRC-64

    crc, checksum, tail = anycrc.Model("CRC64-REDIS"), 0, b""
    for chunk in content.iter_chunks():
        data = tail + chunk
        checksum, tail = crc.calc(data[:-END_BYTES], checksum), data[-END_BYTES:]
    if end := END.search(tail):
        is_verified = (
            crc.calc(tail[: end.start("checksum")], checksum).to_bytes(8, "little") == end["checksum"]
        )
        # `rdbchecksum no` writes zeros.
        if is_verified or not any(end["checksum"]):
            if _ends_before_any_key(content.head):
                raise Empty("key")
            unpacking = "head -c -40 | " if end["delimiter"] else ""
            return Format(NAME, has_end=is_verified, restore=REDIS_SNAPSHOT, unpacking=unpacking)
    if re.search(rb"aof-(preamble|base)\xc0\x01", content.head) and tail.endswith(b"\r\n"):
        return Format("an append-only file of Redis", has_end=False)
    raise CutOff(f"it is {NAME} that does not end with the checksum of its content")


def _ends_before_any_key(head: bytes) -> bool:
    """Return whether the closing mark follows right after the settings and functions."""
    content = Content(io.BytesIO(head[len("REDIS0000") :]).read)
    try:
        while (kind := content.take(1)[0]) in (FUNCTION, MODULE_SETTINGS, SETTING):
            if kind == MODULE_SETTINGS:
                _skip_module_values(content)
                continue
            for _ in range(2 if kind == SETTING else 1):
                _skip_text(content)
    except EOFError:
        return False
    return kind == CLOSING_MARK


def _skip_module_values(content: Content) -> None:
    _read_number(content)  # the module's ID
    while kind := _read_number(content):
        if kind == MODULE_TEXT:
            _skip_text(content)
        elif kind in MODULE_FLOAT_BYTES:
            content.skip(MODULE_FLOAT_BYTES[kind])
        else:
            _read_number(content)


def _skip_text(content: Content) -> None:
    (first,) = content.take(1)
    if first < 0xC0:
        content.skip(_finish_number(content, first))
    elif first < 0xC3:  # an integer
        content.skip(1 << (first - 0xC0))
    else:  # compressed
        packed_bytes, _ = _read_number(content), _read_number(content)
        content.skip(packed_bytes)


def _read_number(content: Content) -> int:
    return _finish_number(content, content.take(1)[0])


def _finish_number(content: Content, first: int) -> int:
    """Read the rest of a number, whose first byte says how long it is."""
    if first < 0x40:
        return first
    if first < 0x80:
        return (first - 0x40) << 8 | content.take(1)[0]
    return int.from_bytes(content.take(4 if first == 0x80 else 8), "big")
