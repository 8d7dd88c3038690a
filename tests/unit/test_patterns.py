"""No regular expression of the product takes longer than its text grows: each is tried on what it hates."""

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
COMMON = "a0 A/.-#:\n"
SUFFIXES = ("", "\0", "\n!")
SHORT, LONG = 300, 3000
"""Pumps in a text. A linear pattern takes ten times as long for the longer one, a quadratic one a hundred."""
WORTH_A_LOOK = 0.002
"""Seconds below which no time at all is worth measuring again."""
TOO_STEEP = 40


@dataclass(frozen=True)
class Used:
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


class Anything(dict[str, object]):
    """Names that are known while the program runs only."""

    def __missing__(self, name: str) -> object:
        return "x"


def used() -> Iterator[Used]:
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
            what = ast.unparse(node.func).removeprefix("re.")
            where = f"{path.relative_to(SRC)}:{node.lineno}"
            if what in METHODS:
                at = 2 + (what == "sub")
                flags = value(node.args[at], module) if len(node.args) > at else 0
                if isinstance(pattern := value(node.args[0], module), str | bytes):
                    yield Used(where, re.compile(pattern, flags), what)
        for constant, its in patterns(module):
            methods = set(re.findall(rf"\b{constant}(?:\[\w+\])?\.({'|'.join(METHODS)})\(", everything))
            for method in methods or {"fullmatch"}:
                yield Used(f"{path.relative_to(SRC)} {constant}", its, method)


def value(node: ast.expr, module: Mapping[str, object]) -> object:
    try:
        return eval(compile(ast.Expression(node), "", "eval"), {}, Anything(module))
    except AttributeError:
        return None


def patterns(module: Mapping[str, object]) -> Iterator[tuple[str, re.Pattern[str]]]:
    for name, its in module.items():
        for one in (
            its.values() if isinstance(its, dict) else its if isinstance(its, tuple | list) else (its,)
        ):
            found = getattr(one, "pattern", None) if not isinstance(one, re.Pattern) else one
            if isinstance(found, str) and type(one).__module__.startswith("overweave"):
                found = re.compile(found)
            if isinstance(found, re.Pattern):
                yield name, found


def beginnings(pattern: re.Pattern[str]) -> set[str]:
    """Texts that match a pattern up to one of its repetitions, and its end."""
    found = {""}
    whole = parser.parse(pattern.pattern, pattern.flags & ~re.UNICODE if bytes_of(pattern) else pattern.flags)

    def sample(parts: parser.SubPattern, before: str) -> str:
        """``before``, and something that the parts match."""
        text = before
        for part in parts:
            code, its = part
            if code in (codes.MAX_REPEAT, codes.MIN_REPEAT):
                found.add(text)
                for _ in range(max(its[0], 1)):
                    text = sample(its[2], text)
            elif code is codes.SUBPATTERN:
                text = sample(its[-1], text)
            elif code is codes.BRANCH:
                text, *_ = [sample(branch, text) for branch in its[1]]
            elif code in (codes.LITERAL, codes.NOT_LITERAL, codes.IN, codes.ANY):
                one = compiler.compile(parser.SubPattern(whole.state, [part]), pattern.flags)
                candidates = [chr(its)] if code is codes.LITERAL else COMMON
                text += next((it for it in candidates if one.fullmatch(it)), "")
        return text

    found.add(sample(whole, ""))
    return found


def bytes_of(pattern: re.Pattern[str]) -> bool:
    return isinstance(pattern.pattern, bytes)


def steep(its: Used, begin: str, pump: str, end: str) -> bool:
    # One that doubles with each would never come back from the longer texts.
    for text in (begin + pump * times + end for times in (12, 16, 20, 24, 28, 32)):
        if all(its.seconds(text) > 0.01 for _ in range(6)):
            return True
    if its.seconds(begin + pump * LONG + end) < WORTH_A_LOOK:
        return False
    longer, shorter = (its.seconds(begin + pump * times + end, 5) for times in (LONG, SHORT))
    return longer > TOO_STEEP * shorter


def slow(its: Used) -> list[str]:
    """Texts that take longer than they grow. Without a repetition that has no bound there are none."""
    if not re.search(r"[*+]|,\}", str(its.pattern.pattern)):
        return []
    tried = itertools.product(sorted(beginnings(its.pattern)), PUMPS, SUFFIXES)
    found = (f"{begin!r} {pump!r}… {end!r}" for begin, pump, end in tried if steep(its, begin, pump, end))
    return list(itertools.islice(found, 1))


def test_no_pattern_is_slow():
    everything = list(used())
    assert len(everything) > 100
    told = [
        f"{its.where} {its.method} {its.pattern.pattern!r}: {text}"
        for its in everything
        for text in slow(its)
    ]
    assert told == []


@pytest.mark.parametrize(
    ("pattern", "method"),
    [
        (r"(?:\s*(?:#[^\n]*)?\n)*\s*(?:Host|Match|Include)[ \t=]", "match"),
        (r"(a|aa)+b", "fullmatch"),
        (r"x\s+(.*) # handle ([0-9]{1,18})$", "match"),
        (r"([\d.]+)(ns|us)", "findall"),
    ],
)
def test_a_slow_one_is_found(pattern, method):
    assert slow(Used("", re.compile(pattern), method)) != []
