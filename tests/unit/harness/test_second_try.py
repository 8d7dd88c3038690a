"""Lab tests that time out get one more try, and what `scripts/test` says at its end is right in any case."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
CONFTEST = f"""\
import sys
sys.path.insert(0, {str(ROOT)!r})
pytest_plugins = ["tests.harness.second_try"]
"""
TEST_FILE_PRELUDE = """\
import os, pathlib, time
import pytest
from overweave.lab.waiting import wait_for
lab = pytest.mark.lab

def time_out(is_late):
    wait_for(lambda: not is_late, 0, "bad luck")

def first(name):
    path = pathlib.Path(__file__).with_name(name)
    there = path.exists()
    path.touch()
    return not there

@pytest.fixture
def left_behind():
    yield
    time_out(first("behind"))

"""
PYTEST_INI = "[pytest]\nmarkers =\n    lab: on hosts\n    long: long\naddopts = -ra -m 'not long'\n"
PASSING_TEST = "def test_good(): pass\n"
FLAKY_TEST = "@lab\ndef test_unlucky(): time_out(first('one'))\n"


def run_pytest_with_retry(folder, files, *words, workers=0):
    """Run pytest, and return the exit code, the flaky tests, the summary without its duration, and all
    output."""
    folder.mkdir(exist_ok=True)
    (folder / "conftest.py").write_text(CONFTEST)
    (folder / "pytest.ini").write_text(PYTEST_INI)
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(TEST_FILE_PRELUDE + text)
    distributed = ("-p", "xdist.plugin", "-n", str(workers), "--dist", "loadfile") if workers else ()
    words = ("-p", "no:cacheprovider", "--second-try", *distributed, *words)
    process = subprocess.run(
        (sys.executable, "-m", "pytest", *words),
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env={"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
    )
    lines = process.stdout.splitlines()
    flaky = [line.removeprefix("flaky: ") for line in lines if line.startswith("flaky: ")]
    return process.returncode, flaky, lines[-1].strip("= ").partition(" in ")[0], process.stdout


def test_timeout_passing_on_retry_is_listed_flaky_and_counted_as_passed(tmp_path):
    files = {
        "test_one.py": PASSING_TEST + FLAKY_TEST,
        "test_behind.py": "@lab\ndef test_behind(left_behind): pass\n",
    }
    status, flaky, count, output = run_pytest_with_retry(tmp_path, files)
    assert (status, count) == (0, "3 passed"), output
    expected = ["test_behind.py::test_behind", "test_one.py::test_unlucky"]
    assert sorted(flaky) == expected, output
    assert "bad luck" in (tmp_path / "build/flaky.txt").read_text()
    status, flaky, count, output = run_pytest_with_retry(tmp_path, files)
    assert (status, flaky, count) == (0, [], "3 passed"), output
    assert not (tmp_path / "build/flaky.txt").exists()


def test_retry_does_not_excuse_second_timeout_unit_test_timeout_or_worker_crash(tmp_path):
    """The test that kills its worker is then run again by another worker."""
    files = {
        "test_one.py": PASSING_TEST + FLAKY_TEST + "@lab\ndef test_bad(): time_out(True)\n",
        "test_two.py": "def test_needs_no_hosts(): time_out(first('two'))\n",
        "test_three.py": "@lab\ndef test_kills(): assert not first('three') or os._exit(3)\n",
    }
    status, flaky, count, output = run_pytest_with_retry(tmp_path, files, workers=2)
    assert (status, flaky, count) == (1, ["test_one.py::test_unlucky"], "3 failed, 3 passed"), output


def test_assertion_failure_is_not_retried(tmp_path):
    status, flaky, count, output = run_pytest_with_retry(
        tmp_path, {"test_it.py": "@lab\ndef test_it(): assert not first('it')\n"}
    )
    assert (status, flaky, count) == (1, [], "1 failed"), output


def test_no_test_is_retried_when_more_than_five_tests_timed_out(tmp_path):
    many = "@lab\n@pytest.mark.parametrize('n', range(6))\ndef test_it(n): time_out(first(str(n)))\n"
    status, flaky, count, output = run_pytest_with_retry(tmp_path, {"test_it.py": many})
    assert (status, flaky, count) == (1, [], "6 failed")
    assert "none: 6 timed out, and 5 at most get one" in output


def test_run_stopped_by_exitfirst_stays_failed(tmp_path):
    status, flaky, count, output = run_pytest_with_retry(
        tmp_path, {"test_it.py": FLAKY_TEST + PASSING_TEST}, "-x"
    )
    assert (status, flaky, count) == (1, [], "1 failed"), output


def test_ctrl_c_aborts_retry_and_runs_teardown(tmp_path):
    text = """\
@pytest.fixture
def hosts():
    yield
    pathlib.Path(__file__).with_name("cleaned").touch()

@lab
def test_it(hosts):
    if not first("one"):
        pathlib.Path(__file__).with_name("cleaned").unlink()
        os.kill(os.getppid(), 2)
        time.sleep(500)
    time_out(True)
"""
    status, flaky, count, output = run_pytest_with_retry(tmp_path, {"test_it.py": text})
    assert (status, flaky, count) == (2, [], "1 failed"), output
    assert (tmp_path / "cleaned").exists()
