"""A swarm recovers by itself after all its hosts lose power."""

from __future__ import annotations

import time

import pytest
from tests.lab import drill, swarms
from tests.lab.marks import mark_long
from tests.lab.outcome import ALL_PAIRS_GREEN

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
PING_ALL_APPS = ("sh", "-ec", "for n in 1 2 3; do ping -c 1 -w 1 app-host$n; done")
MISDIRECT_FDB_ENTRY = """\
systemctl stop overweave-boot
space=/run/docker/netns/1-$(docker network inspect -f '{{{{.Id}}}}' overweave | head -c 10)
nsenter --net=$space bridge fdb replace {mac} dev vxlan0 dst {vtep} self permanent
"""
PIN_ADDRESS = """\
systemctl stop overweave-boot
for name in {names}; do
  docker update --restart no $name
  kill -9 $(docker inspect -f '{{{{.State.Pid}}}}' $name)
  docker wait $name
  docker network connect --ip {address} overweave $name
  docker update --restart always $name
  docker start $name &
done
wait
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
        bed.do("host3", MISDIRECT_FDB_ENTRY.format(mac=mac, vtep=bed.hosts[0].address))
        assert not all_talk()
        bed.do("host3", "systemctl restart overweave-boot")
        wait_for(all_talk, 60, "the corrected FDB entry")


def test_boot_unit_frees_an_anchor_of_a_taken_address_and_leaves_that_of_another_container(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path, hosts=2) as bed:
        bed.deploy().ok()
        anchor, taken = "overweave-anchor-overweave-host2", "10.211.9.9"
        swarms.run_idle_container(bed, "host1", "holder", f"--network overweave --ip {taken}")
        for name in ("client", "pinned"):
            swarms.run_idle_container(bed, "host2", name)
        # A failed start leaves this state only now and then.
        bed.do("host2", PIN_ADDRESS.format(names=f"{anchor} pinned", address=taken))
        mac = bed.do("host1", "docker exec holder cat /sys/class/net/eth0/address").strip()
        bed.do("host2", MISDIRECT_FDB_ENTRY.format(mac=mac, vtep=f"{swarms.LAN}.99"))

        bed.do("host2", "systemctl restart overweave-boot")
        wait_for(lambda: bed.do("host2", f"docker ps -qf name={anchor}"), 150, "the anchor")
        journal = bed.do("host2", "journalctl -u overweave-boot")
        assert f"pinned asks for {taken} on overweave, which may be taken" in journal
        assert f"corrected the FDB entry of {taken}" in journal
        assert taken in bed.do("host2", "docker inspect pinned")
        ping = ("docker", "exec", "holder", "ping", "-c", "1", "-w", "1", anchor)
        wait_for(lambda: bed.hosts[0].run(ping).ok, 60, "the anchor's answer")
