"""Writes a value as inline YAML."""

from __future__ import annotations

import json
import re
from ipaddress import IPv4Network
from pathlib import Path

PLAIN_SCALAR = re.compile(
    r"\d+(\.\d+){3}|"
    r"[A-Za-z][A-Za-z0-9_.-]*|/[A-Za-z0-9_./-]*|[a-z0-9][\w.-]*(/[\w.-]+)+(:[\w.-]+)?|[a-z]+:[\w.-]+"
)
YAML_KEYWORDS = {"y", "n", "yes", "no", "on", "off", "true", "false", "null"}
"""Words that YAML does not read as text."""


def format_yaml_value(value: object) -> str:
    """Return a value as inline YAML, using JSON's syntax where a plain scalar won't do."""
    match value:
        case IPv4Network():
            return str(value)
        case Path():
            return json.dumps(str(value.absolute()), ensure_ascii=False)
        case list():
            return f"[{', '.join(map(format_yaml_value, value))}]"
        case str() if PLAIN_SCALAR.fullmatch(value) and value.lower() not in YAML_KEYWORDS:
            return value
        case _:
            return json.dumps(value, ensure_ascii=False)
