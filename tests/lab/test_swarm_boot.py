"""A swarm recovers by itself after all its hosts lose power."""

from __future__ import annotations

import time
from functools import partial

import pytest
from tests.lab import drill, swarms
from tests.lab.marks import mark_long
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.overlays import enter_overlay, read_network_id

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
PING_ALL_APPS = ("sh", "-ec", "for n in 1 2 3; do ping -c 1 -w 1 app-host$n; done")
MISDIRECT_FDB_ENTRY = """\
systemctl stop overweave-boot
{inside} bridge fdb replace {mac} dev vxlan0 dst {vtep} self permanent
"""
PIN_ADDRESS = """\
systemctl stop overweave-boot overweave-restart
network=$(docker network inspect -f '{{{{.Id}}}}' overweave)
for name in {names}; do
  docker update --restart no $name
  kill -9 $(docker inspect -f '{{{{.State.Pid}}}}' $name)
  docker wait $name
  curl -sf --unix-socket /var/run/docker.sock http://docker/networks/overweave/connect --json '{{
    "Container": "'$name'",
    "EndpointConfig": {{
      "NetworkID": "'$network'", "Aliases": ["alias"], "IPAMConfig": {{"IPv4Address": "{address}"}}
    }}
  }}'
  docker update --restart always $name
  docker start $name &
done
wait
"""
"""Leaves what a start does that fails after the swarm has assigned the address."""
SHADOW_NAME = """\
until docker network ls -q | grep -q ^c; do docker network rm shadow; docker network create shadow; done 2>&1
"""


@pytest.mark.parametrize(
    ("engine", "managers", "losses"),
    [("28", 3, 1), *mark_long(("28", 1, 2), ("26", 3, 2))],
)
def test_containers_restart_and_reconnect_after_fleet_power_loss(engine, managers, losses, tmp_path):
    with swarms.create_swarm_bed(engine, tmp_path) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"swarm": {"managers": managers}})
        bed.deploy().ok()
        for host, policy in zip(bed.hosts, ("always", "unless-stopped", "always"), strict=True):
            swarms.run_idle_container(
                bed, host.name, f"app-{host.name}", f"--network overweave --restart {policy}"
            )
        swarms.run_idle_container(bed, "host2", "stopped", "--network overweave --restart unless-stopped")
        for name in ("sidecar", "stopped-sidecar"):
            swarms.run_idle_container(
                bed, "host2", name, "--network container:app-host2 --restart unless-stopped"
            )
        bed.do("host2", "docker stop stopped stopped-sidecar")

        def all_talk():
            return all(
                host.run(("docker", "exec", f"app-{host.name}", *PING_ALL_APPS)).ok for host in bed.hosts
            )

        for _ in range(losses):
            drill.power_off_hosts(bed.hosts)
            power = time.monotonic()
            drill.power_on_hosts(bed.hosts)
            wait_for(all_talk, 180, "containers that reach each other by name")
            print(f"Docker {engine}, {managers} managers: whole after {time.monotonic() - power:.0f} s")
            wait_for(
                lambda: bed.hosts[1].run(("docker", "exec", "sidecar", *PING_ALL_APPS)).ok, 90, "the sidecar"
            )
            bed.prove(ALL_PAIRS_GREEN)
        assert bed.do("host2", "docker ps -qf name=stopped") == ""

        # A power loss causes this only rarely.
        mac = bed.do("host2", "docker exec app-host2 cat /sys/class/net/eth0/address").strip()
        inside = enter_overlay(read_network_id("overweave"))
        bed.do("host3", MISDIRECT_FDB_ENTRY.format(inside=inside, mac=mac, vtep=bed.hosts[0].address))
        assert not all_talk()
        bed.do("host3", "systemctl restart overweave-boot")
        wait_for(all_talk, 60, "the corrected FDB entry")


def test_containers_return_after_a_power_loss_although_their_pinned_address_is_taken(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        anchor, taken, chosen = "overweave-anchor-overweave-host2", "10.211.9.9", "10.211.9.8"
        swarms.run_idle_container(bed, "host1", "holder", f"--network overweave --ip {taken}")
        swarms.run_idle_container(bed, "host2", "pinned")
        swarms.run_idle_container(
            bed, "host2", "fixed", f"--network overweave --ip {chosen} --restart always"
        )
        # A failed start during a boot leaves this state only now and then.
        bed.do("host2", "systemctl start overweave-prepare")
        bed.do("host2", PIN_ADDRESS.format(names=f"{anchor} pinned", address=taken) + "sync")

        drill.power_off_hosts(bed.hosts[1:])
        drill.power_on_hosts(bed.hosts[1:])
        for name in (anchor, "pinned", "alias", chosen):
            ping = ("docker", "exec", "holder", "ping", "-c", "1", "-w", "1", name)
            wait_for(lambda ping=ping: bed.hosts[0].run(ping).ok, 150, f"the answer of {name}")
        assert f"pinned no longer asks for {taken}" in bed.do("host2", "journalctl -u overweave-boot")
        assert taken not in bed.do("host2", f"docker inspect pinned {anchor}")


def test_worker_joins_the_gossip_of_a_manager_that_listens_late(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        for _ in range(4):
            drill.power_off_hosts(bed.hosts)
            drill.power_on_hosts(bed.hosts)
            log = partial(bed.do, "host2", "journalctl -u docker _PID=$(systemctl show -P MainPID docker)")
            wait_for(lambda log=log: log().count("joined gossip cluster") > 1, 120, "the gossip")
            assert "Error in joining gossip" not in log()
        wait_for(lambda: "overweave" not in bed.do("host1", "iptables -t raw -S"), 120, "the rule's end")


def test_network_whose_name_begins_the_id_of_another_is_deployed_and_destroyed(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=2) as bed:
        for host in bed.hosts:
            bed.do(host.name, "set +e; " + SHADOW_NAME)
        bed.write(bed.inventory.name, bed.wanted() | {"network": {"name": "c"}})
        bed.deploy().ok()
        for host in bed.hosts:
            swarms.run_idle_container(bed, host.name, f"app-{host.name}", "--network c --restart always")
        bed.do("host2", "sync")
        drill.power_off_hosts(bed.hosts[1:])
        drill.power_on_hosts(bed.hosts[1:])
        ping = ("docker", "exec", "app-host1", "ping", "-c", "1", "-w", "1", "app-host2")
        wait_for(lambda: bed.hosts[0].run(ping).ok, 120, "the container's answer")
        for host in bed.hosts:
            bed.do(host.name, f"docker rm -f app-{host.name}")
        bed.fab("destroy-overlay", "--yes").ok()
        bed.do("host2", "docker network inspect shadow; test ! -e /etc/overweave")


def test_growing_swarm_gets_three_managers_and_a_single_one_is_reported(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path) as bed:

        def count_managers():
            return len(bed.do("host1", "docker node ls -qf role=manager").split())

        bed.deploy("-H", "host1,host2").ok()
        assert count_managers() == 1
        bed.fab("add-host", "host3", "--yes").ok()
        assert count_managers() == 3

        for name in ("host2", "host3"):
            bed.do("host1", f"docker node demote {name}")
            is_worker = partial(
                bed.do, name, "docker info -f '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'"
            )
            wait_for(lambda is_worker=is_worker: is_worker() == "active false\n", 60, "the demotion")
        bed.deploy().ok()
        for task in ("check", "status"):
            (fix,) = (c for c in swarms.extract_suggested_commands(bed.fab(task).ok()) if "promote" in c)
        bed.do("host1", fix)
        assert count_managers() == 3
