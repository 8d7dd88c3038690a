"""Reads numbers, texts and lists from a host's answers, and refuses those that are too large."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Address, ip_address
from typing import Any

from overweave.core.command import Secret
from overweave.core.errors import EngineError, OverweaveError
from overweave.core.printable import one_line


def number(text: str) -> int | None:
    """A whole number of at most 18 digits, None for anything else."""
    return int(text) if re.fullmatch(r"[0-9]{1,18}", text.strip(), re.ASCII) else None


def properties(text: str) -> dict[str, str]:
    """Lines of ``key=value``, as `systemctl show` prints them."""
    return table(text, "=")


def table(text: str, separator: str = " ") -> dict[str, str]:
    """Lines of ``key value``. The last line of a key counts."""
    return dict(line.partition(separator)[::2] for line in text.splitlines())


NONSENSE = (ValueError, LookupError, TypeError, AttributeError, RecursionError)
"""The errors that are raised when an answer has an unexpected form."""
LARGEST = 1 << 63
TEXT_LIMIT = 4096


def reason_of(error: Exception) -> str:
    """Why an answer can't be parsed, from the parser's error."""
    return f"{type(error).__name__}: {one_line(error, 200)}"


@contextlib.contextmanager
def reading_answer(
    problem: str, command: str = "", error: type[OverweaveError] = EngineError, host: str = "", hint: str = ""
) -> Iterator[None]:
    """Parse an answer in this context. If that fails, it raises an ``error`` that begins with ``problem``
    and gives the reason. With a ``command``, the hint asks the user to report its output."""
    try:
        yield
    except NONSENSE as e:
        hint = f"please report this with the output of {command}" if command else hint
        raise error(f"{problem}: {reason_of(e)}", host=host, hint=hint) from e


def text(value: object) -> str:
    """A printable line. Only an attacker would put control characters into a name."""
    if not isinstance(value, str):
        raise ValueError(f"{value!r:.80} is no text")
    return one_line(value, TEXT_LIMIT)


def nested(raw: Mapping[str, Any], key: str, *inner: str) -> Any:
    """A value in nested objects. None if one of them is missing or null."""
    return nested(raw.get(key) or {}, *inner) if inner else raw.get(key)


def text_at(raw: Mapping[str, Any], *keys: str) -> str:
    """The `text` of a `nested` value, "" without one."""
    return text(nested(raw, *keys) or "")


def ipv4(words: str) -> str:
    """An IPv4 address, "" for anything else."""
    try:
        return str(IPv4Address(words))
    except ValueError:
        return ""


def ip(words: str) -> str:
    """An IPv4 or IPv6 address in its canonical form, "" for anything else."""
    try:
        # Python takes any text for the zone of an IPv6 address, and no node's address has one.
        return "" if "%" in words else str(ip_address(words))
    except ValueError:
        return ""


def texts(values: object) -> tuple[str, ...]:
    """A list of texts, empty for null."""
    return tuple(text(value) for value in objects(values))


def whole(value: object) -> int:
    """A whole number from 0 to `LARGEST`."""
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < LARGEST:
        raise ValueError(f"{value!r:.80} is no whole number")
    return value


def objects(values: object) -> Iterable[Any]:
    """The items of a list, none for null."""
    if values is None:
        return ()
    if not isinstance(values, list):
        raise ValueError(f"{values!r:.80} is no list")
    return values


def text_map(value: object) -> dict[str, str]:
    """Labels, options and the like, unchanged, because they are compared with those that were sent. Use
    `printable.visible` to show one. The result is empty for null, and numbers become texts."""
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise ValueError(f"{value!r:.80} is no mapping")
    return {str(key): _exact(item) for key, item in value.items()}


def _exact(value: object) -> str:
    if not isinstance(value, str | int | float):
        raise ValueError(f"{value!r:.80} is no text")
    return str(value)


def digests(listing: str, paths: Iterable[str]) -> dict[str, str]:
    """What `sha256sum` says of these files."""
    found = {path: digest for digest, path in re.findall(r"^(\w{64})  (\S+)$", listing, re.MULTILINE)}
    return {path: found[path] for path in paths if path in found}


def root_key(printed: str) -> Secret | None:
    """A key after the mode and the owner of its file; None if it is damaged, or if others can read it."""
    match = re.fullmatch(r"600 0\n([0-9a-f]{64})", printed)
    return Secret(match[1]) if match else None
