"""Tests that the findings and causes shown in the docs still match the messages in the source."""

from __future__ import annotations

import ast
import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGES = ("docs/on-the-hosts.md", "docs/troubleshooting.md")
FINDING_LINE = re.compile(r"^ *(?:(?:ERROR|WARNING|NOTE) +[\w ]+?: |cause: [\w <>-]+: |why: |fix: )(.*)$")
FIREWALL_RULE_LINE = re.compile(r"`.*`, table \w+ \(\w+\), drops ")
MIN_LITERAL_LETTERS = 10
"""Letters that a source string needs, besides its placeholders, to count as a match."""


@cache
def collect_message_patterns():
    """Return each source string as its longest literal part and a regex with wildcards for placeholders."""
    found = set()
    for path in (ROOT / "src/overweave").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.JoinedStr():
                    parts = [v.value if isinstance(v, ast.Constant) else "" for v in node.values]
                case ast.Constant(value=str(text)):
                    parts = re.sub(r"\{\w*\}", "\0\0", text).split("\0")
                case _:
                    continue
            if sum(len(re.sub(r"\W", "", part)) for part in parts) >= MIN_LITERAL_LETTERS:
                found.add((max(parts, key=len), "".join(re.escape(part) or ".+?" for part in parts)))
    return found


def extract_findings(text):
    """Return the parts of the findings in a page's blocks, with wrapped lines joined."""
    joined = re.sub(r"\n {12,}(?!why:|fix:)", " ", text)
    return [match[1] for line in joined.splitlines() if (match := FINDING_LINE.match(line))]


def is_source_message(message):
    """Return whether a source string matches the start of ``message``; some messages join several strings."""
    message = message.removeprefix("nft ")
    return any(part in message and re.match(pattern, message) for part, pattern in collect_message_patterns())


@pytest.mark.parametrize("page", PAGES)
def test_diagnostic_messages_quoted_in_docs_exist_in_source_code(page):
    findings = [
        text for text in extract_findings((ROOT / page).read_text()) if not FIREWALL_RULE_LINE.match(text)
    ]
    assert findings
    assert [text for text in findings if not is_source_message(text)] == []


def test_docs_checker_detects_quoted_message_that_is_not_in_source_code():
    (finding,) = extract_findings(
        "    ERROR   host1: no FDB entry for db on host2 (10.211.0.6 on overweave)\n"
    )
    assert is_source_message(finding)
    assert not is_source_message("no forwarding line for db on host2 (10.211.0.6 on overweave)")
    assert not is_source_message("the gossip is broken: host1, host2 | host3")
