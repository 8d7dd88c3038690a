"""Tests of output to a terminal whose encoding lacks some characters."""

from __future__ import annotations

import io

import pytest
from rich.text import Text

from overweave.cli.report.terminal import SafeConsole


@pytest.mark.parametrize(
    ("encoding", "shown"), [("ascii", "a... ? ok"), ("latin-1", "a... \xfc ok"), ("utf-8", "a… \xfc ok")]
)
def test_console_replaces_unencodable_characters(encoding, shown):
    file = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
    SafeConsole(file=file).print(Text("a… \xfc ok"))
    file.seek(0)
    assert file.read() == f"{shown}\n"
