"""A slow, simple reference for the decoder's tests: LZW as memberlist's Go encoder writes it.

Least significant bit first, 8-bit literals. Each code is as wide as the highest code assigned so far. Code
4095 is never assigned: a clear code resets the table instead.
"""

from __future__ import annotations

CLEAR, END = 256, 257


def iter_codes(data, *, clear_first=False):
    """Yield (code, width in bits) for each code of the compressed stream."""
    if clear_first:
        yield CLEAR, 9
    table, high, width, prefix = {bytes((b,)): b for b in range(256)}, END, 9, b""
    for value in data:
        extended = prefix + bytes((value,))
        if extended in table:
            prefix = extended
            continue
        yield table[prefix], width
        high += 1
        width = max(9, high.bit_length())
        if high == 4095:
            yield CLEAR, width
            table, high, width = {bytes((b,)): b for b in range(256)}, END, 9
        else:
            table[extended] = high
        prefix = extended[-1:]
    if prefix:
        yield table[prefix], width
        high += 1
        width = max(9, high.bit_length())
        if high == 4095:
            yield CLEAR, width
            width = 9
    yield END, width


def pack_codes(pairs):
    bits, count, out = 0, 0, bytearray()
    for code, width in pairs:
        bits |= code << count
        count += width
        while count >= 8:
            out.append(bits & 255)
            bits >>= 8
            count -= 8
    return bytes([*out, bits]) if count else bytes(out)


def compress(data, **options):
    return pack_codes(iter_codes(data, **options))
