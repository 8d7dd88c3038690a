"""A routed network on flannel's subnets. host3 has flannel too, for containers that are none of ours."""

from __future__ import annotations

import json
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.lab import flannel, policies, routed, swarms
from tests.lab.bed import NOTHING_TO_DO, differences
from tests.lab.policies import inside, python, serve, wrong
from tests.lab.routed import address, pings, resolves

pytestmark = pytest.mark.lab
LEASES = {"host1": 17, "host2": 4, "host3": 200}
FLEET, TWO = ("host1", "host2"), ("-H", "host1,host2")
GREEN, OTHER = "2 of 2 directed pairs green", "10.5.200.2"
ALLOW = [{"from": {"name": "t-web"}, "ports": ["tcp/81"]}, {"from": {"host": "host1"}, "ports": ["tcp/82"]}]
FRAME = "import socket, sys; socket.socket(type=socket.SOCK_DGRAM).sendto(bytes(64), (sys.argv[1], 8472))"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with routed.hosts(tmp_path_factory.mktemp("flannel"), ("28",) * 3) as bed:
        options = "-o com.docker.network.bridge.enable_ip_masquerade=false"
        options += " -o com.docker.network.bridge.gateway_mode_ipv4=nat-unprotected"
        bed.do("host3", f"docker network create --subnet 10.5.200.0/24 {options} theirs")
        image = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        assert bed.lab.host("host3").run(("docker", "load"), stdin=image).ok
        swarms.run(bed, "host3", "other", "--network theirs")
        yield bed


@contextmanager
def on_flannel(bed, backend="vxlan"):
    """At the end, the hosts are as flannel had them."""
    flannel.run(bed, LEASES, backend)
    bed.write(bed.inventory.name, bed.wanted() | {"policy": []})
    before, kernels = bed.state(), routed.kernels(bed, FLEET)
    try:
        yield
    finally:
        bed.mend()
        for name in FLEET:
            bed.do(name, "docker ps -aq -f name=^t- | xargs -r docker rm -f; systemctl stop 't-*'")
        bed.fab("destroy-overlay", "--yes", *TWO).ok()
    assert differences(before, bed.state()) == []
    assert routed.kernels(bed, FLEET) == kernels
    assert pings(bed, "host1", OTHER)


def found(bed, task, *options):
    report = json.loads(bed.fab(task, "--json", "-", *(options or TWO)).out)
    return [(one["check"], one["host"] or "") for one in report["findings"] if one["severity"] != "note"]


def test_a_network_on_flannel_has_names_and_a_policy_and_leaves_flannel_alone(lab):
    with on_flannel(lab):
        of_flannel = flannel.states(lab)
        ran = policies.deploy(lab, [{"to": {"name": "t-db"}, "allow": ALLOW}], *TWO).ok()
        assert GREEN in ran.out
        assert "found flannel on host1, host2: the network takes its range 10.5.0.0/16" in ran.err
        assert flannel.states(lab) == of_flannel
        assert lab.do("host1", "ip route show table all proto 87; ip link | grep ow-vxlan || :") == ""

        swarms.run(lab, "host1", "t-web")
        swarms.run(lab, "host2", "t-db")
        serve(lab, "host2", "t-db")
        web, db = address(lab, "host1", "t-web"), address(lab, "host2", "t-db")
        assert (web, db) == ("10.5.17.3", "10.5.4.3")
        assert lab.do("host1", "docker exec t-web cat /sys/class/net/eth0/mtu") == "1450\n"
        resolves(lab, "host1", "t-db", [db])
        assert wrong(lab, "host1", "t-web", [(db, "tcp", 81, True), (db, "tcp", 82, False)]) == []
        assert wrong(lab, "host1", "", [(db, "tcp", 81, False), (db, "tcp", 82, True)]) == []
        for target in (web, "10.5.17.0", lab.hosts[0].address):
            assert pings(lab, "host3", target, "other")
        assert pings(lab, "host1", OTHER, "t-web")
        assert pings(lab, "host1", "10.5.4.0")


@pytest.mark.long
@pytest.mark.parametrize("backend", ["vxlan", "host-gw"])
def test_the_tasks_work_and_only_flannels_range_reaches_the_containers(lab, backend):
    with on_flannel(lab, backend):
        if backend == "host-gw":
            lab.drop("host1", "udp", 8472, "host2")
        assert found(lab, "preflight") == []
        assert GREEN in policies.deploy(lab, [{"to": {"name": "t-db"}, "allow": ALLOW}], *TWO).ok().out
        assert lab.deploy(*TWO).out == NOTHING_TO_DO
        for host, name in (("host1", "t-web"), ("host2", "t-db"), ("host2", "t-open")):
            swarms.run(lab, host, name)
        swarms.run(lab, "host1", "t-elsewhere", "")
        serve(lab, "host2", "t-db")
        db, open_ = (address(lab, "host2", name) for name in ("t-db", "t-open"))
        assert wrong(lab, "host1", "", [(db, "tcp", 81, False), (db, "tcp", 82, True)]) == []
        assert wrong(lab, "host3", "other", [(db, "tcp", 82, False), (open_, "icmp", 0, True)]) == []
        assert wrong(lab, "host1", "t-elsewhere", [(OTHER, "icmp", 0, True), (open_, "icmp", 0, False)]) == []

        count = "nft add table t; nft add chain t c '{ type filter hook input priority 0; }'"
        lab.do("host3", f"{count}; nft add rule t c udp dport 8472 udp length 72 counter")
        lab.undo.append(lambda: lab.do("host3", "nft delete table t"))
        for sender in ("t-web", "t-elsewhere"):
            lab.do("host1", inside(sender) + python(FRAME, lab.hosts[2].address))
        assert "packets 1 " in lab.do("host3", "nft list table t")

        assert found(lab, "doctor") == []
        assert "10.5.0.0/16, over flannel; on 2 of its subnets" in lab.fab("status", *TWO).ok().out
        assert json.loads(lab.fab("check", "--json", "-", *TWO).ok().out)["healthy"]
        assert "the packet arrives in both directions" in lab.fab("trace", "t-web", "t-open", *TWO).ok().out


@pytest.mark.long
def test_doctor_sees_what_happens_to_flannel_and_its_remedies_work(lab):
    with on_flannel(lab):
        assert GREEN in lab.deploy(*TWO).ok().out
        lab.do("host2", "systemctl stop flanneld")
        assert found(lab, "doctor") == [("flannel.daemon", "host2")]
        assert "flanneld does not run" in lab.fab("status", *TWO).out
        lab.do("host2", f"{flannel.START}ip route delete 10.5.17.0/24")
        assert found(lab, "doctor") == [("flannel.route", "host2")]
        assert "flannel has no route to the subnet of host1" in lab.fab("validate-overlay", *TWO).out

        flannel.run(lab, LEASES | {"host2": 9})
        assert found(lab, "doctor") == [("flannel.lease", "host2")]
        assert "slice 10.5.4.0/24, and flannel gives 10.5.9.0/24" in lab.deploy(*TWO).said
        lab.fab("remove-host", "host2", "--disconnect", "--yes", *TWO).ok()
        assert GREEN in lab.fab("add-host", "host2", "--yes", *TWO).ok().out
        flannel.run(lab, LEASES)
        assert GREEN in lab.deploy("--replace-network", *TWO).ok().out
        assert found(lab, "doctor") == []


@pytest.mark.long
def test_preflight_refuses_what_does_not_fit_flannel(lab):
    with on_flannel(lab):
        assert found(lab, "preflight", "-H", "host1,host3") == [("flannel.subnet", "host3")]
        lab.do("host2", f"printf 'FLANNEL_SUBNET=$(reboot)\\033[2J' > {flannel.FILE}")
        assert "does not have one IPv4 range" in lab.deploy(*TWO).said
        lab.do("host2", f"rm {flannel.FILE}")
        refused = lab.deploy(*TWO)
        assert (refused.status, "host2: flanneld has given it no subnet" in refused.said) == (4, True)
        assert GREEN in lab.deploy("--mode", "vxlan", *TWO).ok().out
        assert lab.deploy(*TWO).out == NOTHING_TO_DO
        assert pings(lab, "host1", OTHER)
