"""The part of msgpack that memberlist and serf use. They write text and bytes in its old raw type."""

from __future__ import annotations

from collections.abc import Mapping

DEEPEST = 8
CONSTANTS = {0xC0: None, 0xC2: False, 0xC3: True}
RAW_LENGTHS = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""How many bytes the length has, by type."""


class Truncated(Exception):
    """More bytes are needed."""


def pack(value: Mapping[str, int | str | bytes] | int | str | bytes) -> bytes:
    """Maps have at most 15 keys, and numbers are not negative."""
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
    """Reads untrusted bytes. Raises `Truncated`, or a `ValueError` whose text continues "the answer …"."""

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    def take(self, size: int) -> bytes:
        start, self._at = self._at, self._at + size
        if self._at > len(self._data):
            raise Truncated
        return self._data[start : self._at]

    def map(self) -> dict[bytes, object]:
        value = self._value(0)
        if not isinstance(value, dict):
            raise ValueError("is not made of maps")
        return value

    def _number(self, size: int, *, signed: bool = False) -> int:
        return int.from_bytes(self.take(size), "big", signed=signed)

    def _value(self, depth: int) -> object:
        (kind,) = self.take(1)
        if kind < 0x80 or kind >= 0xE0:
            return kind if kind < 0x80 else kind - 0x100
        if 0xA0 <= kind < 0xC0:
            return self.take(kind & 31)
        if kind in RAW_LENGTHS:
            return self.take(self._number(RAW_LENGTHS[kind]))
        if kind in CONSTANTS:
            return CONSTANTS[kind]
        if 0xCC <= kind <= 0xD3:
            return self._number(1 << (kind & 3), signed=kind >= 0xD0)
        if depth < DEEPEST and (kind < 0xA0 or 0xDC <= kind <= 0xDF):
            count = kind & 15 if kind < 0xA0 else self._number(2 << (kind & 1))
            if 0x90 <= kind <= 0xDD:
                return tuple(self._value(depth + 1) for _ in range(count))
            pairs = [(self._value(depth + 1), self._value(depth + 1)) for _ in range(count)]
            return {key: value for key, value in pairs if isinstance(key, bytes)}
        raise ValueError("is not msgpack")
