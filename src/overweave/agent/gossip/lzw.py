"""Unpacks LZW from Go's ``compress/lzw``: least significant bit first, with 8-bit literals."""

from __future__ import annotations

CLEAR_CODE, END_CODE, FIRST_TABLE_CODE, MAX_CODE_BITS = 256, 257, 258, 12
MAX_UNPACKED_BYTES = 4 << 20
"""The size limit of an unpacked message. 25 engines need 6 KB."""


def decompress(data: bytes) -> bytes:
    """Decompress LZW data.

    Raises `ValueError` for bad data. The message, such as "is not LZW", lacks a subject, which the caller
    adds.
    """
    out = bytearray()
    table: list[bytes] = []
    previous = b""
    width, bits, bit_count = 9, 0, 0
    for byte in data:
        bits |= byte << bit_count
        bit_count += 8
        if bit_count < width:
            continue
        code = bits & ((1 << width) - 1)
        bits >>= width
        bit_count -= width
        if code == END_CODE:
            return bytes(out)
        if code == CLEAR_CODE:
            table, previous, width = [], b"", 9
            continue
        if code < CLEAR_CODE:
            entry = bytes((code,))
        elif code - FIRST_TABLE_CODE < len(table):
            entry = table[code - FIRST_TABLE_CODE]
        elif code - FIRST_TABLE_CODE == len(table) and previous:
            entry = previous + previous[:1]
        else:
            raise ValueError("is not LZW")
        # A full table stays as it is until the next clear code.
        if previous and len(table) + FIRST_TABLE_CODE < 1 << MAX_CODE_BITS:
            table.append(previous + entry[:1])
        if len(table) + FIRST_TABLE_CODE >= 1 << width and width < MAX_CODE_BITS:
            width += 1
        previous = entry
        out += entry
        if len(out) > MAX_UNPACKED_BYTES:
            raise ValueError("has no end")
    raise ValueError("breaks off")
