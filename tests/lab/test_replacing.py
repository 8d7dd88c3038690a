"""Networks in use are adopted and replaced without harm to their containers."""

from __future__ import annotations

import signal

import fabric
import pytest
from tests.lab.marks import CURRENT, mark_long
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.swarms import create_swarm_bed, run_idle_container
from tests.lab.test_conformance import assert_nothing_is_left

from overweave.fleet.session import connect
from overweave.inventory.load import load_fleet
from overweave.lab.waiting import wait_for
from overweave.remote.steps.endpoints import DetachContainer

pytestmark = pytest.mark.lab
FIXED = "172.30.0.2"
POOL = {"subnet": "172.29.0.0/24", "aux_addresses": {"printer": "172.29.0.3"}}
SHOP = {
    "name": "shop",
    "services": {"web": {"image": "web", "networks": ["default", "proxy"]}},
    "networks": {"proxy": {"external": True}, "default": {"ipam": {"config": [POOL]}}},
}
ONLY_KNOWN_BRIDGES = """nft 'table inet own { chain forward {
type filter hook forward priority -10; iifname { "ow-net*", "docker_gwbridge" } meta length > 0 drop; }; }'"""
"""Preflight can't evaluate the length, so only the proof finds this rule."""


def await_ping(bed, host, container, target):
    command = ("docker", "exec", container, "ping", "-c", "1", "-W", "1", target)
    wait_for(lambda: bed.lab.host(host).run(command).ok, 60, f"an answer from {target}")


def read_anchor_mtus(bed):
    script = "for c in $(docker ps -qf name=anchor); do "
    script += "cat /proc/$(docker inspect -f {{.State.Pid}} $c)/root/sys/class/net/eth*/mtu "
    script += "| sort -n | head -1; done"
    return [int(mtu) for host in bed.hosts for mtu in bed.do(host.name, script).split()]


def check_rollback_after_failed_connect(bed):
    """Docker then lists the network for the container, which has no interface on it."""
    bed.do("host2", f"docker network disconnect proxy app; ! docker network connect --ip {FIXED} proxy app")
    taken = DetachContainer("host2", "", "app", "proxy", {"IPAMConfig": {"IPv4Address": FIXED}})
    failed = bed.lab.host("host2").run(("sh", "-c", taken.undo().text))
    assert (failed.ok, "app is not on proxy" in failed.stderr) == (False, True)
    bed.do("host2", DetachContainer("host2", "", "app", "proxy", {}).undo().text)
    await_ping(bed, "host2", "app", "front")


def check_restart_uses_own_grace_period(bed):
    script = "trap 'sleep 8; touch /late; exit' TERM; sleep 99999 & wait"
    bed.do("host1", f'docker run -d --name brief --stop-timeout 0 {bed.image} sh -c "{script}"')
    with connect(load_fleet(bed.inventory), fabric.Config(overrides={"load_ssh_configs": False})) as session:
        session.hosts["host1"].engine.restart_container("brief")
    bed.do("host1", "docker exec brief test ! -e /late; docker rm -f brief")


@pytest.mark.parametrize("backend", ["swarm", *mark_long("routed")])
def test_external_bridge_is_adopted_without_harm_and_all_networks_follow_a_smaller_mtu(backend, tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": backend})
        bed.do("host2", "docker network create --subnet 172.30.0.0/24 proxy")
        run_idle_container(bed, "host2", "gate", f"--network proxy --ip {FIXED} --network-alias front")
        run_idle_container(bed, "host2", "app", "--network proxy")
        check_rollback_after_failed_connect(bed)
        check_restart_uses_own_grace_period(bed)
        processes = "docker inspect -f '{{.State.Pid}}' gate app"
        before = bed.do("host2", processes)

        deployed = bed.deploy("--compose", str(bed.write("compose.yaml", SHOP))).ok()
        adopt = ("apply-networks", "--external", "proxy", "--replace")
        assert " ".join(adopt) in " ".join(deployed.err.split())
        refused = bed.fab(*adopt[:-1], "--dry-run")
        assert (refused.status, "proxy is a local bridge here" in refused.out) == (4, True), refused

        bed.do("host2", ONLY_KNOWN_BRIDGES)
        failed = bed.fab(*adopt, "--yes")
        assert "cuts off the containers on host2" in failed.said, failed
        assert "changes rolled back on host1, host2" in failed.said, failed
        await_ping(bed, "host2", "app", "front")
        await_ping(bed, "host2", "app", bed.hosts[0].address)
        bed.do("host2", "nft delete table inet own")

        assert "2 of 2 directed pairs green on proxy" in bed.fab(*adopt, "--yes").ok().out
        run_idle_container(bed, "host1", "far", "--network proxy")
        for target in ("front", "app", FIXED):
            await_ping(bed, "host1", "far", target)

        shrink = ("--mtu", "1400", "--replace-network")
        if backend == "swarm":
            assert "It has to be replaced: MTU 1500, wanted 1400" in bed.deploy(*shrink).said
            assert read_anchor_mtus(bed) == [1450] * 6
            bed.do("host1", "docker rm -f far")
            bed.do("host2", "for c in gate app; do docker network disconnect proxy $c; done")
        bed.deploy(*shrink).ok()
        assert read_anchor_mtus(bed) == [1350] * 6
        if backend == "routed":
            await_ping(bed, "host1", "far", "front")
            assert bed.do("host2", "docker exec gate sh -c 'cat /sys/class/net/eth*/mtu'") == "1350\n"
        assert bed.do("host2", processes) == before
        assert bed.deploy().out == NOTHING_TO_DO


@pytest.mark.long
@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_listed_overlay_refuses_a_small_subnet_and_survives_an_interrupted_replacement(backend, tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:

        def list_proxy(**settings):
            networks = {"proxy": {"driver": "overlay", **settings}}
            bed.write(bed.inventory.name, bed.wanted() | {"backend": backend, "networks": networks})

        bed.do("host2", "docker network create proxy")
        for name in ("app", "gate", "job"):
            run_idle_container(bed, "host2", name, "--network proxy")
        bed.do("host2", "docker stop job")
        deploy = ("--compose", str(bed.write("compose.yaml", SHOP)), "--replace-network")
        list_proxy(subnets=["172.30.0.0/29"])
        assert "2 containers run on network proxy, and the new network has" in bed.deploy(*deploy).said
        assert bed.do("host2", "docker ps -aqf name=overweave") == ""

        list_proxy(subnets=["172.30.0.0/24"])
        assert "green on proxy" in bed.deploy(*deploy).ok().out
        bed.do("host2", "docker start job")
        await_ping(bed, "host2", "job", "overweave-anchor-proxy-host1")

        list_proxy(subnets=["172.30.0.0/24"], mtu=1400)
        if backend == "swarm":
            bed.do("host2", "docker rm -f app gate job")
        line = "run container" if backend == "swarm" else "connect gate to proxy again"
        failed = bed.broken_off(line, signal.SIGINT, "apply-networks", "--yes", "--replace")
        assert "changes rolled back on host1" in failed.said, failed
        assert "NOT rolled back" not in failed.said, failed
        assert read_anchor_mtus(bed) == [1450] * 6
        if backend == "routed":
            await_ping(bed, "host2", "app", "overweave-anchor-proxy-host1")
        bed.fab("check").ok()

        bed.do("host2", "docker rm -f app gate job")
        bed.fab("destroy-overlay", "--yes").ok()
        assert_nothing_is_left(bed, ("host1", "host2"))
