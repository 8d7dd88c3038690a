"""The causes that lie in a host's own settings, or in a network's past."""

from __future__ import annotations

import json

import pytest
from tests.lab.marks import CURRENT
from tests.lab.remedies import list_errors
from tests.lab.swarms import create_swarm_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab


@pytest.fixture(params=["swarm", "routed"])
def bed(tmp_path, request):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"backend": request.param})
        yield bed


def check(bed):
    return json.loads(bed.fab("check", "--json", "-", seconds=600).out)


def test_check_names_a_replaced_subnet_a_closed_input_and_another_storage_driver(bed):
    run = "docker run -d --restart always --stop-signal KILL --network overweave"
    bed.fab("deploy-overlay", "--yes", seconds=600).ok()
    bed.do("host1", f"{run} --name web -p 8080:80 {bed.image} httpd -f -h /etc")
    old = bed.do("host1", "docker inspect -f '{{.NetworkSettings.Networks.overweave.IPAddress}}' web").strip()
    calls = f"while sleep 0.5; do timeout 1 wget -qO- {old}/hostname; done"
    bed.do("host2", f"{run} --name client {bed.image} sh -c '{calls}'")
    wanted = bed.wanted()
    wanted["network"] = wanted.get("network", {}) | {"subnet": "10.77.0.0/16"}
    bed.write(bed.inventory.name, wanted)
    # An overlay in use is not replaced.
    moved_by_hand = {"host1": "web", "host2": "client"} if wanted["backend"] == "swarm" else {}
    for host, name in moved_by_hand.items():
        bed.do(host, f"docker network disconnect overweave {name}")
    bed.fab("deploy-overlay", "--replace-network", "--yes", seconds=600).ok()
    for host, name in moved_by_hand.items():
        bed.do(host, f"docker network connect overweave {name}")
    assert [found["seen"] for found in list_errors(check(bed))] == [
        f"client keeps calling {old}:80, which no container has"
    ]
    bed.do("host2", "docker rm -f client")

    bed.write(bed.inventory.name, wanted | {"check": {"egress": f"{bed.hosts[0].address}:8080"}})
    passing = ("-i lo", "-i eth0", "-m conntrack --ctstate ESTABLISHED")
    bed.do("host1", "".join(f"iptables -A INPUT {rule} -j ACCEPT; " for rule in passing))
    bed.do("host1", "iptables -P INPUT DROP")
    closed = bed.fab("check", seconds=600)
    print(closed.out)
    assert "cause: unknown" not in " ".join(closed.out.split())
    assert "policy" in closed.out.partition("cause")[2]
    bed.do("host1", "iptables -P INPUT ACCEPT; iptables -F INPUT")
    bed.write(bed.inventory.name, wanted)

    former = bed.do("host1", "docker info -f '{{.Driver}}'").strip()
    is_containerds = former == "overlayfs"
    setting = (
        '"features": {"containerd-snapshotter": true}' if is_containerds else f'"storage-driver": "{former}"'
    )
    switch = "echo '{%s}' > /etc/docker/daemon.json; systemctl restart docker"
    bed.do("host1", switch % '"storage-driver": "vfs"')
    first = list_errors(check(bed))[0]
    assert (first["check"], f"`{setting}`" in first["fix"]) == ("engine.hidden", True)
    bed.do("host1", switch % setting)
    wait_for(lambda: check(bed)["healthy"], 180, "a healthy fleet")


def test_host_that_returns_gets_the_smaller_mtu_that_it_has_missed(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path) as bed:
        wanted = bed.wanted() | {"backend": "routed"}
        bed.write(bed.inventory.name, wanted)
        bed.fab("deploy-overlay", "--yes", seconds=600).ok()
        bed.do("host1", "tc qdisc add dev eth0 root pfifo limit 0")
        bed.fab("remove-host", "host1", "--dead", "--yes", seconds=600).ok()
        others = {name: host for name, host in wanted["hosts"].items() if name != "host1"}
        bed.write(bed.inventory.name, wanted | {"hosts": others})
        bed.fab("deploy-overlay", "--mtu=1400", "--replace-network", "--yes", seconds=600).ok()
        bed.do("host1", "tc qdisc delete dev eth0 root")
        bed.write(bed.inventory.name, wanted)
        bed.fab("add-host", "host1", "--replace-network", "--yes", seconds=600).ok()
        mtus = [bed.do(host.name, "cat /sys/class/net/ow-bridge/mtu") for host in bed.hosts]
        assert mtus == ["1350\n"] * 3
