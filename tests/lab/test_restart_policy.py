"""A container that Docker has given up on starts once what it needs is back, unless it must stay down."""

from __future__ import annotations

from contextlib import contextmanager

import pytest
from tests.lab import drill, swarms, variety
from tests.lab.projects import Project
from tests.lab.test_addresses_boot import END_UNTIL_NEXT_BOOT, create_bed, read_addresses

from overweave.lab import faults
from overweave.lab.waiting import wait_for
from overweave.remote.facts.installed.boot_unit import SCRIPT

pytestmark = pytest.mark.lab

# Docker can't start a container whose device is missing.
DEVICE = "/dev/needed"
ADD_DEVICE = f"mknod {DEVICE} c 1 3"
SHOP = f"""\
x-idle: &idle {{image: IMAGE, command: sleep 1d, stop_signal: KILL, restart: unless-stopped}}
services:
  front: *idle
  app: *idle
  moved: {{<<: *idle, devices: ["{DEVICE}:{DEVICE}"]}}
  stopped: {{<<: *idle, devices: ["{DEVICE}:{DEVICE}"]}}
  worker: {{<<: *idle, devices: ["{DEVICE}:{DEVICE}"]}}
"""
JOURNAL = "journalctl -u overweave-restart -u overweave-boot --no-pager"
LEFTOVERS = "find /etc /var/lib /run -maxdepth 4 -name 'overweave-restart*' -o -path /var/lib/overweave"


@contextmanager
def create_two_hosts(backend, folder):
    with create_bed(backend, folder, hosts=2) as bed:
        for host in bed.hosts:
            bed.do(host.name, ADD_DEVICE)
        try:
            yield bed
        finally:
            print(bed.do("host2", f"{JOURNAL}; docker ps -a"))


def crash_until_given_up(bed, *names):
    bed.do("host2", f"kill -9 $(docker inspect -f '{{{{.State.Pid}}}}' {' '.join(names)})")
    exited = "docker ps -f status=exited --format '{{.Names}}'"
    wait_for(lambda: {*names} <= {*bed.do("host2", exited).split()}, 180, "Docker's failed restarts")


def await_running(bed, *names):
    wait_for(lambda: {*names} <= read_addresses(bed, "host2").keys(), 240, f"the start of {names}")


def await_journal(bed, text):
    wait_for(lambda: text in bed.do("host2", JOURNAL), 180, text)


def assert_no_leftovers(bed):
    for host in bed.hosts:
        assert bed.do(host.name, f"{LEFTOVERS}; systemctl list-units --no-legend 'overweave-*'") == ""


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_services_return_after_a_cut_unless_they_were_stopped_or_moved(tmp_path, backend):
    with create_two_hosts(backend, tmp_path) as bed:
        variety.name_by_address(bed)
        shop, (first, second) = Project(bed, "shop"), bed.hosts
        shop.write({"compose.yaml": SHOP})
        shop.up(f"--backend={backend}", *shop.place(front=1, app=2, moved=2, stopped=2, worker=2)).ok()
        before = read_addresses(bed, "host2")

        bed.do("host2", f"rm {DEVICE}")
        crash_until_given_up(bed, "shop-moved-1", "shop-stopped-1", "shop-worker-1")
        await_journal(bed, "shop-worker-1 does not start")
        assert "keep stopped down" in shop.fab("stop", "stopped").ok().err

        faults.cut_off_peers(second, first.address)
        bed.do("host2", "iptables -I INPUT -p tcp --dport 22 -j REJECT --reject-with tcp-reset")
        if backend == "swarm":
            crash_until_given_up(bed, "shop-app-1")
        await_journal(bed, "shop-moved-1 waits until this host hears the others")
        bed.do("host2", ADD_DEVICE)
        skipping = shop.up("--skip-unreachable", *shop.place(moved=1))
        assert (skipping.status, "app of project shop runs nowhere" in skipping.out) == (1, True), skipping
        bed.do("host2", "iptables -D INPUT -p tcp --dport 22 -j REJECT --reject-with tcp-reset")
        faults.clear_faults(second)

        await_running(bed, "shop-app-1", "shop-worker-1")
        await_journal(bed, "shop-moved-1 stays down")
        bed.do("host2", f"sh {SCRIPT} now")
        del before["shop-moved-1"], before["shop-stopped-1"]
        assert read_addresses(bed, "host2") == before

        shop.up().ok()
        bed.do("host2", f"rm {DEVICE}")
        crash_until_given_up(bed, "shop-stopped-1")
        bed.do("host2", ADD_DEVICE)
        await_running(bed, "shop-stopped-1")

        shop.fab("down", "--yes").ok()
        bed.run("destroy-overlay", "--yes", *shop.hosts).ok()
        assert_no_leftovers(bed)


def test_routed_containers_start_after_a_boot_despite_a_taken_address_or_a_late_log_server(tmp_path):
    with create_two_hosts("routed", tmp_path) as bed:
        variety.name_by_address(bed)
        shop = Project(bed, "shop")
        shop.write({"compose.yaml": SHOP.partition("  moved:")[0]})
        shop.up("--backend=routed", *shop.place(front=1, app=2)).ok()
        bed.do("host2", f"docker run -d --name logs --stop-signal KILL -p 5140:80 {bed.image} httpd -f")
        driver = "--log-driver syslog --log-opt syslog-address=tcp://127.0.0.1:5140"
        swarms.run_idle_container(bed, "host2", "talker", f"--network overweave --restart always {driver}")
        pin = read_addresses(bed, "host2")["shop-app-1"]
        bed.do("host2", END_UNTIL_NEXT_BOOT.format(names="shop-app-1"))
        options = f"--network shop_default --ip {pin} --restart always"
        swarms.run_idle_container(bed, "host2", "stranger", options)
        # At a boot, either may be first. So Docker gets its one try at app once the stranger runs.
        bed.do("host2", "docker update --restart no shop-app-1; sync")

        drill.power_off_hosts(bed.hosts[1:])
        drill.power_on_hosts(bed.hosts[1:])
        await_running(bed, "stranger")
        bed.do("host2", "docker update --restart always shop-app-1; ! docker start shop-app-1")
        await_running(bed, "shop-app-1")
        await_journal(bed, f"shop-app-1 takes another address than {pin} on shop_default: stranger has it")
        ping = ("docker", "exec", "shop-front-1", "ping", "-c", "1", "-w", "1", "app")
        wait_for(lambda: bed.hosts[0].run(ping).ok, 60, "the answer of app")

        await_journal(bed, "talker does not start")
        bed.do("host2", "docker start logs")
        await_running(bed, "talker")

        bed.do("host2", f"systemctl stop docker; ! sh {SCRIPT} now")
        assert not bed.hosts[1].run(("systemctl", "is-active", "docker", "overweave-restart")).ok
        bed.do("host2", "systemctl start docker")
        is_active = ("systemctl", "is-active", "overweave-restart")
        wait_for(lambda: bed.hosts[1].run(is_active).ok, 30, "the unit's start with the engine")


@pytest.mark.parametrize(("backend", "first_gone"), [("consul", "new"), ("swarm", "overweave")])
def test_policy_holds_on_the_network_that_remains_of_two(tmp_path, backend, first_gone):
    with create_two_hosts(backend, tmp_path) as bed:
        routed = bed.wanted() | {"backend": "routed", "store": {}}
        routed["network"] = {"name": "new", "subnet": "10.212.0.0/16"}
        inventories = {"overweave": bed.inventory, "new": bed.write("new.yml", routed)}
        for inventory in inventories.values():
            bed.deploy(inventory=inventory).ok()
        bed.fab("destroy-overlay", "--yes", inventory=inventories.pop(first_gone)).ok()
        ((network, inventory),) = inventories.items()

        policies = {"always": "always", "failing": "on-failure:5", "spent": "on-failure:1"}
        for name, policy in policies.items():
            options = f"--network {network} --restart {policy} --device {DEVICE}"
            swarms.run_idle_container(bed, "host2", name, options)
        swarms.run_idle_container(bed, "host2", "foreign", f"--restart always --device {DEVICE}")
        bed.do("host2", f"rm {DEVICE}")
        crash_until_given_up(bed, *policies, "foreign")
        bed.do("host2", ADD_DEVICE)
        await_running(bed, "always", "failing")
        bed.do("host2", f"sh {SCRIPT} now")
        assert not {"spent", "foreign"} & read_addresses(bed, "host2").keys()

        bed.do("host2", f"docker rm -f foreign {' '.join(policies)}")
        bed.fab("destroy-overlay", "--yes", inventory=inventory).ok()
        assert_no_leftovers(bed)
