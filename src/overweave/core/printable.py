"""Makes text from hosts, engines and files safe to print. The only place that does so. Pure.

Names, journals and errors from a host are untrusted: an escape sequence could move the cursor, hide earlier
output or set the terminal's title, and a line break could forge a line of ours.
"""

from __future__ import annotations

from collections.abc import Callable

NOTICE = 500
"""The most characters of untrusted text inside one of our messages."""
REPLACEMENT = "\ufffd"


def one_line(text: object, limit: int = NOTICE) -> str:
    """Without control characters, line breaks, direction marks and lone surrogates; cut to ``limit``."""
    clean = _replaced(str(text)[: limit + 1], lambda c: " ").strip()
    return clean if len(clean) <= limit else f"{clean[: limit - 2]} …"


def visible(value: str, limit: int = NOTICE) -> str:
    """An untrusted value. If it has invisible characters, such as a blank at its end, it is quoted with
    escapes: ``'web\\n'``."""
    plain = value.isprintable() and value == value.strip()
    return one_line(value if plain else repr(value), limit)


def lines(text: str) -> str:
    """Safe for a terminal. Keeps line breaks and tabs, and replaces unsafe characters by `REPLACEMENT`.

    This is the last filter for everything that is printed. It can't tell our own line breaks from others, so
    a value that must stay on its line goes through `one_line` first.
    """
    return _replaced(text, lambda c: REPLACEMENT, keep="\n\t")


def escaped(text: str) -> str:
    """For logs, which must keep every byte: control characters become ``\\x1b``, and line breaks stay."""
    return _replaced(text, lambda c: c.encode("unicode_escape").decode(), keep="\n\t")


def _replaced(text: str, replace: Callable[[str], str], keep: str = "") -> str:
    if text.isprintable():
        return text
    # Each different character once: a loop over a megabyte takes 0.1 s.
    unsafe = {ord(c): replace(c) for c in set(text) if not c.isprintable() and c not in keep}
    return text.translate(unsafe) if unsafe else text
