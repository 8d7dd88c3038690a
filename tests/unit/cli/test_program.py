"""Help, the list of tasks and completion need no Fabric, and say the same as with it."""

from __future__ import annotations

import subprocess
import sys

import pytest

from overweave.cli.shell import catalogue

PROGRAM = """\
import atexit, sys
from overweave.cli import program
atexit.register(lambda: print("fabric" in sys.modules, file=sys.stderr))
if sys.argv.pop(1) == "through Fabric":
    program._runs_no_task = lambda words: False
program.main()
"""


@pytest.mark.parametrize(
    "line", ["", "--help", "--list", "help options", "up --help", "--complete -- overweave -H a up --"]
)
def test_listing_imports_no_fabric_and_prints_what_fabric_would(tmp_path, line):
    quick, full = (
        subprocess.run((sys.executable, "-c", PROGRAM, way, *line.split()), cwd=tmp_path, capture_output=True)
        for way in ("as usual", "through Fabric")
    )
    assert (quick.returncode, quick.stderr, full.stderr) == (0, b"False\n", b"True\n")
    assert quick.stdout == full.stdout != b""


def test_stored_global_options_are_those_of_fabric():
    assert catalogue.OPTIONS_FILE.read_text() == catalogue.format_fabric_options()
