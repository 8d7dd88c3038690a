"""Decides which files of a build context need not be shipped. Pure.

The builder applies .dockerignore again, so a file too many does no harm. Wherever Docker's builders could
differ, or a pattern is strange, the file is kept.

The Docker SDK's `PatternMatcher` would not do: unlike BuildKit, it ignores case and reads `[^a]` literally.
"""

from __future__ import annotations

import posixpath
import re
from typing import NamedTuple

TOKEN = re.compile(r"\*\*/?|\[\^?(?:[\w.]-[\w.]|[\w.])+\]|\\[^\w\s]|.", re.DOTALL)
WILDCARD = re.compile(r"[*?\[\\]")
MAX_STARS = 8
"""With more of them, a match can take very long."""


class Pattern(NamedTuple):
    """A line of the file. ``beginning`` is the text before its first wildcard."""

    regex: re.Pattern[str]
    is_exception: bool
    beginning: str


class Matches(NamedTuple):
    """The numbers of the patterns that match a path or a folder above it.

    Docker skips a pattern that would not change a folder's fate, and so forgets it for the files below.
    ``noticed`` has those that it remembers.
    """

    all: frozenset[int] = frozenset()
    noticed: frozenset[int] = frozenset()


class IgnoreFile:
    def __init__(self, text: str) -> None:
        lines = (line.strip() for line in text.split("\n") if not line.startswith("#"))
        self._patterns = [pattern for line in lines if (pattern := _parse_line(line))]
        self._any = re.compile("|".join(f"(?:{p.regex.pattern})" for p in self._patterns))

    def match_path(self, path: str, above: Matches) -> Matches:
        """Return the matches of a path, given those of its folder."""
        if not self._any.fullmatch(path):
            return above
        own = {number for number, pattern in enumerate(self._patterns) if pattern.regex.fullmatch(path)}
        noticed, is_excluded = set(above.noticed), False
        for number in sorted(own | above.noticed):
            if number in above.noticed or self._patterns[number].is_exception == is_excluded:
                noticed.add(number)
                is_excluded = not self._patterns[number].is_exception
        return Matches(above.all | own, frozenset(noticed))

    def excludes(self, matches: Matches) -> bool:
        return all(numbers and not self._patterns[max(numbers)].is_exception for numbers in matches)

    def may_keep_below(self, folder: str) -> bool:
        """Return whether an exception could bring back a file of an excluded folder."""
        return any(
            pattern.beginning.startswith(f"{folder}/") or f"{folder}/".startswith(pattern.beginning)
            for pattern in self._patterns
            if pattern.is_exception
        )


def _parse_line(line: str) -> Pattern | None:
    is_exception = line.startswith("!")
    if not (text := line[1:].strip() if is_exception else line):
        return None
    text = posixpath.normpath(text).lstrip("/")
    if regex := _translate_pattern(text):
        return Pattern(regex, is_exception, WILDCARD.split(text)[0])
    return Pattern(re.compile("(?s:.*)"), True, "") if is_exception or text.startswith("!") else None


def _translate_pattern(text: str) -> re.Pattern[str] | None:
    """Return the paths that a pattern matches, or None if we can't be sure."""
    if text.startswith("!"):
        return None
    if text.startswith("**") and not text.startswith("**/") and not WILDCARD.search(text[2:]):
        return re.compile(f"(?s:.*){re.escape(text[2:])}")
    tokens = TOKEN.findall(text)
    if {"[", "]", "\\", "^"} & {*tokens} or text.count("*") > MAX_STARS:
        return None
    parts = [_translate_token(token) for token in tokens]
    if tokens[-1:] == ["**"]:
        parts[-1] = "(?s:.*)"
    try:
        return re.compile("".join(parts))
    except re.error:
        return None


def _translate_token(token: str) -> str:
    if token.startswith("**"):
        return "(?:.*/)?"
    if token.startswith("["):
        return token
    return {"*": "[^/]*", "?": "[^/]"}.get(token) or re.escape(token[-1])
