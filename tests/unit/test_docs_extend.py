"""The code of docs/contributing/extend.md works as written: it is run, and so are the tests in it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from overweave.checks.proof.rules import RULES, Rule

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/contributing/extend.md").read_text()
BLOCKS = re.findall(r"^```python\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)


@pytest.fixture(scope="module")
def written():
    """The namespace that results from running the page's code blocks in order."""
    names = {}
    for block in BLOCKS:
        exec(compile(block, "docs/contributing/extend.md", "exec"), names)
    return names


def test_sample_check_in_extension_guide_passes_the_unit_test_shown_with_it(written):
    tests = [it for name, it in written.items() if name.startswith("test_")]
    assert len(tests) == 1
    tests[0]()


def test_sample_unit_test_in_extension_guide_fails_when_the_code_it_tests_is_broken(written):
    broken = BLOCKS[0].replace("version != known[first]", "False")
    assert broken != BLOCKS[0]
    names = dict(written)
    exec(broken, names)
    exec(BLOCKS[1], names)
    with pytest.raises(ValueError, match="not enough values to unpack"):
        names["test_engines_of_different_versions_are_reported"]()


def test_sample_diagnosis_rule_in_guide_uses_only_conditions_that_builtin_rules_use(written):
    rule = written["SLOW_NAMES"]
    assert isinstance(rule, Rule)
    known = {sign for builtin_rule in RULES for sign in builtin_rule.signs | builtin_rule.but}
    assert rule.signs | rule.but <= known


def test_paths_named_in_extend_page_exist():
    named = set(re.findall(r"`((?:src|tests|docs|scripts)/[\w./-]+)`", PAGE))
    assert named
    inside = re.findall(r"`(\w+/[\w./-]+)`", PAGE)
    named |= {f"src/overweave/{name}" for name in inside if name not in named}
    assert {name for name in named if not (ROOT / name).exists()} == set()
