"""A test that this machine can't run is named with its reason, and is a failure in CI."""

import subprocess
import sys
from pathlib import Path

import pytest

CONFTEST = f"""\
import sys
sys.path.insert(0, {str(Path(__file__).parents[3])!r})
pytest_plugins = ["tests.harness.order", "tests.harness.tiers"]
"""
TESTS = "import pytest\ndef test_logic(): pass\n@pytest.mark.lab\ndef test_hosts(): pass\n"


@pytest.fixture
def run_pytest(tmp_path):
    """A function that runs pytest on three files, with an empty PATH so that not even root can start a
    lab."""
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n  unit\n  lab\n  wide\n")
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(TESTS)

    def run(*words, **variables):
        variables |= {"PATH": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = (sys.executable, "-m", "pytest", "-q", *words)
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)

    return run


def test_summary_lists_tiers_that_did_not_run(run_pytest):
    process = run_pytest()
    unit, _, _, ci, wide, _, total = process.stdout.splitlines()[-7:]
    assert (process.returncode, ci) == (0, "ci: not selected; scripts/test --ci runs it")
    assert unit.startswith("unit: 3 run")
    assert wide.startswith("wide: 3 NOT RUN, because this machine lacks ")
    assert total.startswith("3 passed, 3 skipped")


@pytest.mark.parametrize("words", [(), ("--install",)])
def test_ci_run_fails_instead_of_skipping_when_machine_cannot_start_test_hosts(run_pytest, words):
    process = run_pytest(*words, OVERWEAVE_REQUIRE_ALL="1")
    assert (process.returncode, "this machine lacks" in process.stdout) == (1, True)


def test_shards_cover_each_test_exactly_once(run_pytest):
    listed = [run_pytest("--collect-only", "--shard", shard).stdout for shard in ("1/2", "2/2")]
    tests = [line for text in listed for line in text.splitlines() if "::" in line]
    assert sorted(tests) == [f"test_{name}.py::test_{test}" for name in "abc" for test in ("hosts", "logic")]
