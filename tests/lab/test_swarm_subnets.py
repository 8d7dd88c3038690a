"""A swarm accepts a network whose subnet is taken, and then no container can join that network."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.swarms import create_swarm_bed

pytestmark = pytest.mark.lab

OVERLAY = {"driver": "overlay"}


def test_listed_subnet_is_refused_while_taken_and_is_not_given_to_another_new_network(tmp_path):
    with create_swarm_bed(CURRENT, tmp_path, hosts=2) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"swarm": {"pool": "10.240.0.0/16"}})
        bed.deploy().ok()
        # The swarm's next choice, after that for its ingress network.
        subnet = "10.240.1.0/24"
        networks = {f"app{n}": OVERLAY for n in range(4)} | {"proxy": OVERLAY | {"subnets": [subnet]}}
        bed.write(bed.inventory.name, bed.wanted() | {"networks": networks})

        bed.do("host1", f"docker network create -d overlay --subnet {subnet} theirs")
        refused = bed.fab("apply-networks", "--yes")
        assert f"network proxy can't have {subnet}: the overlay theirs has {subnet}" in refused.err, refused
        assert "proxy" not in bed.do("host1", "docker network ls")

        bed.do("host1", "docker network rm theirs")
        bed.fab("apply-networks", "--yes").ok()
        assert "inet 10.240.1." in bed.do("host2", "docker exec overweave-anchor-proxy-host2 ip address")
