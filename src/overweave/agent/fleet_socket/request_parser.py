"""Parses a caller's HTTP request, and its filters. Pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import parse_qsl, unquote

from overweave.agent.model.record_json import load_json_text

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

MAX_REQUEST_BYTES, MAX_FILTERS = 8192, 32
REQUEST_LINE = re.compile(r"([A-Z]{1,10}) (?:/v[0-9.]+)?(/[!->@-~]*)(?:\?([!-~]*))? HTTP/1\.([01])")


class Refusal(Exception):
    """The arguments are an HTTP status and a message."""


class Request(NamedTuple):
    method: str
    path: str
    query: dict[str, str]
    is_old: bool
    keeps_alive: bool
    agent: str


def parse_request(head: bytes) -> Request:
    """Parse a request up to its empty line. Raises `Refusal` for all but GET and HEAD without a body."""
    if len(head) > MAX_REQUEST_BYTES:
        raise Refusal(431, f"a request may have {MAX_REQUEST_BYTES} bytes")
    first, *lines = head.decode("latin-1").replace("\r\n", "\n").split("\n")
    if not (match := REQUEST_LINE.fullmatch(first)):
        raise Refusal(400, "this is no HTTP request")
    method, path, query, minor = match.groups()
    headers = {
        name.strip().lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)
    }
    if method not in ("GET", "HEAD"):
        raise Refusal(403, f"Overweave's fleet socket is read-only, and refuses {method}")
    if headers.get("content-length", "0") != "0" or "transfer-encoding" in headers:
        raise Refusal(400, "a request may have no body")
    keeps_alive = minor == "1" and headers.get("connection", "").lower() != "close"
    return Request(
        method,
        unquote(path),
        dict(parse_qsl(query or "")),
        minor == "0",
        keeps_alive,
        headers.get("user-agent", ""),
    )


def parse_filters(request: Request, known: Collection[str]) -> dict[str, list[str]]:
    """Return a request's filters. One that was ignored would give too many results, so it is refused."""
    try:
        given = load_json_text(request.query.get("filters", "{}"))
        filters = {
            name: [*values] for name, values in given.items() if values and not isinstance(values, str)
        }
        words = [word for values in filters.values() for word in values]
        if (
            len(words) > MAX_FILTERS
            or not all(isinstance(word, str) for word in words)
            or any(isinstance(v, str) for v in given.values())
        ):
            raise ValueError
    except (ValueError, TypeError, AttributeError):
        raise Refusal(400, f"the filters are invalid, or more than {MAX_FILTERS}") from None
    unknown = {*(filters.keys() - known), *(request.query.keys() & {"since", "until", "before"})}
    if request.query.get("limit", "0") not in ("0", "-1"):
        unknown.add("limit")
    if not all(re.fullmatch(r"\^?[\w./-]*\$?", word) for word in filters.get("name", ())):
        unknown.add("name, with a pattern")
    if unknown:
        raise Refusal(400, f"Overweave's fleet socket can't filter by {min(unknown)}")
    return filters


def matches_filters(
    filters: Mapping[str, list[str]], labels: Mapping[str, str], **values: Collection[str]
) -> bool:
    """Apply filters as the engine does: all labels must match, and one word of each other filter."""

    def matches_word(name: str, word: str) -> bool:
        if name == "label":
            key, equals, value = word.partition("=")
            return key in labels and (not equals or labels[key] == value)
        if name == "name":
            return any(re.search(word, text) for text in values[name])
        return any(
            text.startswith(word) if name in ("id", "container") else text == word for text in values[name]
        )

    return all(
        (all if name == "label" else any)(matches_word(name, word) for word in words)
        for name, words in filters.items()
    )
