"""A host is emptied, rebooted and filled again, or removed, while a client calls."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

PASSWORD = "correct-horse-battery"
SHOP = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"], environment: {PASSWORD: "${PASSWORD:?}"}}
  seed: {<<: *server, command: "true"}
  web:
    build: web
    command: httpd -f -h /www
    stop_signal: KILL
    volumes: ["./conf:/conf:ro"]
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, retries: 30}
  client:
    <<: *server
    command: >
      sh -c 'while sleep 0.1; do for server in $$(nslookup -type=a web. | sed -n "3,\\$$s/^Address: //p"); do
      wget -qT 3 -O- $$server 2> /dev/null && continue 2; done; echo lost; done'
    depends_on: {web: {condition: service_healthy}}
volumes: {data: }
"""
)
FILES = {
    "compose.yaml": SHOP,
    ".env": f"PASSWORD={PASSWORD}\n",
    "conf/a": "settings",
    "web/Dockerfile": "FROM IMAGE\nCOPY index.html /www/\n",
    "web/index.html": "served\n",
}


@pytest.mark.parametrize("backend", ["routed", "swarm"])
def test_host_is_drained_rebooted_filled_again_and_removed(tmp_path, backend):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, third = Project(bed, "shop"), str(bed.hosts[2].address)
        shop.write(FILES)
        shop.up(f"--backend={backend}", *shop.place(db=3, web=3, seed=3)).ok()
        shop.on(3, "docker exec shop-db-1 sh -c 'echo row > /www/row'")
        before = len(shop.on(1, "docker logs shop-client-1").split())

        def run(*words):
            """Run a task where the project's files are not."""
            return bed.run(*words, *shop.hosts, "--yes")

        assert f"overweave drain {third} --move-data" in run("remove-host", third).said
        assert "`--move-data shop/db`" in run("drain", third).said
        assert "--undo --move-data` brings its services back" in run("drain", third, "--move-data").ok().out
        assert shop.list_containers().keys() == {"client@1", "db@2", "web@2"}
        assert shop.on(2, "docker exec shop-db-1 cat /www/row; cat conf/a") == "row\nsettings"
        assert "which is drained" in shop.up(*shop.place(web=23)).said

        with ThreadPoolExecutor() as pool:
            maintenance = pool.submit(run, "runbook.maintain-host", third, "--move-data", "shop/db")
            # A lab host that reboots stays off.
            wait_for(lambda: maintenance.done() or not bed.hosts[2].running, 150, "the reboot")
            drill.power_on_hosts(bed.hosts[2:])
        assert "step 3 of 4, reboot" in maintenance.result().ok().err
        assert shop.list_containers().keys() == {"client@1", "db@3", "web@3"}
        assert {*shop.on(1, "docker logs shop-client-1").split()[before:]} == {"served"}
        status = json.loads(bed.run("status", *shop.hosts, "--json").out)
        assert (status["projects"][0]["data"], status["drained"]) == ({"volume:shop_data": [third]}, [])

        assert "overweave down -p shop" in run("destroy-overlay").said
        shop.fab("down", "--yes").ok()
        assert (
            f"The data of shop stays on {third}, and no other host has it"
            in run("remove-host", third).ok().out
        )
        shop.on(3, f"! grep -r {PASSWORD} /srv; grep -q row /var/lib/docker/volumes/shop_data/_data/row")
