"""Reads JSON with its numbers as they were typed, and refuses duplicate keys."""

from __future__ import annotations

import json
import re
from collections import Counter
from typing import Any

from overweave.core.errors import BadInventory

from .expansion import HOSTS_LIMIT, TooManyHosts
from .plain import PlainScalar, make_duplicate_key_error, make_too_deep_error

VALUES_LIMIT = 4_000_000
"""The maximum number of values in a text: enough for 25 000 hosts with 150 variables each."""
NON_BLANK = re.compile(r"\S")


def read_json(text: str) -> Any:
    """Parse a JSON text. Several values in a row, as `docker context ls` prints them, give a list.

    Raises `json.JSONDecodeError`, and `InventoryError` for a duplicate key or past a limit.
    """
    # Strings may contain commas, too, but not that many.
    if text.count(",") > VALUES_LIMIT:
        raise BadInventory(f"has more than {VALUES_LIMIT} values, which no inventory has")
    decoder = json.JSONDecoder(
        parse_int=PlainScalar,
        parse_float=PlainScalar,
        parse_constant=PlainScalar,
        object_pairs_hook=_build_unique_key_dict,
    )
    values: list[Any] = []
    end = 0
    while start := NON_BLANK.search(text, end):
        try:
            value, end = decoder.raw_decode(text, start.start())
        except RecursionError:
            raise make_too_deep_error() from None
        values.append(value)
        # Beside the hosts, Docker lists its own context.
        if len(values) > HOSTS_LIMIT + 1:
            raise TooManyHosts
    return values[0] if len(values) == 1 else values


def _build_unique_key_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    if len(mapping) < len(pairs):
        duplicate, _ = Counter(key for key, _ in pairs).most_common(1)[0]
        raise make_duplicate_key_error(duplicate)
    return mapping
