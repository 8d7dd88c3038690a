"""After Ctrl-C, SIGTERM or SIGKILL at any moment, no probe remains and the next run completes the work."""

from __future__ import annotations

import signal

import pytest
from tests.lab.host_state import diff_full_state, diff_persistent_state
from tests.lab.marks import CURRENT, CURRENT_ID, on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

NETWORK_STEP = "host1     create overlay network overweave"
INTERRUPT_POINTS = (
    pytest.param(CURRENT, NETWORK_STEP, True, id=CURRENT_ID),
    pytest.param(
        None, "host1     restart the engine", True, id="engine of the store", marks=pytest.mark.long
    ),
    pytest.param(None, "host1     upload image consul", True, id="image", marks=pytest.mark.long),
    pytest.param(None, "health gate of host1, host2, host3", True, id="gate", marks=pytest.mark.long),
    pytest.param(None, NETWORK_STEP, True, id="network", marks=pytest.mark.long),
    pytest.param(None, "proof: 6 directed pairs", False, id="proof", marks=pytest.mark.long),
)
"""The engine, the output line at which to interrupt, and whether the first deployment is then rolled back."""
WITH_PROBES = ("validate-overlay", "--new-containers")
ROLLED_BACK = "\n  changes rolled back on host1, host2, host3"


def assert_next_deploy_completes(bed):
    ran = bed.deploy()
    assert ran.status == 0, ran
    assert ALL_PAIRS_GREEN in ran.out
    assert bed.probes() == []
    assert bed.deploy().out == NOTHING_TO_DO


@pytest.mark.parametrize(("bed", "line", "unsettled"), INTERRUPT_POINTS, indirect=["bed"], scope="module")
def test_deploy_succeeds_after_earlier_deploy_was_interrupted(clean, line, unsettled):
    if "upload" in line:
        clean.make_bare()
    before = clean.state()
    ran = clean.broken_off(line, signal.SIGINT, "deploy-overlay", "--yes")
    assert (ran.status, ran.said) == (130, f"overweave: interrupted{ROLLED_BACK if unsettled else ''}")
    assert clean.probes() == []
    if unsettled:
        assert diff_persistent_state(before, clean.state()) == []
    assert_next_deploy_completes(clean)


@on_current
def test_ctrl_c_during_connectivity_proof_removes_probe_containers(deployed):
    before = deployed.state()
    ran = deployed.broken_off("proof: 6 directed pairs", signal.SIGINT, *WITH_PROBES)
    assert (ran.status, ran.out, ran.said) == (130, "", "overweave: interrupted")
    # What an engine was just doing when it was called off, it ends by itself.
    wait_for(lambda: diff_full_state(before, deployed.state()) == [], 20, "the hosts as they were")


@pytest.mark.long
def test_sigterm_during_connectivity_proof_removes_probe_containers(deployed):
    before = deployed.state()
    ran = deployed.broken_off("proof: 6 directed pairs", signal.SIGTERM, *WITH_PROBES)
    assert (ran.status, ran.out, ran.said) == (130, "", "overweave: interrupted")
    # What an engine was just doing when it was called off, it ends by itself.
    wait_for(lambda: diff_full_state(before, deployed.state()) == [], 20, "the hosts as they were")


@pytest.mark.long
@on_current
def test_next_run_removes_probe_containers_left_by_killed_run(deployed):
    ran = deployed.broken_off("proof: 6 directed pairs", signal.SIGKILL, *WITH_PROBES)
    assert ran.status == -signal.SIGKILL
    left = deployed.probes()
    assert len(left) == 3
    plan = deployed.fab("plan-overlay", "--wait-lock", "60").ok().out
    (first,) = (name for name in left if name.endswith("-host1"))
    assert f"  remove container {first[1:]}\n      because a proof that was broken off left it\n" in plan
    assert "\nhost2, host3\n  the same, with their own names and addresses\n" in plan
    assert "engines that restart: none\n" in plan
    assert deployed.fab("validate-overlay").status == 0
    assert deployed.probes() == []
    assert deployed.deploy().out == NOTHING_TO_DO


@pytest.mark.long
def test_interrupted_destroy_is_completed_by_next_destroy(deployed):
    ran = deployed.broken_off("host1     remove volume", signal.SIGINT, "destroy-overlay", "--yes")
    assert (ran.status, ran.said) == (130, "overweave: interrupted")
    assert "\nthe overlay is gone" not in ran.out
    deployed.fab("destroy-overlay", "--yes").ok()
    now = deployed.state()
    assert {n: s.as_made for n, s in now.items()} == {n: s.as_made for n, s in deployed.pristine.items()}
