"""Turns records into JSON, and untrusted JSON into records."""

from __future__ import annotations

import json
import socket
from typing import TYPE_CHECKING, Any, TypeVar

from overweave.agent.linux.sockets import get_address_family

from .records import (
    MAX_FIELD_ITEMS,
    MAX_RECORDS,
    MAX_TEXT_LENGTH,
    Accept,
    Call,
    Endpoint,
    Hop,
    Host,
    LookupTrace,
    Published,
    Result,
    Route,
    RunningVersion,
    Target,
)

if TYPE_CHECKING:
    pass


FIELDS_IN_FORMAT_1: dict[type, int] = {Endpoint: 13, Result: 12}
"""Monitors of that format write so many fields, and accept no more."""
R = TypeVar(
    "R", Endpoint, Published, Result, Call, Hop, Route, LookupTrace, Accept, Host, Target, RunningVersion
)


def encode_json_word(value: object) -> str:
    """Encode a value as JSON without spaces, so that it is one word of a line."""
    return json.dumps(value, separators=(",", ":")).replace(" ", "\\u0020")


def load_json_text(text: str | bytes) -> Any:
    """Parse JSON. Raises `ValueError`, also if it is nested too deeply."""
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("JSON is nested too deeply") from None


def decode_records(kind: type[R], rows: Any) -> tuple[R, ...]:
    """Validate untrusted JSON rows, and return them as records of this type. Raises `ValueError`."""
    if not isinstance(rows, list) or len(rows) > MAX_RECORDS:
        raise ValueError(f"expected at most {MAX_RECORDS} of {kind.__name__}")
    fields = kind._field_defaults.items()
    return tuple(
        kind._make(validate_field(name, default, value) for (name, default), value in zip(fields, row))
        for row in (require_array(_upgrade_format_1_row(kind, row), len(fields)) for row in rows)
    )


def _upgrade_format_1_row(kind: type[R], row: Any) -> Any:
    """Pad a JSON row from an older monitor (wire format 1) with the defaults of the fields added since."""
    if isinstance(row, list) and len(row) == FIELDS_IN_FORMAT_1.get(kind):
        return row + [
            list(default) if isinstance(default, tuple) else default for default in kind()[len(row) :]
        ]
    return row


def require_array(value: Any, length: int) -> list[Any]:
    if not isinstance(value, list) or len(value) != length:
        raise ValueError(f"expected an array of {length}")
    return value


def validate_field(name: str, default: object, value: Any) -> Any:
    """Return an untrusted JSON value if it has the type of the field's ``default`` and is within limits.
    Raises `ValueError`."""
    if isinstance(default, tuple) and isinstance(value, list) and len(value) <= MAX_FIELD_ITEMS:
        return tuple(validate_field(name, 0 if name.endswith("ports") else "", item) for item in value)
    if type(value) is type(default):
        if isinstance(value, int) and 0 <= value <= 0xFFFF:
            return value
        # A socket would take anything but an address for a name, and resolve it.
        is_text = not value or "address" not in name
        # A term is a text of the inventory behind a prefix.
        max_length = 2 * MAX_TEXT_LENGTH if name == "terms" else MAX_TEXT_LENGTH
        if isinstance(value, str) and len(value) <= max_length and (is_text or is_ip(value)):
            return value
    raise ValueError(f"{name} is not valid")


def is_ip(text: str) -> bool:
    try:
        socket.inet_pton(get_address_family(text), text)
    except (OSError, ValueError):
        return False
    return True
