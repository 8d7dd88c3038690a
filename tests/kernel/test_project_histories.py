"""A stateful property test of `up`, `down` and `data`. OVERWEAVE_EXAMPLES sets the number of its seeds."""

import os
import subprocess
import sys

import pytest
from tests.kernel.project_fleet.history import run_history
from tests.lab.test_released import extract_release

pytestmark = pytest.mark.kernel
SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "20"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_history_loses_a_byte_or_starts_a_service_without_its_data(project_hosts, seed):
    history = run_history(project_hosts, seed, 30)
    assert not history.broken, "\n".join(history.log)


@pytest.mark.long
def test_histories_find_the_three_losses_of_the_release(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", os.defpath)
    environment = extract_release("91e414cd", tmp_path)["environment"]
    command = (sys.executable, "-m", "tests.kernel.project_fleet.history", "60")
    found = subprocess.check_output(command, env=environment, text=True)
    assert [kind for kind in ("restored", "adopted", "upload") if f"lost {kind}" not in found] == []
