"""Decodes an inventory file: UTF-8, or UTF-16 as Windows saves it. Makes all line ends alike."""

from __future__ import annotations

import json
from pathlib import Path

from overweave.core.errors import InventoryError

SIZE_LIMIT = 64 << 20
"""The most bytes of an inventory. `ansible-inventory --list` repeats a group's variables for each host: 150
variables make 12 kB a host."""


def decode_text(data: bytes) -> str:
    """Raises `InventoryError` with the line and the character that can't be read."""
    if len(data) > SIZE_LIMIT:
        raise InventoryError("", f"is larger than {SIZE_LIMIT >> 20} MB, which no inventory is")
    # This recognises byte-order marks, and UTF-16 without one by its zeros.
    encoding = json.detect_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as e:
        raise _undecodable(data, encoding, e.start) from e
    text = text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise InventoryError("", f"line {line} has a NUL character: this is not a text file")
    return text


def _undecodable(data: bytes, encoding: str, at: int) -> InventoryError:
    if not encoding.startswith("utf-8"):
        return InventoryError("", f"byte {at + 1} is not {encoding.upper()}", hint="save the file as UTF-8")
    before = data[:at].decode(encoding)
    line, column = before.count("\n") + 1, len(before) - before.rfind("\n")
    byte = data[at : at + 1]
    shown = byte.decode("cp1252", errors="replace")
    known = f"'{shown}' in Windows-1252" if shown.isprintable() and shown != "\ufffd" else "no text"
    return InventoryError(
        "",
        f"line {line}, character {column}: byte 0x{byte.hex()} is {known}, and not UTF-8",
        hint="save the file as UTF-8, as `iconv -f WINDOWS-1252 -t UTF-8 FILE` prints it",
    )


def bytes_of(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            # One byte more than allowed shows that it is too large. The size of /dev/zero would not.
            return file.read(SIZE_LIMIT + 1)
    except FileNotFoundError:
        raise InventoryError(
            "", "no such inventory", hint="see inventory/example.yml, or give the hosts with -H"
        ) from None
    except OSError as e:
        raise InventoryError("", f"can't be read: {e.strerror}") from e
