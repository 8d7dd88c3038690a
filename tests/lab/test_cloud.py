"""Hosts in a cloud: ssh reaches them at NAT addresses, they share no subnet, and their interfaces have a
larger MTU than the paths between them."""

from __future__ import annotations

import json
from contextlib import contextmanager

import pytest
from tests.lab.bed import open_bed
from tests.lab.host_state import LIST_FILES_SCRIPT, diff_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO, load_json_report
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab import faults

pytestmark = pytest.mark.lab

ANCHORS = [f"overweave-anchor-overweave-host{number}" for number in (1, 2)]
BOTH_GREEN = "2 of 2 directed pairs green"
READ_MTU_PROBING = "cat /proc/sys/net/ipv4/tcp_mtu_probing"
DROP_FRAGMENTATION_NEEDED = "OUTPUT -p icmp --icmp-type fragmentation-needed -j DROP"
DROP_ECHO_REQUESTS = "FORWARD -p icmp --icmp-type echo-request -j DROP"
DROP_PRIVATE_TRAFFIC = "FORWARD -s 10.128.0.0/14 -d 10.128.0.0/14 -j DROP"


@contextmanager
def create_cloud_bed(folder, hosts=2, like=("cloud",), engine="28", rules=()):
    """Yield a bed of cloud hosts whose routers have the iptables ``rules``."""
    lab = create_fresh_lab(f"cl{SLOT}", hosts, f"10.95.{150 + SLOT}.0/24", [engine], like=like)
    with open_bed(lab, folder) as bed:
        for rule in rules:
            run_in_routers(bed, f"iptables -w -A {rule}")
        yield bed


def run_in_routers(bed, command):
    spec = bed.lab.spec
    for number in filter(spec.is_cloud_host, spec.host_numbers):
        bed.machine("nsenter", f"--net=/run/netns/{spec.get_router_namespace(number)}", *command.split())


def read_mtu_option(bed, network):
    (found,) = json.loads(bed.do("host1", f"docker network inspect {network}"))
    return found["Options"].get("com.docker.network.driver.mtu", "1500")


def can_reach_ssh(bed, name, address):
    return bed.lab.host(name).run(("timeout", "2", "bash", "-c", f"head -c 4 < /dev/tcp/{address}/22")).ok


def remove_ipv4(bed):
    """Set the hosts up as Hetzner's without IPv4, and let ssh reach them by IPv6."""
    prefix, wanted = f"2001:db8:{SLOT + 1}:", bed.wanted()
    bed.machine("ip", "address", "add", f"{prefix}:1/64", "dev", bed.lab.spec.bridge, "nodad")
    known_hosts = bed.lab.known_hosts.read_text()
    for host in bed.hosts:
        address = wanted["hosts"][host.name]["address"] = f"{prefix}:1{host.number}"
        known_hosts = known_hosts.replace(host.address, address)
        bed.do(host.name, f"ip -4 address flush dev eth0; ip address add 100.65.{host.number}.7/32 dev eth0")
        bed.do(host.name, f"ip address add {address}/64 dev eth0 nodad")
    bed.lab.known_hosts.write_text(known_hosts)
    bed.write(bed.inventory.name, wanted)


def test_hosts_without_ipv4_take_a_private_network_and_are_never_in_clear_unasked(tmp_path):
    with create_cloud_bed(tmp_path, like=()) as bed:
        remove_ipv4(bed)
        # Whether it is deployed or refused depends on this machine's kernel.
        ran = bed.deploy()
        assert "chose Docker's IPsec" in ran.err
        if ran.status:
            assert "the kernel can't encrypt packets (ESP)" in ran.err
            assert "--no-encrypt" in ran.err
            ran = bed.deploy("--no-encrypt").ok()
        assert BOTH_GREEN in ran.out

        for host in bed.hosts:
            bed.do(host.name, "ip link add eth1 link eth0 up type macvlan mode bridge")
            bed.do(host.name, f"ip address add 10.77.0.{host.number}/32 dev eth1")
            bed.do(host.name, "ip route add 10.77.0.0/16 dev eth1")
        assert bed.deploy().ok().out.startswith(NOTHING_TO_DO)
        bed.fab("destroy-overlay", "--yes").ok()
        ran = bed.deploy().ok()
        assert "chose host1 10.77.0.1 (eth1), host2 10.77.0.2 (eth1)" in ran.err
        assert BOTH_GREEN in ran.out


def test_deploy_detects_private_addresses_and_path_mtu(tmp_path):
    with create_cloud_bed(tmp_path) as bed:
        report = tmp_path / "report.json"
        ran = bed.deploy("--json", str(report)).ok()
        assert BOTH_GREEN in ran.out
        assert "chose host1 10.128.1.2 (eth0), host2 10.128.2.2 (eth0): " in ran.err
        assert "chose the MTU 1500, although interfaces have 9001" in ran.err
        chosen = load_json_report(report)["chosen"]
        assert [(one["address"], one["why"]) for one in chosen["addresses"]] == [
            (f"10.128.{number}.2", "the source of its default route") for number in (1, 2)
        ]
        assert chosen["mtu"] == 1500
        assert bed.do("host1", READ_MTU_PROBING) == "0\n"
        again = bed.deploy()
        assert again.out == NOTHING_TO_DO
        assert "chose" not in again.err


@pytest.mark.long
@pytest.mark.parametrize("engine", ["28", "20.10-consul"])
def test_fleet_lifecycle_succeeds_despite_pmtu_black_hole(tmp_path, engine):
    with create_cloud_bed(tmp_path, 3, engine=engine, rules=[DROP_FRAGMENTATION_NEEDED]) as bed:
        before = [bed.do(host.name, LIST_FILES_SCRIPT) for host in bed.hosts]
        ran = bed.deploy("-H", "host1,host2").ok()
        assert BOTH_GREEN in ran.out
        assert "tcp_mtu_probing=2" in ran.out
        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert bed.deploy().out == NOTHING_TO_DO
        for task in (["doctor"], ["check"], ["trace", *ANCHORS]):
            bed.fab(*task).ok()

        declared = bed.write("declared.yml", bed.wanted() | {"networks": {"shop": {"driver": "overlay"}}})
        bed.fab("apply-networks", "--yes", inventory=declared).ok()
        assert read_mtu_option(bed, "shop") == "1500"
        bed.deploy("--replace-network", "--subnet", "10.212.0.0/16").ok()
        assert read_mtu_option(bed, "overweave") == "1500"

        host3 = bed.lab.host("host3")
        faults.power_off(host3, hard=False)
        faults.power_on(host3)
        assert bed.do("host3", READ_MTU_PROBING) == "2\n"
        bed.prove(ALL_PAIRS_GREEN, 120)
        bed.fab("destroy-overlay", "--yes", inventory=declared).ok()
        assert [bed.do(host.name, LIST_FILES_SCRIPT) for host in bed.hosts] == before
        assert [bed.do(host.name, READ_MTU_PROBING) for host in bed.hosts] == ["0\n"] * 3


@pytest.mark.long
def test_path_mtu_is_detected_without_ping_and_applied_to_ingress(tmp_path):
    with create_cloud_bed(tmp_path, rules=[DROP_ECHO_REQUESTS]) as bed:
        run_in_routers(bed, "ip route replace 10.128.0.0/14 dev wan mtu lock 1444")
        assert BOTH_GREEN in bed.deploy().ok().out
        assert [read_mtu_option(bed, name) for name in ("overweave", "ingress")] == ["1444", "1444"]
        assert bed.deploy().out == NOTHING_TO_DO


@pytest.mark.long
@pytest.mark.parametrize("words", [(), ("--encrypt",)], ids=["plain", "encrypted"])
def test_cloud_and_on_premises_hosts_share_overlay(tmp_path, words):
    with create_cloud_bed(
        tmp_path, 3, like=("cloud", "cloud", "debian"), rules=[DROP_FRAGMENTATION_NEEDED]
    ) as bed:
        assert ALL_PAIRS_GREEN in bed.deploy(*words).ok().out
        assert bed.deploy().out == NOTHING_TO_DO
        bed.fab("doctor").ok()


@pytest.mark.long
def test_enabling_encryption_keeps_ips_and_mtu_and_host_removal_leaves_no_traces(tmp_path):
    with create_cloud_bed(tmp_path, 3) as bed:
        before = bed.state()
        bed.deploy().ok()
        assert ALL_PAIRS_GREEN in bed.deploy("--encrypt").ok().out
        assert read_mtu_option(bed, "overweave") == "1500"
        assert bed.do("host2", "docker info -f '{{.Swarm.NodeAddr}}'") == "10.128.2.2\n"
        assert bed.deploy().out == NOTHING_TO_DO
        assert BOTH_GREEN in bed.fab("remove-host", "host3", "--yes").ok().out
        assert diff_persistent_state(before, {"host3": bed.state()["host3"]}) == []


@pytest.mark.long
@pytest.mark.parametrize("python", [True, False], ids=["measured", "unmeasured"])
def test_hosts_in_different_clouds_deploy_only_with_tunnel(tmp_path, python):
    with create_cloud_bed(tmp_path, rules=[DROP_PRIVATE_TRAFFIC, DROP_FRAGMENTATION_NEEDED]) as bed:
        refused = bed.deploy()
        said = " ".join(refused.said.split())
        assert refused.status == 4
        assert "don't reach each other at their own addresses" in said
        assert "deploy-overlay --encrypt" in said
        if not python:
            bed.do("host2", "rm /usr/bin/python3*")
        ran = bed.deploy("--encrypt").ok()
        assert BOTH_GREEN in ran.out
        assert f"host2 at {bed.hosts[1].address}:51820" in ran.err
        assert bed.do("host2", "cat /sys/class/net/overweave0/mtu") == "1420\n"
        assert bed.deploy().out == NOTHING_TO_DO


@pytest.mark.long
def test_simulated_cloud_hosts_recover_from_faults_and_teardown_leaves_no_routes(tmp_path):
    with create_cloud_bed(tmp_path) as bed:
        spec, host2 = bed.lab.spec, bed.lab.host("host2")
        both = (spec.get_eth0_address(1), spec.address(1))
        assert "10.128.1.2/24" in bed.do("host1", "ip -4 -br address show eth0")
        assert "10.128.2.2/32" in bed.do("host2", "ip -4 -br address show eth0")
        bed.fab("lab.fault", "--name", spec.name, "host2", "--cut", "host1", "--mtu", "1400").ok()
        assert not any(can_reach_ssh(bed, "host2", address) for address in both)
        faults.clear_faults(host2)
        faults.apply_netem(host2, delay_ms=10)
        assert all(can_reach_ssh(bed, "host2", address) for address in both)
        assert bed.do("host2", "cat /sys/class/net/eth0/mtu") == "9001\n"
        faults.power_off(host2)
        faults.power_on(host2)
        assert all(can_reach_ssh(bed, "host2", address) for address in both)
    assert f"overweave-{spec.name}-" not in bed.machine("ip", "netns", "list")
    routes = bed.machine("ip", "route", "show", "table", "all")
    assert "10.128." not in routes
    assert spec.bridge not in routes
