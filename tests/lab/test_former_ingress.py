"""The ingress network is removed while a task on it still ends: that node's engine keeps it."""

from __future__ import annotations

import pytest
from tests.lab.swarms import hosts_with

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]
KEPT = "host1: its engine still has the ingress network ingress"
CREATE = "docker network create --driver overlay --ingress ingress"


@pytest.fixture
def swarm(tmp_path):
    with hosts_with("28", tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        yield bed


def publish(bed):
    """A service on host1, the manager, whose task ignores SIGTERM. Returns once it runs."""
    options = "--constraint node.hostname==host1 -p 8080:80 --stop-grace-period 10m"
    bed.do(
        "host1", f"docker service create -d --no-resolve-image --name web {options} {bed.image} sleep 9999"
    )
    wait_for(lambda: bed.do("host1", "docker ps -qf name=web"), 60, "the task")


def test_a_node_that_keeps_a_removed_ingress_is_named_and_repaired(swarm):
    publish(swarm)
    swarm.do("host1", "docker service rm web")
    remove = "yes | docker network rm ingress >&2 && echo gone || :"
    wait_for(lambda: swarm.do("host1", remove), 60, "the removal")
    failed = "Failed to delete ingress network"
    wait_for(lambda: failed in swarm.do("host1", "journalctl -u docker"), 60, "the engine's only try")
    swarm.do("host1", "docker kill $(docker ps -qf name=web)")

    found = swarm.fab("doctor")
    assert found.status == 1, found
    assert KEPT in found.out
    assert f"fix: `fab repair`, then `{CREATE}` on a manager" in found.out
    refused = swarm.fab("prove-services")
    assert (refused.status, KEPT in refused.said) == (4, True), refused

    swarm.fab("repair", "--yes")
    swarm.do("host1", CREATE)
    publish(swarm)
    swarm.do("host1", "docker service rm web; docker rm -f $(docker ps -qf name=web)")
    swarm.fab("doctor").ok()
