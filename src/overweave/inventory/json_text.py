"""Reads JSON as people write it: with comments, with trailing commas, or with one value per line."""

from __future__ import annotations

import json
import re
from collections import Counter
from typing import Any

from overweave.core.errors import BadInventory

from .plain import Plain, given_twice, too_deep

NOT_JSON = re.compile(
    r'"(?:[^"\\\n]|\\.)*"'  # a string, which stays as it is
    r"|//[^\n]*|(?<!\S)#[^\n]*|/\*(?:.*?\*/|.*)"
    r"|,(?=\s*[}\]])",
    re.DOTALL,
)
VALUES_LIMIT = 4_000_000
"""The most values in a text: enough for 25 000 hosts with 150 variables each."""
BEFORE = re.compile(r"(?:\s++|//[^\n]*+|#[^\n]*+|/\*(?s:.*?)\*/)*")
"""Blanks and comments. Python 3.11.2, which Debian 12 has, mismatches a group with a possessive ``*+``."""


class NotJson(ValueError):
    """``line`` is the first one that is not valid JSON."""

    def __init__(self, message: str, line: int) -> None:
        super().__init__(message)
        self.line = line


def may_be_json(text: str) -> bool:
    match = BEFORE.match(text)
    return match is not None and text[match.end() : match.end() + 1] in ("{", "[")


def read_json(text: str) -> Any:
    """The value of a JSON text, or a list if there is one value per line. Numbers stay as they were typed, as
    `Plain`. Raises `NotJson`, and `InventoryError` if a key is given twice."""
    # Strings may contain commas, too, but not that many.
    if text.count(",") > VALUES_LIMIT:
        raise BadInventory(f"has more than {VALUES_LIMIT} values, which no inventory has")
    try:
        return _load_json(text)
    except json.JSONDecodeError:
        plain = NOT_JSON.sub(_blank_out, text)
    try:
        return _load_json(plain)
    except json.JSONDecodeError as e:
        error = e
    try:
        return [_load_json(line.rstrip().removesuffix(",")) for line in plain.splitlines() if line.strip()]
    except json.JSONDecodeError:
        raise NotJson(error.msg, error.lineno) from None


def _load_json(text: str) -> Any:
    try:
        return json.loads(
            text,
            parse_int=Plain,
            parse_float=Plain,
            parse_constant=Plain,
            object_pairs_hook=_with_unique_keys,
        )
    except RecursionError:
        raise too_deep() from None


def _blank_out(match: re.Match[str]) -> str:
    """Removes a comment or a comma, but keeps its line ends, so that errors name the right line."""
    return match[0] if match[0].startswith('"') else "\n" * match[0].count("\n")


def _with_unique_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    if len(mapping) < len(pairs):
        twice, _ = Counter(key for key, _ in pairs).most_common(1)[0]
        raise given_twice(twice)
    return mapping
