"""Tells which values may be secrets, and takes them out of a text. The tool shares this."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

REDACTED = "[redacted]"
SECRET_NAME = re.compile(r"PASS|SECRET|TOKEN|KEY|CREDENTIAL|AUTH|SALT|DSN|UR[LI]|PWD?\b", re.IGNORECASE)


def pick_secrets(values: Mapping[str, object], *, by_name: bool = False) -> set[str]:
    """Return the lines of the values that may be secrets: by their name or, unless ``by_name``, their
    length."""
    return {
        line.strip()
        for name, value in values.items()
        for line in str(value or "").splitlines()
        if (len(line.strip()) >= 3 and SECRET_NAME.search(name)) or (len(line.strip()) >= 8 and not by_name)
    }


def redact_secrets(text: str, secrets: Iterable[str]) -> str:
    """Replace the secrets in a text. One may be a part of another, so the longest go first."""
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, REDACTED)
    return text
