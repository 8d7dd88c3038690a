"""Nodes that left by force, were removed or cloned, or are listed twice: found, explained and mended."""

from __future__ import annotations

import signal
import subprocess

import pytest
from tests.lab import swarms
from tests.lab.bed import GREEN

from overweave.lab import faults

pytestmark = [pytest.mark.lab, pytest.mark.long]
NODES = "docker node ls -q | xargs docker node inspect -f '{{.Description.Hostname}} {{json .Spec}}' | sort"
SEATS = "docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}' app-host2"


def deploy(bed, managers):
    bed.write(bed.inventory.name, bed.wanted() | {"swarm": {"managers": managers}})
    bed.deploy().ok()
    bed.do("host1", "docker network create -d overlay --attachable side")
    bed.do("host1", "docker node update --label-add disk=ssd host2")
    swarms.run(bed, "host2", "app-host2", "--network overweave --network-alias web")
    bed.do("host2", "docker network connect side app-host2")
    return had(bed)


def had(bed):
    return bed.do("host1", NODES), bed.do("host2", SEATS), bed.living("host2")


def is_mended(bed, seen, before, name="app-host2", *, restarts=False):
    found = bed.fab("doctor")
    assert (found.status, seen in found.out, "fix: `fab rep" in found.out) == (1, True, True), found
    bed.fab("repair", "--yes").ok()
    assert had(bed)[0] == before[0] if restarts else had(bed) == before
    bed.prove(GREEN)
    bed.do("host1", f"docker exec overweave-anchor-overweave-host1 ping -c 1 -w 10 {name}")


@pytest.mark.parametrize(("engine", "managers"), [("28", 3), ("20.10-consul", 1)])
def test_a_node_that_left_by_force_returns_with_its_containers(engine, managers, tmp_path):
    with swarms.hosts_with(engine, tmp_path) as bed:
        before = deploy(bed, managers)
        bed.do("host2", "docker swarm leave --force")
        assert "join the swarm at" in bed.fab("repair", "--dry-run").ok().out
        assert bed.fab("repair").status == 2, "it may have left on purpose"
        assert bed.do("host2", "docker info -f {{.Swarm.LocalNodeState}}") == "inactive\n"
        is_mended(bed, "host2: the engine has left the swarm", before)

        bed.do("host2", "docker swarm leave --force")
        assert bed.broken_off("label its node", signal.SIGINT, "repair", "--yes").status == 130
        is_mended(bed, "was interrupted", before)


def test_the_second_record_of_a_node_that_joined_again_by_hand_goes(tmp_path):
    with swarms.hosts_with("28", tmp_path) as bed:
        before = deploy(bed, 1)
        bed.do("host2", "docker swarm leave")
        swarms.join(bed, "host2")
        is_mended(bed, "host2: the swarm still lists the node that it was", before)


def test_a_node_that_somebody_removed_joins_again(tmp_path):
    with swarms.hosts_with("28", tmp_path) as bed:
        deploy(bed, 1)
        bed.do("host1", "docker node update --label-rm disk host2")
        before = had(bed)
        bed.do("host1", "docker node rm --force host2")
        is_mended(bed, "host2: somebody has removed its node", before, "web")


@pytest.mark.parametrize("original", ["host1", "host2"], ids=["manager", "worker"])
def test_a_clone_becomes_a_node_of_its_own_and_the_original_stays(original, tmp_path):
    with swarms.hosts_with("28", tmp_path) as bed:
        before = deploy(bed, 1)
        node = bed.do(original, "docker info -f {{.Swarm.NodeID}}")
        bed.do(
            "host3", "docker swarm leave; systemctl stop docker.socket docker; rm -r /var/lib/docker/swarm"
        )
        bed.do("host1", "docker node rm --force host3")
        source, clone = bed.lab.host(original), bed.lab.host("host3")
        subprocess.run(("cp", "-a", source.folder / "docker/swarm", clone.folder / "docker"), check=True)
        faults.start_engine(clone)
        seen = f"host3: it is a clone of {original}"
        for task in (("deploy-overlay",), ("replace-address", "host3")):
            assert seen in bed.fab(*task, "--yes").said
        is_mended(bed, seen, before, "web", restarts=original == "host2")
        assert bed.do(original, "docker info -f {{.Swarm.NodeID}}") == node
