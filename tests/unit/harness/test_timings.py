"""Times and failures are recorded while the tests run."""

import csv
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """\
import pathlib, time
import pytest
from overweave.lab.waiting import wait_for

@pytest.fixture
def hosts():
    time.sleep(0.1)
    yield
    time.sleep(0.2)

def test_late(hosts):
    wait_for(lambda: False, 0, "the rules are back")

def test_watches():
    for name, text in (("failures.txt", "the rules are back: not within"), ("times.tsv", "test_late")):
        wait_for(lambda: text in pathlib.Path("build", name).read_text(), 60, name)
"""


@pytest.mark.parametrize("workers", ["0", "1"])
def test_times_and_failures_are_readable_before_the_run_ends(tmp_path, workers):
    (tmp_path / "test_it.py").write_text(TESTS)
    words = ("-p", "xdist.plugin", "-p", "tests.harness.timings", "-n", workers, "--record=build")
    variables = {"PYTHONPATH": str(Path(__file__).parents[3]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.run(
        (sys.executable, "-m", "pytest", *words), cwd=tmp_path, env=variables, capture_output=True, text=True
    ).stdout
    rows = list(csv.DictReader((tmp_path / "build/times.tsv").read_text().splitlines(), delimiter="\t"))
    assert [(row["kind"], row["result"], row["name"]) for row in rows] == [
        ("setup", "-", "test_it.py::hosts"),
        ("teardown", "-", "test_it.py::hosts"),
        ("test", "failed", "test_it.py::test_late"),
        ("test", "passed", "test_it.py::test_watches"),
    ], output
    for row, slept in zip(rows, (0.1, 0.2, 0.3), strict=False):
        assert float(row["seconds"]) >= slept
    assert " s  fixture  test_it.py::hosts\n" in output
