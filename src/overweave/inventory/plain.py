"""Values as a text has them, before a schema gives them types. Needs no pydantic."""

from __future__ import annotations

import re

from overweave.core.errors import InventoryError

DEPTH_LIMIT = 100
"""The deepest that values may be nested."""
OCTET = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
FOUR_NUMBERS = r"\d+(?:\.\d+){3}"
PLAIN_HOST = re.compile(rf"{OCTET}(?:\.{OCTET}){{3}}|(?!{FOUR_NUMBERS}\Z)[A-Za-z0-9][A-Za-z0-9_.-]{{0,252}}")
"""Matches nearly all names of hosts, so that checking ten thousand takes no time."""
NUMBER = re.compile(r"([+-]?\d{1,300})(?:\.0*)?")


def too_deep() -> InventoryError:
    return InventoryError("", f"has values in one another more than {DEPTH_LIMIT} levels deep")


class Plain(str):
    """An unquoted value as it was typed: ``1.10``, ``no``, ``22``."""

    __slots__ = ()

    def __repr__(self) -> str:
        """For messages, which show numbers without quotation marks."""
        return str(self) if NUMBER.fullmatch(self) else super().__repr__()
