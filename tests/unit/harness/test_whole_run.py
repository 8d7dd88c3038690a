"""A run of all tests goes on where it was stopped, and its shards end in one record."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.whole_run import make_record

ROOT = Path(__file__).parents[3]
TESTS = """\
import os, pathlib
def test_first():
    with open("runs", "a") as file:
        file.write("x")
def test_second():
    trouble = pathlib.Path("trouble").read_text()
    if trouble == "stop":
        raise KeyboardInterrupt
    assert not trouble
"""


@pytest.fixture
def run(tmp_path):
    """Return the function that runs a shard of two files, and returns the record of the unit tier so far."""
    (tmp_path / "test_one.py").write_text(TESTS)
    (tmp_path / "test_two.py").write_text("def test_third(): pass")
    plugins = [word for name in ("order", "timings") for word in ("-p", f"tests.harness.{name}")]
    path = os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))

    def run_shard(number, trouble="", workers=0):
        (tmp_path / "trouble").write_text(trouble)
        words = f"--shard={number}/2", f"--record=commit/{number}", "--resume", f"-n{workers}"
        command = sys.executable, "-m", "pytest", *plugins, *words
        subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": path}, capture_output=True)
        record = make_record(tmp_path / "commit")
        counts = {
            result: count
            for result, count in record["tiers"]["unit"].items()
            if count and result != "minutes"
        }
        return counts, record["has_passed"]

    return run_shard


def test_stopped_run_goes_on_and_all_shards_must_have_run(run, tmp_path):
    assert run(1, "stop") == ({"passed": 1, "not_run": 2}, False)
    assert run(1, workers=1) == ({"passed": 2, "not_run": 1}, False)
    assert run(2) == ({"passed": 3}, True)
    assert (tmp_path / "runs").read_text() == "x"


def test_test_that_passes_only_at_its_second_try_spoils_the_record(run):
    run(2)
    assert run(1, "failure") == ({"passed": 2, "failed": 1}, False)
    assert run(1) == ({"passed": 2, "failed_before": 1}, False)
