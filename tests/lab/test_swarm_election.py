"""A deployment goes on when the swarm's managers elect a new leader in the middle of it."""

from __future__ import annotations

import signal

import pytest
from tests.lab import swarms
from tests.lab.bed import COMMAND_TIMEOUT_SECONDS
from tests.lab.marks import mark_long, on_current
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.test_lock import start_and_await_line

from overweave.lab import faults
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab


def assert_deployment_outlasts_cut(bed, line, name="host1", until="stepped down to follower"):
    """Deploy, and cut a host off from the managers when ``line`` is printed, until its engine logs ``until``.

    By default, the host is the leader, so the cut causes an election.
    """
    host = bed.lab.host(name)
    bed.undo.append(lambda: faults.clear_faults(host))
    has_logged = f"journalctl -u docker --since @{bed.do(name, 'date +%s').strip()} | grep -q '{until}'"
    with start_and_await_line(bed, line, "deploy-overlay", "--yes") as process:
        # The deployment must not get ahead of the fault.
        process.send_signal(signal.SIGSTOP)
        faults.drop_port(host, "tcp", 2377)
        process.send_signal(signal.SIGCONT)
        wait_for(lambda: host.run(("sh", "-c", has_logged)).ok, 60, f"'{until}' in the log of {name}")
        faults.clear_faults(host)
        out, err = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
    assert process.returncode == 0, err
    pairs = len(bed.hosts) * (len(bed.hosts) - 1)
    assert f"{pairs} of {pairs} directed pairs green on overweave" in out
    assert bed.deploy().out == NOTHING_TO_DO
    assert bed.do("host1", "docker service ls --quiet") == ""
    assert len(bed.do("host1", "docker node ls --quiet").split()) == len(bed.hosts)


@on_current
@pytest.mark.parametrize(
    "line", ["reserve an address", *mark_long("create overlay network", "run container", "remove service")]
)
def test_deployment_waits_through_leader_election(clean, line):
    assert_deployment_outlasts_cut(clean, f"host1     {line}")


@on_current
def test_deployment_that_starts_without_a_leader_waits_for_one(deployed):
    for host in deployed.lab.hosts[:2]:
        deployed.undo.append(lambda host=host: faults.clear_faults(host))
        faults.drop_port(host, "tcp", 2377)
    with start_and_await_line(deployed, "elect a leader", "deploy-overlay", "--yes") as process:
        deployed.mend()
        out, err = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
    assert (process.returncode, out) == (0, NOTHING_TO_DO), err


@pytest.mark.long
@pytest.mark.parametrize("managers", [3, 5], ids=["workers", "managers"])
def test_new_hosts_join_through_leader_election(managers, tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=5) as bed:
        wanted = bed.wanted()
        first_three = {"hosts": dict(list(wanted["hosts"].items())[:3])}
        bed.deploy(inventory=bed.write("three.yml", wanted | first_three)).ok()
        bed.write(bed.inventory.name, wanted | {"swarm": {"managers": managers}})
        assert_deployment_outlasts_cut(bed, "join the swarm at")


@pytest.mark.long
def test_workers_join_new_swarm_through_leader_election(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=5) as bed:
        assert_deployment_outlasts_cut(bed, "as a worker")


@pytest.mark.long
@on_current
def test_join_is_repeated_after_engine_gives_it_up_in_the_background(clean):
    assert_deployment_outlasts_cut(clean, "create a swarm at", "host3", until="cluster exited with error")
