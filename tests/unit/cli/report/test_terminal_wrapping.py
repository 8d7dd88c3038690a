"""Tests that lines too long for the terminal wrap with a hanging indent."""

from __future__ import annotations

import io
import os
from pathlib import Path

import pytest
from rich.text import Text

from overweave.cli.execution.messages import shorten_path, wrap_line
from overweave.cli.report.findings_text import render_findings
from overweave.cli.report.project_data import render_data
from overweave.cli.report.terminal import SafeConsole, apply_hanging_indent, limit_width
from overweave.core.findings import error
from overweave.projects.data.listing import DataRow

LONG_PATH = "/srv" + "/some-folder" * 11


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
        ("x" * 22, f"{'x' * 22}\n"),
        ("kept in /var/a-b/c.tar now", "kept in\n/var/a-b/c.tar\n      now\n"),
        ("run `docker tag a b` there", "run\n      `docker tag a b`\n      there\n"),
        ("two\nlines, the second a long one", "two\nlines, the \nsecond a long \none\n"),
        ("", "\n"),
    ],
)
def test_long_line_wraps_with_hanging_indent(line, lines):
    assert render_text(apply_hanging_indent([Text(line)]), 14) == lines
    assert render_text(apply_hanging_indent([Text(line)]), 100) == f"{line}\n"


def test_path_is_whole_in_a_text_of_several_lines_and_within_a_limit():
    assert render_text(Text(f"saved\n\nas {LONG_PATH}"), 100) == f"saved\n\nas\n{LONG_PATH}\n"
    assert LONG_PATH in render_text(limit_width(Text(f"saved as {LONG_PATH}")), 10_000)


def test_table_of_data_gives_way_to_a_long_path():
    row = DataRow("shop", ["web"], "path:up", "web1", LONG_PATH, 0, "in use", "", False, "")
    assert f"\n{LONG_PATH}\n" in render_text(render_data([row]), 100)
    assert render_text(render_data([row]), 200).split()[:5] == ["service", "host", "data", "size", "state"]


def test_terminal_gets_the_log_from_the_home_folder_and_on_a_line_that_fits(monkeypatch):
    monkeypatch.setenv("HOME", "/home/ops")
    log = Path("/home/ops/.local/state/run.log")
    assert shorten_path(log, io.StringIO()) == str(log)
    leader, follower = os.openpty()
    with open(leader), open(follower, "w") as terminal:
        assert shorten_path(log, terminal) == "~/.local/state/run.log"
    assert wrap_line("log: ~/.local/state/run.log", 23) == "log:\n~/.local/state/run.log"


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
