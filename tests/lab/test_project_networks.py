"""What a Compose file written for one host does to a network that spans several."""

from __future__ import annotations

import json

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.agent.model.routed_config import BRIDGE
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SHOP = (
    SERVER
    + """\
services:
  web: {<<: *server, command: httpd -f -h /etc, ports: ["172.29.0.1:81:80"]}
  client: {<<: *server, command: sleep 1d}
networks:
  default: {ipam: {config: [{subnet: 172.29.0.0/16}]}}
"""
)


def test_gateway_port_equal_macs_and_a_lost_bridge_address_are_handled_on_a_routed_fleet(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Project(bed, "shop")
        shop.write({"compose.yaml": SHOP})
        assert "hosts have no address on an overlay" in shop.up("--backend=swarm").said
        ran = shop.up("--backend=routed", *shop.place(web=1, client=12)).ok()
        assert f"only containers on {bed.hosts[0].address} reach the port" in " ".join(ran.out.split())
        shop.on(1, "docker exec shop-client-1 wget -qO- -T 3 172.29.0.1:81/hostname")

        shop.on(2, f"docker run -d --name main --network overweave {bed.image} sleep 1d")
        for bridge, container in (("ow-net1", "shop-client-1"), (BRIDGE, "main")):
            list_addresses = f"ip -4 -o address show dev {bridge} | awk '{{print $4}}'"
            address = shop.on(2, list_addresses)
            shop.on(2, f"ip -4 address flush dev {bridge}")
            wait_for(lambda a=address, c=list_addresses: shop.on(2, c) == a, 20, f"the address of {bridge}")
            shop.on(2, f"docker exec {container} ping -c 1 -w 5 {bed.hosts[1].address}")
        bed.run("check", *shop.hosts).ok()

        for number in (1, 2):
            options = "--name twin --network shop_default --mac-address 02:00:00:00:00:07"
            shop.on(number, f"docker run -d {options} {bed.image} sleep 1d")
        findings = json.loads(bed.run("doctor", *shop.hosts, "--json").out)["findings"]
        assert "endpoints.mac" in [finding["check"] for finding in findings]
