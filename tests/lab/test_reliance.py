"""What a project relies on survives its take-over and its spread, and the verdict is about the project."""

from __future__ import annotations

import re
import shlex
import socket
from ipaddress import IPv4Address, IPv4Network

import pytest
from tests.lab import drill, variety
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project
from tests.lab.swarms import create_swarm_bed
from tests.lab.test_take_over import write_on_host

from overweave.agent.linux.namespaces import enter_namespace

pytestmark = pytest.mark.lab

SHOP = (
    SERVER
    + """\
services:
  nginx-proxy: {<<: *server, command: sleep 1d, volumes: ["/var/run/docker.sock:/tmp/docker.sock:ro"]}
  web: {<<: *server, command: sleep 1d, environment: {VIRTUAL_HOST: shop.test, PROXIES: 172.16.0.0/12}}
  queue: {<<: *server, command: sleep 1d}
"""
)


def join_group(shop, service):
    """Return a socket with which a service's container is in a multicast group."""
    own = shop.on(1, f"docker inspect -f '{{{{.State.Pid}}}}' shop-{service}-1").strip()
    with enter_namespace(f"/proc/{shop.bed.hosts[0].pid}/root/proc/{own}/ns/net"):
        listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    listener.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton("239.6.7.8") + bytes(4))
    return listener


def list_words(ran):
    return " ".join(f"{ran.out} {ran.err}".split())


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_project_keeps_what_it_relies_on_and_is_red_without_its_queue(tmp_path, backend):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        variety.name_by_address(bed)
        shop, second = Project(bed, "shop"), bed.hosts[1]
        shop.write({"compose.yaml": SHOP})
        write_on_host(bed, "/opt/shop", {"compose.yaml": SHOP})
        shop.on(1, "cd /opt/shop; docker compose up -d")
        with join_group(shop, "web"), join_group(shop, "queue"):
            refused = shop.up()
            assert (refused.status, "multicast group 239.6.7.8" in refused.said) == (4, True), refused
            way = "--drop-settings" if backend == "swarm" else "--backend=routed"
            said = list_words(shop.up(way, "--spread", seconds=600).ok())
        assert shop.list_containers().keys() == {"nginx-proxy@1", "web@1", "queue@2"}
        assert f"or of {second.address} (queue runs only there)" in said
        address = shop.on(1, "docker exec shop-nginx-proxy-1 hostname -i").split()[0]
        assert IPv4Address(address) in IPv4Network("172.16.0.0/12")
        assert "nginx-proxy reads its VIRTUAL_HOST" in shop.up(*shop.place(web=2)).said

        drill.power_off_hosts([second])
        assert "add --skip-unreachable" in shop.up().said
        skipping = shop.up("--skip-unreachable")
        said = list_words(skipping)
        assert (skipping.status, "queue of project shop runs nowhere" in said) == (1, True), skipping
        shop.type(*shlex.split(re.findall("`overweave (up [^`]*--place .*?)`", said)[0]), "--yes").ok()
        assert "(nginx-proxy, queue, web run only there)" in list_words(shop.fab("check"))
