"""Tests that the guides stay short enough to read. Words are counted as by `wc -w`.

The reference has no limit: it may be as long as clear sentences make it.
"""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = {str(path.relative_to(DOCS)): path.read_text() for path in DOCS.rglob("*.md")}
LOOKUP_PAGES = ("reference/", "contributing/", "playbooks.md")
NARRATIVE = {name: text for name, text in PAGES.items() if not name.startswith(LOOKUP_PAGES)}
NO_GUIDES = ("concepts.md", "troubleshooting.md", "scenarios/README.md")


def count_words(*texts: str) -> int:
    return sum(len(text.split()) for text in texts)


def test_each_guide_has_at_most_800_words():
    lengths = {name: count_words(text) for name, text in NARRATIVE.items() if name not in NO_GUIDES}
    assert "releases.md" in lengths
    assert {name: words for name, words in lengths.items() if words > 800} == {}


def test_manual_has_at_most_25000_words_outside_the_reference():
    assert count_words(*NARRATIVE.values()) <= 25_000


def test_readme_has_at_most_700_words():
    assert count_words((ROOT / "README.md").read_text()) <= 700


def test_glossary_has_at_most_30_terms():
    _header, *terms = re.findall(r"(?m)^\| (.+?) \|", PAGES["concepts.md"].partition("## Glossary")[2])
    assert 0 < len(terms) <= 30


def test_no_page_names_a_version_of_the_changelog():
    """What a version has changed belongs in the changelog."""
    versions = re.findall(r"(?m)^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text())
    assert versions
    named = re.compile(rf"(?<![\d.])(?:{'|'.join(map(re.escape, versions))})(?!\.?\d)")
    pages = PAGES | {"README.md": (ROOT / "README.md").read_text()}
    assert {name: found for name, text in pages.items() if (found := named.findall(text))} == {}
