"""Tests that errors in finalizers are reported, unless the stack was already exhausted."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

CONFTEST = f"""\
import sys
sys.path.insert(0, {str(Path(__file__).parents[3])!r})
from tests.harness.finalizers import _ignore_finalizers_without_stack
"""
TESTS = """\
import pytest

class Closing:
    def __del__(self, calls=10):
        calls and self.__del__(calls - 1)

class Endless:
    def __del__(self):
        self.__del__()

def descend():
    Closing()
    descend()

def test_at_the_end_of_the_stack():
    with pytest.raises(RecursionError):
        descend()

def test_with_a_broken_finalizer():
    Endless()
"""


def test_finalizer_error_is_reported_unless_stack_was_exhausted(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_it.py").write_text(TESTS)
    process = subprocess.run(
        (sys.executable, "-m", "pytest", "-q"),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        env={"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
    )
    assert "2 passed, 1 warning" in process.stdout, process.stdout
    assert "Endless.__del__" in process.stdout
