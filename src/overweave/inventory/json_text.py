"""Reads JSON as people write it: with comments, with trailing commas, or with one value per line."""

from __future__ import annotations

import json
import re
from collections import Counter
from typing import Any

from overweave.core.errors import BadInventory

from .plain import PlainScalar, make_duplicate_key_error, make_too_deep_error

COMMENT_OR_TRAILING_COMMA = re.compile(
    r'"(?:[^"\\\n]|\\.)*"'  # a string, which stays as it is
    r"|//[^\n]*|(?<!\S)#[^\n]*|/\*(?:.*?\*/|.*)"
    r"|,(?=\s*[}\]])",
    re.DOTALL,
)
VALUES_LIMIT = 4_000_000
"""The maximum number of values in a text: enough for 25 000 hosts with 150 variables each."""
LEADING_COMMENTS = re.compile(r"(?:\s++|//[^\n]*+|#[^\n]*+|/\*(?s:.*?)\*/)*")
"""Blanks and comments. Python 3.11.2, which Debian 12 has, mismatches a group with a possessive ``*+``."""


class NotJson(ValueError):
    """The text is not valid JSON. ``line`` is the first invalid line."""

    def __init__(self, message: str, line: int) -> None:
        super().__init__(message)
        self.line = line


def may_be_json(text: str) -> bool:
    """Return whether the text starts with ``{`` or ``[``, after any leading comments."""
    match = LEADING_COMMENTS.match(text)
    return match is not None and text[match.end() : match.end() + 1] in ("{", "[")


def read_json(text: str) -> Any:
    """Parse a JSON text. One value per line gives a list, and numbers stay as they were typed, as
    `PlainScalar`.

    Raises `NotJson`, and `InventoryError` if a key is given twice.
    """
    # Strings may contain commas, too, but not that many.
    if text.count(",") > VALUES_LIMIT:
        raise BadInventory(f"has more than {VALUES_LIMIT} values, which no inventory has")
    try:
        return _load_json(text)
    except json.JSONDecodeError:
        stripped = COMMENT_OR_TRAILING_COMMA.sub(_blank_out, text)
    try:
        return _load_json(stripped)
    except json.JSONDecodeError as e:
        error = e
    try:
        return [_load_json(line.rstrip().removesuffix(",")) for line in stripped.splitlines() if line.strip()]
    except json.JSONDecodeError:
        raise NotJson(error.msg, error.lineno) from None


def _load_json(text: str) -> Any:
    """Parse one JSON value, keeping numbers as text. Raises `InventoryError` for duplicate keys or too
    deep nesting."""
    try:
        return json.loads(
            text,
            parse_int=PlainScalar,
            parse_float=PlainScalar,
            parse_constant=PlainScalar,
            object_pairs_hook=_build_unique_key_dict,
        )
    except RecursionError:
        raise make_too_deep_error() from None


def _blank_out(match: re.Match[str]) -> str:
    """Return the replacement for a matched JSON comment or trailing comma: only its line ends, so that errors
    name the right line. A matched string stays as it is."""
    return match[0] if match[0].startswith('"') else "\n" * match[0].count("\n")


def _build_unique_key_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    if len(mapping) < len(pairs):
        duplicate, _ = Counter(key for key, _ in pairs).most_common(1)[0]
        raise make_duplicate_key_error(duplicate)
    return mapping
