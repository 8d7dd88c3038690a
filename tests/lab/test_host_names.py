"""A broker that files its data under its host name finds it after Overweave has replaced its container."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

pytestmark = pytest.mark.lab

BROKER = (
    SERVER
    + """\
services:
  mq:
    <<: *server
    command: [sh, -c, 'mkdir -p /data/node@$$(hostname); cd /data/node@$$(hostname); exec httpd -f']
    init: true
    volumes: ["mq:/data", "./mq.conf:/mq.conf:ro"]
    healthcheck: {test: "true", interval: 1s}
volumes: {mq: {}}
"""
)
EXEC = "docker exec $(docker ps -qf label=com.docker.compose.service=mq) sh -c"


def test_store_is_found_after_a_move_an_edit_and_a_drain(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Project(bed, "shop")

        def read_queue(number):
            return shop.on(number, f"{EXEC} 'wget -qO- $(hostname)/queue; ls /data | wc -l'").split()

        shop.write({"compose.yaml": BROKER, "mq.conf": "one"})
        shop.up(*shop.place(mq=1)).ok()
        shop.on(1, f"{EXEC} 'echo order > /data/node@$(hostname)/queue'")

        shop.up(*shop.place(mq=2), "--move-data", "mq").ok()
        assert read_queue(2) == ["order", "1"]
        before = shop.list_containers()
        shop.up().ok()
        assert shop.list_containers() == before

        shop.write({"mq.conf": "two"})
        shop.up().ok()
        assert shop.list_containers() != before
        assert read_queue(2) == ["order", "1"]

        second, third = (str(host.address) for host in bed.hosts[1:3])
        bed.run("drain", second, "--to", third, "--move-data", "mq", *shop.hosts, "--yes").ok()
        assert read_queue(3) == ["order", "1"]
