"""The part of msgpack that memberlist and serf use. They write text and bytes in its old raw type."""

from __future__ import annotations

from collections.abc import Mapping

MAX_DEPTH = 8
CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
RAW_LENGTHS = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""How many bytes the length has, by type."""


class Truncated(Exception):
    """The message is incomplete: more bytes are needed."""


def pack(value: Mapping[str, int | str | bytes] | int | str | bytes) -> bytes:
    """Encode a value as msgpack. Maps may have at most 15 keys, and numbers must not be negative."""
    if isinstance(value, bool):
        return b"\xc3" if value else b"\xc2"
    if isinstance(value, int):
        return bytes((value,)) if value < 0x80 else b"\xcf" + value.to_bytes(8, "big")
    if isinstance(value, str):
        return pack(value.encode())
    if isinstance(value, bytes):
        size = len(value)
        return (bytes((0xA0 | size,)) if size < 32 else b"\xdb" + size.to_bytes(4, "big")) + value
    return bytes((0x80 | len(value),)) + b"".join(pack(key) + pack(value[key]) for key in value)


class Unpacker:
    """A msgpack decoder for untrusted bytes.

    It raises `Truncated` for incomplete data, and `ValueError` for bad data. The message, such as "is not
    msgpack", lacks a subject, which the caller adds.
    """

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    def read_bytes(self, size: int) -> bytes:
        """Consume and return the next ``size`` bytes."""
        start, self._at = self._at, self._at + size
        if self._at > len(self._data):
            raise Truncated
        return self._data[start : self._at]

    def map(self) -> dict[bytes, object]:
        """Decode the next value, which must be a map."""
        value = self._read_value(0)
        if not isinstance(value, dict):
            raise ValueError("is not made of maps")
        return value

    def _read_integer(self, size: int, *, signed: bool = False) -> int:
        return int.from_bytes(self.read_bytes(size), "big", signed=signed)

    def _read_value(self, depth: int) -> object:
        """Decode the next value of any type. ``depth`` is its nesting level, which is limited."""
        (kind,) = self.read_bytes(1)
        if kind < 0x80 or kind >= 0xE0:
            return kind if kind < 0x80 else kind - 0x100
        if 0xA0 <= kind < 0xC0:
            return self.read_bytes(kind & 31)
        if kind in RAW_LENGTHS:
            return self.read_bytes(self._read_integer(RAW_LENGTHS[kind]))
        if kind in CONSTANTS:
            return CONSTANTS[kind]
        if 0xCC <= kind <= 0xD3:
            return self._read_integer(1 << (kind & 3), signed=kind >= 0xD0)
        if depth < MAX_DEPTH and (kind < 0xA0 or 0xDC <= kind <= 0xDF):
            count = kind & 15 if kind < 0xA0 else self._read_integer(2 << (kind & 1))
            if 0x90 <= kind <= 0xDD:
                return tuple(self._read_value(depth + 1) for _ in range(count))
            pairs = [(self._read_value(depth + 1), self._read_value(depth + 1)) for _ in range(count)]
            return {key: value for key, value in pairs if isinstance(key, bytes)}
        raise ValueError("is not msgpack")
