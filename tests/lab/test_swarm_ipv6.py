"""An existing swarm on IPv6 addresses, whose hosts ssh reaches by IPv4."""

from __future__ import annotations

import json

import pytest
from tests.lab import swarms
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO

from overweave.network.driver.overhead import compute_engine_overhead

pytestmark = [pytest.mark.lab, pytest.mark.long]
ADDRESSES = {f"host{number}": f"fd00:96::1{number}" for number in (1, 2, 3)}
LISTEN = "--listen-addr '[::]:2377'"
MTU = 1430
"""The hosts' 1500, less the 70 bytes of VXLAN over IPv6."""
PING_HEADERS = 28


@pytest.fixture
def swarm(tmp_path):
    with swarms.create_swarm_bed("28", tmp_path) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"swarm": {"managers": 1}})
        for name, address in ADDRESSES.items():
            bed.do(name, f"ip -6 address add {address}/64 dev eth0 nodad")
        swarms.init_swarm(bed, LISTEN, ADDRESSES["host1"])
        for name in ("host2", "host3"):
            swarms.join_swarm(bed, name, f"{LISTEN} --advertise-addr {ADDRESSES[name]}")
        yield bed


def test_ipv6_swarm_deploys_with_reduced_mtu_and_doctor_flags_ingress_mtu(swarm):
    assert ALL_PAIRS_GREEN in swarm.deploy().ok().out
    assert swarm.deploy().ok().out.startswith(NOTHING_TO_DO)

    for name, container in (("host1", "c1"), ("host2", "c2")):
        swarms.run_idle_container(swarm, name, container)
        assert int(swarm.do(name, f"docker exec {container} cat /sys/class/net/eth0/mtu")) == MTU
    swarm.do("host1", f"docker exec c1 ping -c 1 -w 30 -s {MTU - PING_HEADERS} c2")

    status = swarm.fab("status").ok().out
    assert [address for address in ADDRESSES.values() if address not in status] == [], status
    swarm.fab("trace", "c1", "c2").ok()

    # The swarm came with an ingress network of the engines' own size.
    healthy = json.loads(swarm.fab("doctor", "--json", "-").ok().out)
    version = swarm.do("host1", "docker version --format '{{.Server.Version}}'")
    if compute_engine_overhead(version, over_ipv6=True) == 1500 - MTU:
        assert healthy["findings"] == []
        return
    (warning,) = healthy["findings"]
    assert warning["seen"].startswith("containers on ingress have the MTU 1450, which is 20 bytes too much")
    swarms.remove_ingress(swarm)
    swarm.do("host1", warning["fix"].split("`")[-2])
    assert "nothing found" in swarm.fab("doctor").ok().out


def test_published_ipv6_port_answered_by_docker_itself_counts_as_untested_not_failed(swarm):
    swarm.deploy().ok()
    port = "published=8081,target=80,mode=host"
    swarm.do("host1", f"docker service create -q --name web -p {port} {swarm.image} httpd -f -p 80")
    ran = swarm.fab("prove-services", "--service", "web", "--allow-unchecked", "--json", "-")
    assert ran.status == 1, "nothing was proven"
    assert (json.loads(ran.out)["red"], json.loads(ran.out)["not_checked"]) == (0, 3)
    assert "over IPv6 the engine answers in the task's place" in ran.out
