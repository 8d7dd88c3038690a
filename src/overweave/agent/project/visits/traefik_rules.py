"""Finds requests that the rule of a Traefik router matches. Pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

TOKEN = re.compile(r"""(\|\||[!()])|\b([A-Za-z]+)\s*\(((?:`[^`]*`|"[^"]*"|[\s,])*)\)""")
VALUE = re.compile(r'`([^`]*)`|"([^"]*)"')
HOSTS, PATHS = ("host", "hostheader"), ("path", "pathprefix")
NO, MAYBE, YES = 0, 1, 2
"""With these, `&&` is the minimum, and `||` the maximum."""


class Token(NamedTuple):
    """An operator other than `&&`, or a matcher, in lower case, with its values."""

    word: str
    values: Sequence[str]


def find_targets(rule: str, limit: int) -> list[tuple[str, str]]:
    """Return up to so many host names of a rule, each with a path at which it matches; "" for any name."""
    tokens = [
        Token(operator or matcher.lower(), [*map("".join, VALUE.findall(values))])
        for operator, matcher, values in TOKEN.findall(rule)
    ]
    names = [value.lower() for word, values in tokens if word in HOSTS for value in values]
    paths = ["/", *(value for word, values in tokens if word in PATHS for value in values)][:limit]

    def find_paths(names: Sequence[str]) -> list[tuple[str, str]]:
        best = ((name, max(paths, key=lambda path: _evaluate(tokens, name, path))) for name in names)
        return [target for target in best if _evaluate(tokens, *target) != NO]

    return find_paths([*dict.fromkeys(names)][:limit]) or find_paths([""])


def _evaluate(tokens: Sequence[Token], name: str, path: str) -> int:
    """Return whether a rule matches a visit. ``either`` is the value of the finished alternatives within the
    present brackets, and ``both`` that of the unfinished one."""
    outer: list[tuple[int, int, bool]] = []
    either, both, is_negated = NO, YES, False
    for token in tokens:
        if token.word == "!":
            is_negated = not is_negated
        elif token.word == "||":
            either, both = max(either, both), YES
        elif token.word == "(":
            outer.append((either, both, is_negated))
            either, both, is_negated = NO, YES, False
        else:
            if token.word == ")" and outer:
                value = max(either, both)
                either, both, is_negated = outer.pop()
            else:
                value = _match(token, name, path)
            both, is_negated = min(both, YES - value if is_negated else value), False
    return max(either, both)


def _match(token: Token, name: str, path: str) -> int:
    if token.word in HOSTS:
        is_match = name in map(str.lower, token.values)
    elif token.word == "path":
        is_match = path in token.values
    elif token.word == "pathprefix":
        is_match = path.startswith(tuple(token.values))
    elif token.word == "method":
        is_match = "GET" in map(str.upper, token.values)
    else:
        return MAYBE
    return YES if is_match else NO
