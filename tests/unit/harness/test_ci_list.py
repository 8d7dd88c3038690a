"""CI's list of lab tests stays within its budget, and every other lab test can be found by its area."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness import areas, ci_list
from tests.unit.test_claims import list_claimed_tests

ROOT = Path(__file__).parents[3]
BUDGETS = {ci_list.SMOKE: {"cases": 4, "boots": 4}, ci_list.CI: {"cases": 36, "boots": 22}}
"""One test in means another out. A case with a boot of its own costs CI 20 to 60 s on two cores."""
TABLES = ("tests/contract/", "tests/lab/test_differential.py")
"""Their many cases take next to no time, so only their boots count."""


@pytest.fixture(scope="module")
def listed_tests():
    """The tests of the files in the list that are not long, and that need a lab or are left to CI."""
    entries = [*ci_list.WITHOUT_LAB, *(entry for lab in ci_list.LABS for entry in lab.entries)]
    files = sorted({entry.partition("::")[0] for entry in entries})
    words = ("--collect-only", "--quiet", "-p", "no:cacheprovider", "-m", "smoke or ci", *files)
    output = subprocess.check_output((sys.executable, "-m", "pytest", *words), cwd=ROOT, text=True)
    return [line for line in output.splitlines() if "::" in line]


@pytest.mark.parametrize("tier", BUDGETS)
def test_list_stays_within_its_budget(listed_tests, tier):
    labs = [lab for lab in ci_list.LABS if lab.tier == tier]
    cases = [test for test in listed_tests if ci_list.find_lab(test) in labs and not test.startswith(TABLES)]
    assert len(cases) <= BUDGETS[tier]["cases"]
    assert len(labs) <= BUDGETS[tier]["boots"]


def test_each_entry_and_each_claim_names_a_test_that_ci_runs(listed_tests):
    names = {name for test in listed_tests for name in ci_list.list_names(test)}
    entries = {*ci_list.WITHOUT_LAB, *(entry for lab in ci_list.LABS for entry in lab.entries)}
    assert (entries | list_claimed_tests()) - names == set()


def test_second_boot_of_one_list_fails():
    script = "from tests.harness.ci_list import count_boot as count; count(); print('booted'); count()"
    variables = {"PYTEST_CURRENT_TEST": f"{ci_list.LABS[0].entries[0]} (setup)"}
    ran = subprocess.run((sys.executable, "-c", script), cwd=ROOT, env=variables, capture_output=True)
    assert (ran.stdout, b"boots a second lab" in ran.stderr) == (b"booted\n", True)


def test_each_file_with_lab_tests_is_in_an_area():
    in_areas = areas.list_files(",".join(areas.AREAS))
    assert {path for folder in areas.FOLDERS for path in folder.glob("test_*.py")} - in_areas == set()


@pytest.mark.parametrize("area", areas.AREAS)
def test_area_names_files_and_source_that_exist(area):
    assert {path.stem[5:] for path in areas.list_files(area)} == set(areas.AREAS[area]["files"].split())
    assert [s for s in areas.AREAS[area]["source"].split() if not (ROOT / "src/overweave" / s).is_dir()] == []
