"""Tells which values may be secrets, and takes them out of a text. The tool shares this."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, quote_plus, unquote

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

REDACTED = "[redacted]"
SECRET_NAME = re.compile(r"PASS|SECRET|TOKEN|KEY|CREDENTIAL|AUTH|SALT|DSN|UR[LI]|PWD?\b", re.IGNORECASE)
MIN_NAMED_LENGTH = 3
MIN_UNNAMED_LENGTH = 8
MIN_REMNANT_LENGTH = 4
"""Hiding shorter texts would make a log unreadable, and tell by the gaps what they are."""
MIN_CUT_LENGTH = 1024
"""No shorter output has been cut: Docker keeps 4096 bytes of a health check's, and we keep more of any."""
URL_PASSWORD = re.compile(r"(://[^\s:/@]{0,200}:)([^\s@/]{1,500})(?=@)")
NAMED_SECRET = re.compile(
    r"""((?:password|passwd|secret|token|api[_-]?key)["']?(?:=|: ?)["']?|\bBearer )([^\s"'&,;]{3,})""",
    re.IGNORECASE,
)
SECRET_OPTION = re.compile(r"(--[\w-]{0,30}(?:pass|password|secret|token|key|auth)[ =])(\S{3,})")
PLAIN_VALUE = re.compile(r"/[a-z0-9_.:/-]{0,500}|\d{1,4}\.[\d.:]{1,40}")
"""Paths, addresses and versions, without which an error is hard to understand."""
PLAIN_NAME_ENDS = ("USER", "HOST", "_DB", "DATABASE", "_NAME")
GO_ESCAPES = {ord(character): f"\\u{ord(character):04x}" for character in "<>&\u2028\u2029"}


def pick_secrets(values: Mapping[str, object], *, by_name: bool = False) -> set[str]:
    """Return the values that may be secrets, by their name or, unless ``by_name``, their length, and each of
    their lines."""
    secrets: set[str] = set()
    for name, value in values.items():
        is_named = bool(SECRET_NAME.search(name))
        if value and (is_named or not by_name):
            parts = (part.strip() for part in (str(value), *str(value).splitlines()))
            shortest = MIN_NAMED_LENGTH if is_named else MIN_UNNAMED_LENGTH
            secrets.update(part for part in parts if len(part) >= shortest)
    return secrets


def pick_container_secrets(
    config: Mapping[str, Any], variables: Mapping[str, str], contents: Iterable[str]
) -> set[str]:
    """Return the secrets in a container's `Config`, in its project's ``variables``, and in the ``contents``
    of its secrets, with the passwords inside all these."""
    environment = dict(line.partition("=")[::2] for line in config.get("Env") or ())
    secrets = {secret for content in contents for secret in pick_secrets({"secret": content})}
    for values in (environment, variables):
        doubtful = {name: value for name, value in values.items() if not name.endswith(PLAIN_NAME_ENDS)}
        secrets |= {value for value in pick_secrets(doubtful) if not PLAIN_VALUE.fullmatch(value)}
        secrets |= pick_secrets(values, by_name=True)
    command = " ".join((*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ())))
    given = "\n".join((*secrets, command))
    for pattern in (URL_PASSWORD, NAMED_SECRET, SECRET_OPTION):
        for _, password in pattern.findall(given):
            secrets |= pick_secrets({"password": password, "plain password": unquote(password)})
    return secrets


def redact_secrets(text: str, secrets: Iterable[str]) -> str:
    """Replace the secrets in a text, also where they are escaped, or overlap."""
    return _replace_spans(text, _find_spans(text, _list_spellings(secrets)))


def redact_output(text: str, secrets: Iterable[str]) -> str:
    """Return a container's output without the secrets, and without what looks like a password. A long output
    may begin and end in the middle of a secret."""
    spellings = _list_spellings(secrets)
    spans = list(_find_spans(text, spellings))
    if len(text) >= MIN_CUT_LENGTH:
        # Docker marks the cut in a health check's output with dots, and it may go through a character.
        start = len(text) - len(text.lstrip("\ufffd"))
        body = text[start:].rstrip(".\ufffd")
        end = start + len(body)
        last = _measure_remnant(body[::-1], [spelling[::-1] for spelling in spellings])
        spans += [(start, start + _measure_remnant(body, spellings)), (end - last, end)]
    text = _replace_spans(text, spans)
    for pattern in (URL_PASSWORD, NAMED_SECRET):
        text = pattern.sub(rf"\1{REDACTED}", text)
    return text


def _list_spellings(secrets: Iterable[str]) -> set[str]:
    """Return the secrets as they are, and as JSON, Go, Python, URLs, shells, SQL and Compose write them."""
    spellings: set[str] = set()
    for secret in secrets:
        raw = secret.encode(errors="replace")
        in_json = json.dumps(secret, ensure_ascii=False)[1:-1]
        spellings |= {secret, in_json, in_json.translate(GO_ESCAPES), in_json.replace("/", "\\/")}
        spellings |= {json.dumps(secret)[1:-1], repr(secret)[1:-1], repr(raw)[2:-1]}
        spellings |= {quote(raw), quote(raw, safe=""), quote_plus(raw), secret.replace("$", "$$")}
        spellings |= {secret.replace("'", escape) for escape in ("''", "'\\''", "'\"'\"'")}
    return spellings


def _find_spans(text: str, spellings: Iterable[str]) -> Iterator[tuple[int, int]]:
    # The mark counts, too: a text may be redacted twice, and a secret may be a part of the mark.
    for spelling in filter(None, (*spellings, REDACTED)):
        start = text.find(spelling)
        while start >= 0:
            yield start, start + len(spelling)
            start = text.find(spelling, start + len(spelling))


def _measure_remnant(text: str, spellings: Collection[str]) -> int:
    """Return the length of the longest end of a secret with which a text begins."""
    longest = 0
    head = text[:MIN_REMNANT_LENGTH]
    for spelling in spellings:
        start = spelling.find(head, max(0, len(spelling) - len(text)))
        while start >= 0 and not text.startswith(spelling[start:]):
            start = spelling.find(head, start + 1)
        if start >= 0:
            longest = max(longest, len(spelling) - start)
    return longest


def _replace_spans(text: str, spans: Iterable[tuple[int, int]]) -> str:
    parts: list[str] = []
    position = 0
    for start, end in sorted(span for span in spans if span[0] < span[1]):
        if start > position or not parts:
            parts += [text[position:start], REDACTED]
        position = max(position, end)
    return "".join((*parts, text[position:]))
