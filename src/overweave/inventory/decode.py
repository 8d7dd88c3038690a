"""Decodes an inventory: UTF-8, or UTF-16 as Windows saves it. Finds characters that are not what they look
like, as in text copied from web pages, mails and spreadsheets."""

from __future__ import annotations

import io
import json
import unicodedata
from collections.abc import Iterator
from pathlib import Path

from overweave.core.errors import BadInventory

SIZE_LIMIT = 64 << 20
"""The maximum size of an inventory, in bytes. `ansible-inventory --list` repeats a group's variables for each
host: 150 variables make 12 kB a host."""
TYPOGRAPHIC_QUOTES = "\u201c\u201d\u201e\u201f\u2018\u2019\u201a\u201b"
"""What word processors turn plain quotation marks into."""


def decode_text(data: bytes, errors: str = "strict") -> str:
    """Decode an inventory, with line feeds for all line ends. ``errors`` is as for `bytes.decode`. Raises
    `InventoryError` with the line that can't be read."""
    if len(data) > SIZE_LIMIT:
        raise BadInventory(f"is larger than {SIZE_LIMIT >> 20} MB, which no inventory is")
    try:
        text = io.TextIOWrapper(io.BytesIO(data), json.detect_encoding(data), errors).read()
    except UnicodeDecodeError as e:
        before = io.StringIO(e.object[: e.start].decode(e.encoding), newline=None).read()
        line, column = before.count("\n") + 1, len(before) - before.rfind("\n")
        raise BadInventory(
            f"line {line}, character {column}: byte 0x{e.object[e.start]:02x} is not {e.encoding.upper()}",
            hint="save the file as UTF-8; `iconv -f WINDOWS-1252 -t UTF-8 FILE` converts one from Windows",
        ) from e
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise BadInventory(f"line {line} has a NUL character: this is not a text file")
    return text


def read_inventory_bytes(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            # One byte more than allowed shows that it is too large. The size of /dev/zero would not.
            return file.read(SIZE_LIMIT + 1)
    except FileNotFoundError:
        raise BadInventory(
            "no such inventory", hint="see `overweave inventory-example`, or give the hosts with -H"
        ) from None
    except OSError as e:
        raise BadInventory(f"can't be read: {e.strerror}") from e


def find_odd_characters(text: str) -> Iterator[tuple[int, str]]:
    """Yield the index and a description, such as "a no-break space (U+00A0)", of each character that is
    invisible or a lookalike of an ordinary one."""
    if text.isascii() and text.isprintable():
        return
    for index, character in enumerate(text):
        if character in TYPOGRAPHIC_QUOTES or (character != " " and _is_invisible_or_lookalike(character)):
            name = describe_character(character)
            yield index, f"{'an' if name[0] in 'aeiou' else 'a'} {name}"


def describe_character(character: str) -> str:
    """Return a character's name and code point, as in ``no-break space (U+00A0)``."""
    named = {"\t": "tab", "\n": "line end", "\r": "carriage return", "\x1b": "escape character"}
    name = named.get(character) or unicodedata.name(character, "control character").lower()
    return f"{name} (U+{ord(character):04X})"


def _is_invisible_or_lookalike(character: str) -> bool:
    if unicodedata.category(character)[0] in "CZ":
        return True
    # Full-width letters, ligatures and the like are variants of plain ones; letters with accents are not.
    return unicodedata.decomposition(character).startswith("<")
