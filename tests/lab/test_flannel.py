"""A routed network on flannel's subnets. host3 runs flannel too, for containers outside the fleet."""

from __future__ import annotations

import json
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.lab import flannel, policies, routed, swarms
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.policies import (
    find_policy_mismatches,
    make_nsenter_prefix,
    make_python_command,
    start_echo_server,
)
from tests.lab.routed import can_ping, get_container_address, wait_for_records

pytestmark = pytest.mark.lab
LEASES = {"host1": 17, "host2": 4, "host3": 200}
FLEET, TWO = ("host1", "host2"), ("-H", "host1,host2")
GREEN, OTHER = "2 of 2 directed pairs green", "10.5.200.2"
ALLOW = [{"from": {"name": "t-web"}, "ports": ["tcp/81"]}, {"from": {"host": "host1"}, "ports": ["tcp/82"]}]
SEND_TO_VXLAN_PORT = (
    "import socket, sys; socket.socket(type=socket.SOCK_DGRAM).sendto(bytes(64), (sys.argv[1], 8472))"
)


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with routed.create_routed_bed(tmp_path_factory.mktemp("flannel"), ("28",) * 3) as bed:
        options = "-o com.docker.network.bridge.enable_ip_masquerade=false"
        options += " -o com.docker.network.bridge.gateway_mode_ipv4=nat-unprotected"
        bed.do("host3", f"docker network create --subnet 10.5.200.0/24 {options} theirs")
        image = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        assert bed.lab.host("host3").run(("docker", "load"), stdin=image).ok
        swarms.run_idle_container(bed, "host3", "other", "--network theirs")
        yield bed


@contextmanager
def run_on_flannel(bed, backend="vxlan"):
    """Set up flannel; on exit, destroy the overlay and assert that the hosts are as flannel had them."""
    flannel.simulate_flannel(bed, LEASES, backend)
    bed.write(bed.inventory.name, bed.wanted() | {"policy": []})
    before, kernels = bed.state(), routed.read_kernel_states(bed, FLEET)
    try:
        yield
    finally:
        bed.mend()
        for name in FLEET:
            bed.do(name, "docker ps -aq -f name=^t- | xargs -r docker rm -f; systemctl stop 't-*'")
        bed.fab("destroy-overlay", "--yes", *TWO).ok()
    assert diff_persistent_state(before, bed.state()) == []
    assert routed.read_kernel_states(bed, FLEET) == kernels
    assert can_ping(bed, "host1", OTHER)


def list_problems(bed, task, *options):
    """Run a task, and return its warnings and errors as (check, host)."""
    report = json.loads(bed.fab(task, "--json", "-", *(options or TWO)).out)
    return [
        (finding["check"], finding["host"] or "")
        for finding in report["findings"]
        if finding["severity"] != "note"
    ]


def test_network_on_flannel_has_dns_and_policy_and_leaves_flannel_unchanged(lab):
    with run_on_flannel(lab):
        of_flannel = flannel.read_flannel_states(lab)
        ran = policies.deploy_policy(lab, [{"to": {"name": "t-db"}, "allow": ALLOW}], *TWO).ok()
        assert GREEN in ran.out
        assert "found flannel on host1, host2: the network takes its range 10.5.0.0/16" in ran.err
        assert flannel.read_flannel_states(lab) == of_flannel
        assert lab.do("host1", "ip route show table all proto 87; ip link | grep ow-vxlan || :") == ""

        swarms.run_idle_container(lab, "host1", "t-web")
        swarms.run_idle_container(lab, "host2", "t-db")
        start_echo_server(lab, "host2", "t-db")
        web, db = get_container_address(lab, "host1", "t-web"), get_container_address(lab, "host2", "t-db")
        assert (web, db) == ("10.5.17.3", "10.5.4.3")
        assert lab.do("host1", "docker exec t-web cat /sys/class/net/eth0/mtu") == "1450\n"
        wait_for_records(lab, "host1", "t-db", [db])
        assert (
            find_policy_mismatches(lab, "host1", "t-web", [(db, "tcp", 81, True), (db, "tcp", 82, False)])
            == []
        )
        assert find_policy_mismatches(lab, "host1", "", [(db, "tcp", 81, False), (db, "tcp", 82, True)]) == []
        for target in (web, "10.5.17.0", lab.hosts[0].address):
            assert can_ping(lab, "host3", target, "other")
        assert can_ping(lab, "host1", OTHER, "t-web")
        assert can_ping(lab, "host1", "10.5.4.0")


@pytest.mark.long
@pytest.mark.parametrize("backend", ["vxlan", "host-gw"])
def test_diagnostics_pass_on_flannel_and_only_flannel_addresses_reach_containers(lab, backend):
    with run_on_flannel(lab, backend):
        if backend == "host-gw":
            lab.drop("host1", "udp", 8472, "host2")
        assert list_problems(lab, "preflight") == []
        assert GREEN in policies.deploy_policy(lab, [{"to": {"name": "t-db"}, "allow": ALLOW}], *TWO).ok().out
        assert lab.deploy(*TWO).out == NOTHING_TO_DO
        for host, name in (("host1", "t-web"), ("host2", "t-db"), ("host2", "t-open")):
            swarms.run_idle_container(lab, host, name)
        swarms.run_idle_container(lab, "host1", "t-elsewhere", "")
        start_echo_server(lab, "host2", "t-db")
        db, open_ = (get_container_address(lab, "host2", name) for name in ("t-db", "t-open"))
        assert find_policy_mismatches(lab, "host1", "", [(db, "tcp", 81, False), (db, "tcp", 82, True)]) == []
        assert (
            find_policy_mismatches(lab, "host3", "other", [(db, "tcp", 82, False), (open_, "icmp", 0, True)])
            == []
        )
        assert (
            find_policy_mismatches(
                lab, "host1", "t-elsewhere", [(OTHER, "icmp", 0, True), (open_, "icmp", 0, False)]
            )
            == []
        )

        count = "nft add table t; nft add chain t c '{ type filter hook input priority 0; }'"
        lab.do("host3", f"{count}; nft add rule t c udp dport 8472 udp length 72 counter")
        lab.undo.append(lambda: lab.do("host3", "nft delete table t"))
        for sender in ("t-web", "t-elsewhere"):
            lab.do(
                "host1",
                make_nsenter_prefix(sender) + make_python_command(SEND_TO_VXLAN_PORT, lab.hosts[2].address),
            )
        assert "packets 1 " in lab.do("host3", "nft list table t")

        assert list_problems(lab, "doctor") == []
        assert "10.5.0.0/16, over flannel; on 2 of its subnets" in lab.fab("status", *TWO).ok().out
        assert json.loads(lab.fab("check", "--json", "-", *TWO).ok().out)["healthy"]
        assert "the packet arrives in both directions" in lab.fab("trace", "t-web", "t-open", *TWO).ok().out


@pytest.mark.long
def test_doctor_reports_flannel_daemon_route_and_lease_faults(lab):
    with run_on_flannel(lab):
        assert GREEN in lab.deploy(*TWO).ok().out
        lab.do("host2", "systemctl stop flanneld")
        assert list_problems(lab, "doctor") == [("flannel.daemon", "host2")]
        assert "flanneld does not run" in lab.fab("status", *TWO).out
        lab.do("host2", f"{flannel.START}ip route delete 10.5.17.0/24")
        assert list_problems(lab, "doctor") == [("flannel.route", "host2")]
        assert "flannel has no route to the subnet of host1" in lab.fab("validate-overlay", *TWO).out

        flannel.simulate_flannel(lab, LEASES | {"host2": 9})
        assert list_problems(lab, "doctor") == [("flannel.lease", "host2")]
        assert "slice 10.5.4.0/24, and flannel gives 10.5.9.0/24" in lab.deploy(*TWO).said
        lab.fab("remove-host", "host2", "--disconnect", "--yes", *TWO).ok()
        assert GREEN in lab.fab("add-host", "host2", "--yes", *TWO).ok().out
        flannel.simulate_flannel(lab, LEASES)
        assert GREEN in lab.deploy("--replace-network", *TWO).ok().out
        assert list_problems(lab, "doctor") == []


@pytest.mark.long
def test_preflight_refuses_used_malformed_or_missing_flannel_subnet(lab):
    with run_on_flannel(lab):
        assert list_problems(lab, "preflight", "-H", "host1,host3") == [("flannel.subnet", "host3")]
        lab.do("host2", f"printf 'FLANNEL_SUBNET=$(reboot)\\033[2J' > {flannel.FILE}")
        assert "does not have one IPv4 range" in lab.deploy(*TWO).said
        lab.do("host2", f"rm {flannel.FILE}")
        refused = lab.deploy(*TWO)
        assert (refused.status, "host2: flanneld has given it no subnet" in refused.said) == (4, True)
        assert GREEN in lab.deploy("--mode", "vxlan", *TWO).ok().out
        assert lab.deploy(*TWO).out == NOTHING_TO_DO
        assert can_ping(lab, "host1", OTHER)
