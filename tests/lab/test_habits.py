"""A user of Compose, with hosts named by address and no inventory."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import Project, create_project_bed
from tests.lab.test_proxy import await_status, read_page_files
from tests.lab.traefik import ensure_traefik

from overweave.lab.program_image import create_program_image

pytestmark = pytest.mark.lab

SERVER = """image: IMAGE
    command: sh -c 'echo shop > /etc/index.html; exec httpd -f -h /etc'
    stop_signal: KILL"""


def test_first_start_behind_traefik_takes_one_up_for_each_project(tmp_path):
    edge_file, shop_file, _ = read_page_files()
    with create_project_bed(CURRENT, tmp_path) as bed:
        create_program_image(bed.hosts[0], ensure_traefik(3), bed.image, "traefik:v3")
        edge, shop = Project(bed, "edge"), Project(bed, "shop")
        edge.write({"compose.yaml": edge_file})
        shop.write({"compose.yaml": shop_file.replace("image: traefik/whoami", SERVER)})

        edge.type("up", *edge.hosts, "--fleet-socket", "proxy", "--dry-run").ok()
        assert "proxy" not in bed.do("host1", "docker network ls")
        first = edge.type("up", *edge.hosts, "--fleet-socket", "proxy").ok()
        second = shop.type("up", *shop.hosts, *shop.place(web=23)).ok()
        await_status(bed, "shop", 200)
        assert bed.do("host1", "docker network inspect -f '{{.Scope}}' proxy").strip() == "swarm"
        assert "warning" not in first.err + second.err
        with edge.expect_restarts():
            assert "nothing to do" in edge.type("up", *edge.hosts).ok().out
