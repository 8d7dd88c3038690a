"""An address moves to another host after two containers on one host have talked. The engine of that host
keeps expecting it there, whether or not a store was lost or a host has rebooted meanwhile."""

from __future__ import annotations

import pytest

from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]


def start_container(bed, host, name, address):
    image = bed.wanted()["images"]["probe"]
    bed.do(host, f"docker run -d --name {name} --network overweave --ip {address} {image} sleep 9999")
    bed.undo.append(lambda: bed.do(host, f"docker rm -f {name} 2> /dev/null || :"))


def can_client_ping(bed, address):
    return bed.lab.host("host3").run(("docker", "exec", "client", "ping", "-c", "1", "-W", "2", address)).ok


def ping_and_remove_server(bed, client, server):
    start_container(bed, "host3", "client", client)
    start_container(bed, "host3", "server", server)
    assert can_client_ping(bed, server)
    wait_for(lambda: f"Key:{server} " in bed.do("host3", "journalctl -u docker"), 30, "the engine's lookup")
    bed.do("host3", "docker rm -f server")


def test_one_repair_keeps_container_ip_reachable_when_it_moves_to_yet_another_host(deployed):
    address = "10.211.61.2"
    ping_and_remove_server(deployed, "10.211.61.1", address)
    start_container(deployed, "host2", "server", address)
    found = deployed.fab("doctor")
    assert (found.status, can_client_ping(deployed, address)) == (1, False)

    deployed.fab("repair").ok()
    wait_for(lambda: can_client_ping(deployed, address), 30, "the server on host2")
    deployed.do("host2", "docker rm -f server")
    start_container(deployed, "host1", "server", address)
    wait_for(lambda: can_client_ping(deployed, address), 30, "the server on host1")
    assert f"host3: its engine still expects {address} (overweave) on host3" in found.out
    assert address not in deployed.fab("doctor").ok().out


def test_repair_after_container_removal_keeps_its_ip_reachable_when_reused_elsewhere(deployed):
    address = "10.211.62.2"
    ping_and_remove_server(deployed, "10.211.62.1", address)
    deployed.fab("repair").ok()
    start_container(deployed, "host2", "server", address)
    wait_for(lambda: can_client_ping(deployed, address), 30, "the server on host2")
