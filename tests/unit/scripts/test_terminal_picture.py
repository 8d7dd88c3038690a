"""Tests the SVG of a command's output: omitted lines are marked, and nothing external is loaded."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

ROOT = Path(__file__).parents[3]
SVG = "{http://www.w3.org/2000/svg}"


def read_svg_lines(path):
    """Return the SVG's lines of text, with ordinary spaces."""
    lines = {}
    for text in ElementTree.parse(path).iter(f"{SVG}text"):
        lines.setdefault(float(text.get("y")), []).append((float(text.get("x")), text.text))
    return [
        "".join(part for _, part in sorted(line)).replace("\xa0", " ") for _, line in sorted(lines.items())
    ]


def run_picture_script(path, script):
    words = (sys.executable, "scripts/terminal_picture.py", str(path), "sh", "-c", script)
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True)


def test_terminal_output_is_rendered_as_self_contained_svg(tmp_path):
    path = tmp_path / "out.svg"
    result = run_picture_script(
        path, r"test -t 1 && stty size && printf '\033[31mRED\033[0m end\n'; echo late >&2"
    )
    assert (result.returncode, result.stderr) == (0, "")
    assert [line.strip() for line in read_svg_lines(path)[2:]] == ["40 100", "RED end", "late"]
    assert "http" not in path.read_text().replace("http://www.w3.org/2000/svg", "").replace(
        "https://www.textualize.io", ""
    )


def test_long_output_is_shortened_with_omitted_line_count(tmp_path):
    path = tmp_path / "out.svg"
    assert run_picture_script(path, "seq 100").returncode == 0
    lines = [line.strip() for line in read_svg_lines(path)]
    assert lines[2:15] == [*map(str, range(1, 13)), "… 62 lines …"]
    assert lines[15:] == [*map(str, range(75, 101))]


def test_failing_command_produces_no_svg(tmp_path):
    path = tmp_path / "out.svg"
    result = run_picture_script(path, "echo broken; exit 3")
    assert (result.returncode, path.exists()) == (1, False)
    assert result.stderr.replace("\r", "") == "sh -c 'echo broken; exit 3': exit code 3\nbroken\n\n"


def test_deploy_screenshot_in_docs_shows_connectivity_passing_between_all_hosts():
    lines = read_svg_lines(ROOT / "docs/deploy.svg")
    assert "$ overweave deploy-overlay -H host1,host2,host3" in [line.strip() for line in lines]
    assert any("6 of 6 directed pairs green" in line for line in lines)
    assert "](deploy.svg)" in (ROOT / "docs/start.md").read_text()
