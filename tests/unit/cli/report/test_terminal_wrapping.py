"""Tests that lines too long for the terminal wrap with a hanging indent."""

from __future__ import annotations

import io

import pytest
from rich.text import Text

from overweave.cli.report.findings_text import render_findings
from overweave.cli.report.terminal import SafeConsole, apply_hanging_indent
from overweave.core.findings import error


def render_text(renderable, width):
    file = io.StringIO()
    SafeConsole(file=file, width=width).print(renderable)
    return file.getvalue()


@pytest.mark.parametrize(
    ("line", "lines"),
    [
        ("fits in it", "fits in it\n"),
        ("one two three four five", "one two three\n      four\n      five\n"),
        ("  one two three", "  one two\n        three\n"),
        ("x" * 22, f"{'x' * 14}\n      {'x' * 8}\n"),
        ("two\nlines, the second a long one", "two\nlines, the \nsecond a long \none\n"),
        ("", "\n"),
    ],
)
def test_long_line_wraps_with_hanging_indent(line, lines):
    assert render_text(apply_hanging_indent([Text(line)]), 14) == lines
    assert render_text(apply_hanging_indent([Text(line)]), 100) == f"{line}\n"


def test_wrapped_lines_keep_colour():
    file = io.StringIO()
    console = SafeConsole(file=file, width=10, force_terminal=True, color_system="standard")
    console.print(apply_hanging_indent([Text.assemble("plain ", ("red as well", "red"))]))
    assert file.getvalue() == "plain \x1b[31mred\x1b[0m\n      \x1b[31mas\x1b[0m\n      \x1b[31mwell\x1b[0m\n"


def test_wrapped_finding_is_indented_past_severity_label():
    found = error(
        "x", "packets of 1500 bytes do not arrive", matters="they hang, all", fix="mend it", host="host1"
    )
    assert "".join(render_text(part, 36) for part in render_findings([found])) == (
        "ERROR   host1: packets of 1500 bytes\n"
        "            do not arrive\n"
        "        why: they hang, all\n"
        "        fix: mend it\n"
    )
