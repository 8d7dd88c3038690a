"""Tests that broken links fail the documentation build."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]


def build_site(folder, page):
    """Build a one-page site with the project's configuration, and return the exit code and warnings."""
    (folder / "docs").mkdir()
    (folder / "docs/index.md").write_text(f"# Here\n\n{page}\n")
    settings = {
        "INHERIT": str(ROOT / "mkdocs.yml"),
        "hooks": [str(ROOT / "scripts/site_links.py")],
        "plugins": [],
        "nav": [{"Map": "index.md"}],
    }
    (folder / "mkdocs.yml").write_text(json.dumps(settings))
    line = next(text for text in (ROOT / "scripts/check").read_text().splitlines() if "/mkdocs " in text)
    _, *words = shlex.split(line)
    command = (sys.executable, "-m", "mkdocs", *words, "--config-file", str(folder / "mkdocs.yml"))
    result = subprocess.run(command, capture_output=True, text=True)
    return result.returncode, [text for text in result.stderr.splitlines() if text.startswith("WARNING")]


def test_broken_links_fail_site_build(tmp_path):
    status, warnings = build_site(tmp_path, "[x](nowhere.md) [y](#nope) [z](../src/nope.py)")
    assert status == 1
    for warning in (
        "contains a link 'nowhere.md', but the target is not found",
        "contains a link '#nope', but there is no such anchor",
        "index.md: src/nope.py is not there",
    ):
        assert sum(warning in it for it in warnings) == 1, warnings
    assert len(warnings) == 3


def test_link_outside_docs_is_rendered_as_file_path(tmp_path):
    source = "../src/overweave/checks/proof/rules.py"
    page = f"[the rules]({source}), [pyproject.toml](../pyproject.toml), [here](#here)"
    assert build_site(tmp_path, page) == (0, [])
    html = (tmp_path / "build/site/index.html").read_text()
    assert "the rules (<code>src/overweave/checks/proof/rules.py</code>)" in html
    assert "<code>pyproject.toml</code>, <a " in html
