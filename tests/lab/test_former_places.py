"""An address moves to another host after two containers on one host have talked. The engine of that host
keeps expecting it there, whether or not a store was lost or a host has rebooted meanwhile."""

from __future__ import annotations

import pytest

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]


def start(bed, host, name, address):
    image = bed.wanted()["images"]["probe"]
    bed.do(host, f"docker run -d --name {name} --network overweave --ip {address} {image} sleep 9999")
    bed.undo.append(lambda: bed.do(host, f"docker rm -f {name} 2> /dev/null || :"))


def reaches(bed, address):
    return bed.lab.host("host3").run(("docker", "exec", "client", "ping", "-c", "1", "-W", "2", address)).ok


def talk_and_remove(bed, client, server):
    start(bed, "host3", "client", client)
    start(bed, "host3", "server", server)
    assert reaches(bed, server)
    wait_for(lambda: f"Key:{server} " in bed.do("host3", "journalctl -u docker"), 30, "the engine's lookup")
    bed.do("host3", "docker rm -f server")


def test_one_repair_helps_wherever_the_address_goes_later(deployed):
    address = "10.211.61.2"
    talk_and_remove(deployed, "10.211.61.1", address)
    start(deployed, "host2", "server", address)
    found = deployed.fab("doctor")
    assert (found.status, reaches(deployed, address)) == (1, False)

    deployed.fab("repair").ok()
    wait_for(lambda: reaches(deployed, address), 30, "the server on host2")
    deployed.do("host2", "docker rm -f server")
    start(deployed, "host1", "server", address)
    wait_for(lambda: reaches(deployed, address), 30, "the server on host1")
    assert f"host3: its engine still expects {address} (overweave) on host3" in found.out
    assert address not in deployed.fab("doctor").ok().out


def test_a_repair_before_the_address_is_used_again_prevents_the_fault(deployed):
    address = "10.211.62.2"
    talk_and_remove(deployed, "10.211.62.1", address)
    deployed.fab("repair").ok()
    start(deployed, "host2", "server", address)
    wait_for(lambda: reaches(deployed, address), 30, "the server on host2")
