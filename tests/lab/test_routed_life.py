"""A routed network in its other modes, on other hosts, and through power losses."""

from __future__ import annotations

import re
import shutil
import time

import pytest
from tests.lab import drill, routed, swarms
from tests.lab.host_state import diff_persistent_state
from tests.lab.marks import CURRENT
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.routed import can_ping
from tests.lab.test_forward import connect, fetch_hostname, start_forward

from overweave.lab import Lab
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab
NETWORK_OPTION = "--network overweave"
RESTART_ALWAYS_OPTIONS = f"{NETWORK_OPTION} --restart always"
ANCHORS = [f"overweave-anchor-overweave-host{number}" for number in (2, 3)]


@pytest.mark.long
def test_sole_surviving_host_keeps_working_and_rebooted_hosts_rejoin_automatically(tmp_path):
    with routed.create_routed_bed(tmp_path, [CURRENT] * 5) as bed:
        bed.deploy().ok()
        for host in bed.hosts:
            swarms.run_idle_container(bed, host.name, f"app-{host.name}", RESTART_ALWAYS_OPTIONS)
        drill.power_off_hosts(bed.hosts[:4])
        swarms.run_idle_container(bed, "host5", "late", RESTART_ALWAYS_OPTIONS)
        assert can_ping(bed, "host5", "app-host5", "late")
        routed.wait_for_records(bed, "host5", "app-host1", [])
        drill.power_on_hosts(bed.hosts[:4])
        engines_run = time.monotonic()
        for host in bed.hosts[:4]:
            wait_for(lambda h=host.name: can_ping(bed, "host5", f"app-{h}", "late"), 60, "an old container")
            wait_for(lambda h=host.name: can_ping(bed, h, "late", f"app-{h}"), 60, "the new container")
        print(f"all talk {time.monotonic() - engines_run:.1f} s after the engines answer")
        assert "20 of 20 directed pairs green" in bed.fab("validate-overlay").ok().out


@pytest.mark.long
def test_switch_from_vxlan_to_direct_routing_is_tested_first_and_keeps_containers(tmp_path):
    with routed.create_routed_bed(tmp_path) as bed:
        for number, host in enumerate(bed.hosts, 1):
            bed.do(host.name, f"ip address add fd00:94::{number}/64 dev eth0 nodad")
        assert ALL_PAIRS_GREEN in bed.deploy("--ipv6").ok().out
        swarms.run_idle_container(bed, "host1", "app")

        # As a cloud's check of the source address, which no rule of a firewall shows.
        egress = "egress protocol ip u32 match ip src 10.211.0.0/16 action drop"
        if (
            bed.lab.host("host2")
            .run(("sh", "-c", f"tc qdisc add dev eth0 clsact && tc filter add dev eth0 {egress}"))
            .ok
        ):
            undo = "tc qdisc delete dev eth0 clsact"
        else:
            bed.do("host2", "iptables -t raw -A OUTPUT -o eth0 -s 10.211.0.0/16 -j DROP")
            undo = "iptables -t raw -F OUTPUT"
        refused = bed.deploy("--mode", "direct")
        assert refused.status == 4
        assert "packets between containers' addresses don't arrive from host2" in refused.said
        bed.do("host2", undo)

        ran = bed.deploy("--mode", "direct").ok()
        assert ALL_PAIRS_GREEN in ran.out
        assert "VXLAN" not in ran.out
        assert "ow-vxlan" not in bed.do("host1", "ip link")
        assert bed.deploy().out == NOTHING_TO_DO
        assert "arrives in both directions" in bed.fab("trace", "app", ANCHORS[0]).ok().out
        bed.fab("bench-overlay", "--seconds", "0.2").ok()
        assert "through VXLAN" in bed.deploy("--mode", "vxlan").ok().out
        assert can_ping(bed, "host1", ANCHORS[1], "app")


def test_encrypted_routed_network_crosses_nat_and_fails_closed(tmp_path):
    with routed.create_routed_bed(tmp_path, [CURRENT] * 3, behind_nat=2) as bed:
        ran = bed.deploy("--encrypt", "--ipv6").ok()
        assert "host2 and host3 go through host1" in ran.out
        assert ALL_PAIRS_GREEN in ran.out
        assert re.search(r"clear: 0 packets, [1-9]\d* encrypted", ran.out)
        assert "ow-vxlan" not in bed.do("host1", "ip link")
        assert bed.deploy().out == NOTHING_TO_DO
        assert "arrives in both directions" in bed.fab("trace", *ANCHORS).ok().out
        bed.fab("rotate-tunnel-keys").ok()
        assert "without the tunnel, " in bed.fab("leave-tunnel", "--yes").said

        target = routed.get_container_address(bed, "host2", ANCHORS[0])
        bed.do("host1", "systemctl stop overweave-tunnel")
        assert not bed.lab.host("host1").run(("ip", "route", "get", target)).ok
        bed.do("host1", "systemctl start overweave-tunnel")
        bed.prove(ALL_PAIRS_GREEN, 120)
        bed.fab("doctor").ok()
        bed.fab("destroy-overlay", "--yes").ok()
        assert bed.do("host1", "find /etc /var/lib -name '*overweave*'") == ""


@pytest.mark.long
def test_ipv6_underlay_deploys_with_mtu_1430(tmp_path):
    with routed.create_routed_bed(tmp_path, [CURRENT] * 3) as bed:
        wanted = bed.wanted()
        for number, host in enumerate(bed.hosts, 1):
            bed.do(host.name, f"ip address add fd00:94::{number}/64 dev eth0 nodad")
            wanted["hosts"][host.name]["advertise"] = f"fd00:94::{number}"
        bed.write(bed.inventory.name, wanted)
        assert ALL_PAIRS_GREEN in bed.deploy("--ipv6").ok().out
        assert " mtu 1430 " in bed.do("host1", "ip link show ow-bridge")


@pytest.mark.long
def test_network_and_monitors_survive_ufw_and_firewalld_reload(tmp_path):
    with routed.create_routed_bed(tmp_path, [CURRENT] * 3, like=("ubuntu", "rhel", "debian")) as bed:
        assert "tcp 9791" in bed.fab("preflight").out
        assert ALL_PAIRS_GREEN in bed.deploy("--open-firewall", "--monitor").ok().out
        bed.do("host1", "ufw reload")
        bed.do("host2", "firewall-cmd --reload")
        bed.prove(ALL_PAIRS_GREEN)
        bed.fab("check").ok()
        fetch_metrics = (
            "sh",
            "-c",
            "python3 -c \"import urllib.request as r; print(r.urlopen('http://127.0.0.1:9789/metrics').read().decode())\"",
        )
        wait_for(
            lambda: re.search(r"^overweave\w*_healthy\S* 1", bed.hosts[2].run(fetch_metrics).stdout, re.M),
            60,
            "a green monitor",
        )
        bed.fab("destroy-overlay", "--yes").ok()
        assert bed.do("host2", "firewall-cmd --zone=trusted --list-sources").strip() == ""


def test_failed_deploy_and_add_host_roll_back_on_all_hosts(tmp_path):
    with routed.create_routed_bed(tmp_path) as bed:
        bed.do("host3", "ip link add ow-bridge type veth peer name other")
        names = [host.name for host in bed.hosts]
        before, kernels = bed.state(), routed.read_kernel_states(bed, names)
        assert "changes rolled back on host1, host2, host3" in bed.deploy().err
        assert (diff_persistent_state(before, bed.state()), routed.read_kernel_states(bed, names)) == (
            [],
            kernels,
        )

        bed.deploy("-H", "host1,host2").ok()
        kernels = routed.read_kernel_states(bed, names)
        assert "changes rolled back" in bed.fab("add-host", "host3", "--yes").err
        wait_for(lambda: routed.read_kernel_states(bed, names) == kernels, 30, "the former routes")
        bed.fab("check", "-H", "host1,host2").ok()


@pytest.mark.long
def test_maintenance_tasks_succeed_on_routed_fleet(tmp_path):
    with routed.create_routed_bed(tmp_path, [CURRENT] * 3) as bed:
        bed.deploy().ok()
        swarms.run_idle_container(bed, "host1", "app", RESTART_ALWAYS_OPTIONS)
        for host in ("host2", "host3"):
            bed.do(
                host,
                f"docker run -d --name shop-{host} --network-alias shop {NETWORK_OPTION} "
                f"{bed.image} httpd -f -h /etc",
            )
        with start_forward(bed, "shop:80") as (_, forward):
            assert fetch_hostname(connect(forward))
        assert "arrives in both directions" in bed.fab("trace", "app", "shop-host2").ok().out
        bed.fab("watch", "--once").ok()
        for host in ("host2", "host3"):
            bed.do(host, f"docker rm -f shop-{host}")
        assert ALL_PAIRS_GREEN in bed.fab("runbook.rolling-engine-restart", "--yes").ok().out

        wanted = bed.wanted()
        bed.do("host2", f"ip address add {routed.LAN}.99/24 dev eth0")
        wanted["hosts"]["host2"]["advertise"] = f"{routed.LAN}.99"
        bed.write(bed.inventory.name, wanted)
        assert ALL_PAIRS_GREEN in bed.deploy().ok().out
        assert f"{routed.LAN}.99" in bed.do("host1", "bridge fdb show dev ow-vxlan")

        assert "is not dead" in bed.fab("remove-host", "host3", "--dead", "--yes").said
        drill.power_off_hosts([bed.lab.host("host3")])
        bed.fab("remove-host", "host3", "--dead", "--yes").ok()
        assert "1 kept for dead hosts" in bed.fab("status", "-H", "host1,host2").ok().out
        drill.power_on_hosts([bed.lab.host("host3")])
        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert routed.get_container_address(bed, "host3", ANCHORS[1]).startswith("10.211.3.")
        bed.lab.host("host3").erase()
        Lab.up(bed.lab.spec.name, hosts=3)
        shutil.copy(bed.lab.known_hosts, bed.home / ".ssh/known_hosts")
        assert ALL_PAIRS_GREEN in bed.fab("replace-host", "host3", "--yes").ok().out
        # The machine that was replaced may come back with its slice.
        assert routed.get_container_address(bed, "host3", ANCHORS[1]).startswith("10.211.4.")

        assert "--replace-network" in bed.deploy("--ipv6").said
        assert (
            ALL_PAIRS_GREEN in bed.deploy("--ipv6", "--subnet", "10.212.0.0/20", "--replace-network").ok().out
        )
        assert "10.211." not in routed.read_kernel_states(bed, ["host1"])["host1"]
        drill.restart_and_reboot(bed, "host3")
        bed.do("host1", "docker rm -f app")
        drill.power_off_hosts([bed.lab.host("host3")])
        bed.fab("destroy-overlay", "--yes", "--dead", "host3").ok()
