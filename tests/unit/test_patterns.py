"""Tests that every regular expression of the product runs in linear time on worst-case input."""

from __future__ import annotations

import ast
import importlib
import itertools
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from re import _compiler as compiler
from re import _constants as codes
from re import _parser as parser

import pytest

SRC = Path(__file__).parents[2] / "src"
METHODS = ("match", "fullmatch", "search", "findall", "finditer", "sub", "split")
PUMPS = (" ", "\n", "\t", "a", "0", "A", "_", "-", ".", "/", "#", ":", "=", '"', "0.", "a/", "a ", " a", "0a")
SAMPLE_CHARACTERS = "a0 A/.-#:\n"
SUFFIXES = ("", "\0", "\n!")
SHORT, LONG = 300, 3000
"""Pumps in a text. A linear pattern takes ten times as long for the longer one, a quadratic one a hundred."""
MIN_SUSPICIOUS_SECONDS = 0.002
"""Seconds below which no time at all is worth measuring again."""
MAX_SLOWDOWN_RATIO = 40


@dataclass(frozen=True)
class RegexUse:
    where: str
    pattern: re.Pattern[str] | re.Pattern[bytes]
    method: str

    def seconds(self, text: str, times: int = 1) -> float:
        given = text.encode() if isinstance(self.pattern.pattern, bytes) else text
        call = getattr(self.pattern, self.method)
        arguments = ("" if isinstance(given, str) else b"", given) if self.method == "sub" else (given,)
        taken = []
        for _ in range(times):
            started = time.process_time()
            done = call(*arguments)
            if self.method == "finditer":
                list(done)
            taken.append(time.process_time() - started)
        return min(taken)


class PlaceholderNamespace(dict[str, object]):
    """A namespace that gives a placeholder for names that exist only at run time."""

    def __missing__(self, name: str) -> object:
        return "x"


def iter_regex_uses() -> Iterator[RegexUse]:
    sources = {path: path.read_text() for path in sorted((SRC / "overweave").rglob("*.py"))}
    everything = "\n".join(sources.values())
    for path, source in sources.items():
        if "re." not in source:
            continue
        name = ".".join(path.relative_to(SRC).with_suffix("").parts).removesuffix(".__init__")
        tree = ast.parse(source)
        module = vars(importlib.import_module(name))
        for node in ast.walk(tree):
            if not (isinstance(node, ast.Call) and ast.unparse(node.func).startswith("re.")):
                continue
            function_name = ast.unparse(node.func).removeprefix("re.")
            where = f"{path.relative_to(SRC)}:{node.lineno}"
            if function_name in METHODS:
                flags_index = 2 + (function_name == "sub")
                flags = (
                    evaluate_expression(node.args[flags_index], module) if len(node.args) > flags_index else 0
                )
                if isinstance(pattern := evaluate_expression(node.args[0], module), str | bytes):
                    yield RegexUse(where, re.compile(pattern, flags), function_name)
        for constant, compiled in iter_module_patterns(module):
            methods = set(re.findall(rf"\b{constant}(?:\[\w+\])?\.({'|'.join(METHODS)})\(", everything))
            for method in methods or {"fullmatch"}:
                yield RegexUse(f"{path.relative_to(SRC)} {constant}", compiled, method)


def evaluate_expression(node: ast.expr, module: Mapping[str, object]) -> object:
    try:
        return eval(compile(ast.Expression(node), "", "eval"), {}, PlaceholderNamespace(module))
    except AttributeError:
        return None


def iter_module_patterns(module: Mapping[str, object]) -> Iterator[tuple[str, re.Pattern[str]]]:
    for name, member in module.items():
        for item in (
            member.values()
            if isinstance(member, dict)
            else member
            if isinstance(member, tuple | list)
            else (member,)
        ):
            found = getattr(item, "pattern", None) if not isinstance(item, re.Pattern) else item
            if isinstance(found, str) and type(item).__module__.startswith("overweave"):
                found = re.compile(found)
            if isinstance(found, re.Pattern):
                yield name, found


def build_matching_prefixes(pattern: re.Pattern[str]) -> set[str]:
    """Return texts that match a pattern up to each of its repetitions, and up to its end."""
    found = {""}
    parsed = parser.parse(
        pattern.pattern, pattern.flags & ~re.UNICODE if is_bytes_pattern(pattern) else pattern.flags
    )

    def sample(parts: parser.SubPattern, before: str) -> str:
        """``before``, and something that the parts match."""
        text = before
        for part in parts:
            code, operand = part
            if code in (codes.MAX_REPEAT, codes.MIN_REPEAT):
                found.add(text)
                for _ in range(max(operand[0], 1)):
                    text = sample(operand[2], text)
            elif code is codes.SUBPATTERN:
                text = sample(operand[-1], text)
            elif code is codes.BRANCH:
                text, *_ = [sample(branch, text) for branch in operand[1]]
            elif code in (codes.LITERAL, codes.NOT_LITERAL, codes.IN, codes.ANY):
                char_pattern = compiler.compile(parser.SubPattern(parsed.state, [part]), pattern.flags)
                candidates = [chr(operand)] if code is codes.LITERAL else SAMPLE_CHARACTERS
                text += next((char for char in candidates if char_pattern.fullmatch(char)), "")
        return text

    found.add(sample(parsed, ""))
    return found


def is_bytes_pattern(pattern: re.Pattern[str]) -> bool:
    return isinstance(pattern.pattern, bytes)


def is_superlinear(use: RegexUse, begin: str, pump: str, end: str) -> bool:
    # One that doubles with each would never come back from the longer texts.
    for text in (begin + pump * times + end for times in (12, 16, 20, 24, 28, 32)):
        if all(use.seconds(text) > 0.01 for _ in range(6)):
            return True
    if use.seconds(begin + pump * LONG + end) < MIN_SUSPICIOUS_SECONDS:
        return False
    longer, shorter = (use.seconds(begin + pump * times + end, 5) for times in (LONG, SHORT))
    return longer > MAX_SLOWDOWN_RATIO * shorter


def find_slow_inputs(use: RegexUse) -> list[str]:
    """Return at most one input that takes superlinear time. Without an unbounded repetition there is none."""
    if not re.search(r"[*+]|,\}", str(use.pattern.pattern)):
        return []
    tried = itertools.product(sorted(build_matching_prefixes(use.pattern)), PUMPS, SUFFIXES)
    found = (
        f"{begin!r} {pump!r}… {end!r}" for begin, pump, end in tried if is_superlinear(use, begin, pump, end)
    )
    return list(itertools.islice(found, 1))


def test_no_source_regex_takes_superlinear_time():
    everything = list(iter_regex_uses())
    assert len(everything) > 100
    slow_uses = [
        f"{use.where} {use.method} {use.pattern.pattern!r}: {text}"
        for use in everything
        for text in find_slow_inputs(use)
    ]
    assert slow_uses == []


@pytest.mark.parametrize(
    ("pattern", "method"),
    [
        (r"(?:\s*(?:#[^\n]*)?\n)*\s*(?:Host|Match|Include)[ \t=]", "match"),
        (r"(a|aa)+b", "fullmatch"),
        (r"x\s+(.*) # handle ([0-9]{1,18})$", "match"),
        (r"([\d.]+)(ns|us)", "findall"),
    ],
)
def test_backtracking_regex_is_detected_as_slow(pattern, method):
    assert find_slow_inputs(RegexUse("", re.compile(pattern), method)) != []
