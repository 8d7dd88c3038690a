"""Makes text from hosts, engines and files safe to print. The only place that does so. Pure.

Names, journals and errors from a host are untrusted: an escape sequence could move the cursor, hide earlier
output or set the terminal's title, and a line break could forge a line of ours.
"""

from __future__ import annotations

from collections.abc import Callable

MAX_UNTRUSTED_LENGTH = 500
"""The maximum number of characters of untrusted text inside one of our messages."""
REPLACEMENT = "\ufffd"


def to_safe_line(text: object, limit: int = MAX_UNTRUSTED_LENGTH) -> str:
    """Return the text without control characters, line breaks, direction marks and lone surrogates, cut to
    ``limit``."""
    clean = _replace_unprintable(str(text)[: limit + 1], lambda c: " ").strip()
    return clean if len(clean) <= limit else f"{clean[: limit - 2]} …"


def quote_if_invisible(value: str, limit: int = MAX_UNTRUSTED_LENGTH) -> str:
    """Return an untrusted value as one safe line. If it has invisible characters, such as a trailing blank or
    line break, it is quoted and escaped as by `repr`."""
    is_plain = value.isprintable() and value == value.strip()
    return to_safe_line(value if is_plain else repr(value), limit)


def to_safe_text(text: str) -> str:
    """Make text safe for a terminal: keep line breaks and tabs, and replace unsafe characters by
    `REPLACEMENT`.

    This is the last filter for everything that is printed. It can't tell our own line breaks from others, so
    a value that must stay on its line goes through `to_safe_line` first.
    """
    return _replace_unprintable(text, lambda c: REPLACEMENT, keep="\n\t")


def escape_unprintable(text: str) -> str:
    """Replace control characters by backslash escapes, for logs, which must keep every byte. Line breaks and
    tabs stay."""
    return _replace_unprintable(text, lambda c: c.encode("unicode_escape").decode(), keep="\n\t")


def _replace_unprintable(text: str, replace: Callable[[str], str], keep: str = "") -> str:
    rest = text
    for character in keep:
        rest = rest.replace(character, " ")
    if rest.isprintable():
        return text
    # Each different character once: a loop over a megabyte takes 0.1 s.
    unsafe = {ord(c): replace(c) for c in set(rest) if not c.isprintable()}
    return text.translate(unsafe)
