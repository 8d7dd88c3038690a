"""A deployment goes on when the swarm's managers elect a new leader in the middle of it."""

from __future__ import annotations

import signal

import pytest
from tests.lab.bed import ALL_PAIRS_GREEN, COMMAND_TIMEOUT_SECONDS, NOTHING_TO_DO
from tests.lab.marks import mark_long, on_current
from tests.lab.test_lock import start_and_await_line

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
STEPPED_DOWN = "journalctl -u docker --since @{} | grep -q 'stepped down to follower'"


@on_current
@pytest.mark.parametrize(
    "line", ["reserve an address", *mark_long("create overlay network", "run container", "remove service")]
)
def test_deployment_waits_through_leader_election(clean, line):
    leader = clean.lab.host("host1")
    clean.undo.append(lambda: faults.clear_faults(leader))
    stepped_down = STEPPED_DOWN.format(clean.do("host1", "date +%s").strip())
    with start_and_await_line(clean, f"host1     {line}", "deploy-overlay", "--yes") as process:
        # The deployment must not get ahead of the fault.
        process.send_signal(signal.SIGSTOP)
        faults.drop_port(leader, "tcp", 2377)
        process.send_signal(signal.SIGCONT)
        wait_for(lambda: leader.run(("sh", "-c", stepped_down)).ok, 60, "the loss of the leader")
        faults.clear_faults(leader)
        out, err = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
    assert process.returncode == 0, err
    assert ALL_PAIRS_GREEN in out
    assert clean.deploy().out == NOTHING_TO_DO
    assert clean.do("host1", "docker service ls --quiet") == ""


@on_current
def test_deployment_that_starts_without_a_leader_waits_for_one(clean):
    clean.deploy().ok()
    for host in clean.lab.hosts[:2]:
        clean.undo.append(lambda host=host: faults.clear_faults(host))
        faults.drop_port(host, "tcp", 2377)
    with start_and_await_line(clean, "elect a leader", "deploy-overlay", "--yes") as process:
        clean.mend()
        out, err = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
    assert (process.returncode, out) == (0, NOTHING_TO_DO), err
