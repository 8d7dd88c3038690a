"""Reads numbers, texts and lists from a host's answers, and refuses those that are too large."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Address, ip_address
from typing import Any

from overweave.core.command import Secret
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.printable import to_safe_line


def parse_uint(text: str) -> int | None:
    """Parse an unsigned integer of at most 18 digits. Return None for anything else."""
    return int(text) if re.fullmatch(r"[0-9]{1,18}", text.strip(), re.ASCII) else None


def parse_properties(text: str) -> dict[str, str]:
    """Parse lines of ``key=value``, as `systemctl show` prints them."""
    return parse_key_values(text, "=")


def parse_key_values(text: str, separator: str = " ") -> dict[str, str]:
    """Parse lines of ``key value``. If a key repeats, its last line wins."""
    return dict(line.partition(separator)[::2] for line in text.splitlines())


PARSE_ERRORS = (ValueError, LookupError, TypeError, AttributeError, RecursionError)
"""The errors that are raised when an answer has an unexpected form."""
UINT_LIMIT = 1 << 63
MAX_TEXT_LENGTH = 4096


def describe_parse_error(error: Exception) -> str:
    """Return the type and message of a parser's error on one line."""
    return f"{type(error).__name__}: {to_safe_line(error, 200)}"


@contextlib.contextmanager
def translate_parse_errors(
    problem: str, command: str = "", error: type[OverweaveError] = EngineError, host: str = "", hint: str = ""
) -> Iterator[None]:
    """Turn parse errors in this context into an ``error`` that begins with ``problem`` and gives the reason.

    With a ``command``, the hint asks the user to report its output.
    """
    try:
        yield
    except PARSE_ERRORS as e:
        hint = f"please report this with the output of {command}" if command else hint
        raise error(f"{problem}: {describe_parse_error(e)}", host=host, hint=hint) from e


def require_text(value: object) -> str:
    """Return a string sanitized to one printable line of limited length. Raises `ValueError` for another
    type.

    Losing control characters is harmless, because no legitimate name contains them.
    """
    if not isinstance(value, str):
        raise ValueError(f"{value!r:.80} is no text")
    return to_safe_line(value, MAX_TEXT_LENGTH)


def get_nested(raw: Mapping[str, Any], key: str, *inner: str) -> Any:
    """Return the value at a path of keys, or None if an object on the path is missing or null."""
    return get_nested(raw.get(key) or {}, *inner) if inner else raw.get(key)


def get_text_at(raw: Mapping[str, Any], *keys: str) -> str:
    """Return the string at a path of keys as one printable line, or "" if it is missing."""
    return require_text(get_nested(raw, *keys) or "")


def normalize_ipv4(address: str) -> str:
    """Return a valid IPv4 address as it is, and "" for anything else."""
    try:
        return str(IPv4Address(address))
    except ValueError:
        return ""


def normalize_ip(address: str) -> str:
    """Return an IPv4 or IPv6 address in its canonical form, and "" for anything else."""
    try:
        # Python takes any text for the zone of an IPv6 address, and no node's address has one.
        return "" if "%" in address else str(ip_address(address))
    except ValueError:
        return ""


def require_texts(values: object) -> tuple[str, ...]:
    """Return a JSON list of strings as printable lines. Null counts as an empty list."""
    return tuple(require_text(value) for value in require_list(values))


def require_uint(value: object) -> int:
    """Return ``value`` if it is a non-negative integer below `UINT_LIMIT`, or raise `ValueError`."""
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < UINT_LIMIT:
        raise ValueError(f"{value!r:.80} is no whole number")
    return value


def require_list(values: object) -> Iterable[Any]:
    """Return the items of a JSON list, or none for null. Raises `ValueError` for another type."""
    if values is None:
        return ()
    if not isinstance(values, list):
        raise ValueError(f"{values!r:.80} is no list")
    return values


def require_text_map(value: object) -> dict[str, str]:
    """Return a JSON object of labels, options or the like as a dict of strings.

    The strings are not sanitized, because they are compared with those that were sent. Use
    `printable.quote_if_invisible` to show one. The result is empty for null, and numbers become strings.
    """
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise ValueError(f"{value!r:.80} is no mapping")
    return {str(key): _scalar_to_text(item) for key, item in value.items()}


def _scalar_to_text(value: object) -> str:
    if not isinstance(value, str | int | float):
        raise ValueError(f"{value!r:.80} is no text")
    return str(value)


def parse_sha256sums(listing: str, paths: Iterable[str]) -> dict[str, str]:
    """Return the digest of each of ``paths`` that occurs in the output of `sha256sum`."""
    digest_by_path = {
        path: digest for digest, path in re.findall(r"^(\w{64})  (\S+)$", listing, re.MULTILINE)
    }
    return {path: digest_by_path[path] for path in paths if path in digest_by_path}


def parse_root_only_key(output: str) -> Secret | None:
    """Return the key from ``output``, which has a key file's mode and owner ID on one line, and then its
    content. Return None unless the mode is 600, the owner is root, and the content is 64 hex digits."""
    match = re.fullmatch(r"600 0\n([0-9a-f]{64})", output)
    return Secret(match[1]) if match else None
