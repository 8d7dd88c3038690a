"""A subnet takes as many containers as `up` lets through, and one more is refused beforehand."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed

pytestmark = pytest.mark.lab

COMPOSE = """\
services:
  web: {image: IMAGE, command: sleep 1d, stop_signal: KILL, scale: REPLICAS}
networks: {default: {ipam: {config: [{subnet: 172.28.0.0/28}]}}}
"""


def test_swarm_subnet_is_filled_to_its_last_address_and_no_further(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        site = Project(bed, "site")

        def start(replicas):
            site.write({"compose.yaml": COMPOSE.replace("REPLICAS", str(replicas))})
            return site.up("--backend=swarm")

        refusal = "172.28.0.0/28 has 13 addresses, and 14 are needed (8 for containers, 6 for 3 hosts)"
        assert refusal in " ".join(start(8).err.split())
        assert not site.list_containers()
        start(7).ok()
        with site.expect_restarts():
            assert refusal in " ".join(start(8).err.split())
