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
        way_back = f"overweave drain {third} --undo --move-data {' '.join(shop.hosts)}"
        assert f"`{way_back}` brings its services back" in run("drain", third, "--move-data").ok().out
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
        removed = run("remove-host", third).ok().out
        assert removed.count(f"The data of shop stays on {third}, and no other host has it") == 1
        shop.on(3, f"! grep -r {PASSWORD} /srv; grep -q row /var/lib/docker/volumes/shop_data/_data/row")


TIED = (
    SERVER
    + """\
services:
  db: {<<: *server, volumes: ["data:/www"]}
  api: {<<: *server, tmpfs: /www, ports: ["8080:80"]}
  web:
    <<: *server
    tmpfs: /www
    extra_hosts: ["host.docker.internal:host-gateway"]
    environment: {API: "host.docker.internal:8080"}
volumes: {data: }
"""
)
SAVER = (
    SERVER + "services: {saver: {<<: *server, tmpfs: /www, volumes: ['/var/lib/docker/volumes:/source:ro']}}"
)


def test_port_stays_with_its_caller_and_a_reader_of_all_volumes_is_named(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop, bak, (first, second, _) = Project(bed, "shop"), Project(bed, "bak"), bed.hosts
        shop.write({"compose.yaml": TIED})
        bak.write({"compose.yaml": SAVER})
        shop.up().ok()
        bak.up().ok()
        shop.on(1, "docker exec shop-db-1 touch /www/row; docker exec shop-api-1 sh -c 'echo up > /www/a'")
        call = "docker exec shop-web-1 sh -c 'wget -qO- $API/a'"

        def run(*words):
            return " ".join(bed.run(*words, *shop.hosts).ok().out.split())

        assert "web calls api through port 8080 of its host" in shop.up(*shop.place(web=2)).said
        drain = ("drain", str(first.address), "--to", str(second.address), "--yes")
        drained = run(*drain, "--move-data", "--stay", "saver")
        assert f"bak/saver can read the volume shop_data on {first.address}, and won't see" in drained
        assert "still there: bak/saver, shop/api, shop/web" in drained
        assert drained.count("because it publishes a port") == 1
        assert (shop.list_containers().keys(), shop.on(1, call)) == ({"db@2", "api@1", "web@1"}, "up\n")
        assert "bak-saver-1 sees the old copy of the volume shop_data" in run("check")

        run("data", "-p", "shop", "--prune", "--yes")
        assert "old copy" not in run("check")
        run(*drain, "--move-published")
        assert shop.list_containers().keys() == {"db@2", "api@2", "web@2"}


SITE = (
    SERVER
    + """\
services:
  proxy: {<<: *server, restart: always, ports: ["8080:80"], volumes: ["./www:/www:ro"]}
  uploads: {<<: *server, restart: always, volumes: ["/mnt/media:/www"]}
"""
)
BACKUP = (
    SERVER
    + """\
services:
  backup: {<<: *server, restart: always, volumes: ["/mnt/media:/www:ro"]}
  worker: {<<: *server, restart: unless-stopped, volumes: ["queue:/www"]}
volumes: {queue: }
"""
)


def test_all_hosts_are_patched_in_turn_and_shared_data_moves_with_both_projects(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        site, bak, (first, second, third) = Project(bed, "site"), Project(bed, "bak"), bed.hosts
        site.write({"compose.yaml": SITE, "www/index.html": "served"})
        bak.write({"compose.yaml": BACKUP})
        site.up(*site.place(proxy=1, uploads=2)).ok()
        site.on(2, "echo photo > /mnt/media/photo")
        bak.up(*bak.place(backup=2, worker=2)).ok()
        bak.on(2, "docker exec bak-worker-1 touch /www/job")

        def run(*words):
            return bed.run(*words, *site.hosts, "--yes")

        bak.fab("stop", "worker", "--yes").ok()
        run("drain", second.address, "--to", third.address, "--move-data").ok()
        assert bak.on(3, "docker ps -qf name=worker; docker exec bak-backup-1 cat /www/photo") == "photo\n"
        bak.fab("start", "worker").ok()
        run("drain", second.address, "--undo", "--move-data").ok()
        bak.on(2, "docker exec bak-worker-1 ls /www/job")

        maintain = ("runbook.maintain-host", "all")
        refused = run(*maintain, "--dry-run")
        assert (refused.status, "`--move-data site/uploads`" in refused.said) == (4, True), refused
        planned = run(*maintain, "--dry-run", "--move-data", "--move-published").ok().out
        assert f"proxy no longer answers at {first.address}:8080" in planned
        failed = run(*maintain, "--move-data", "--run", "echo no mirror; exit 7")
        assert ("ended with 7" in failed.err, "no mirror" in failed.err) == (True, True), failed

        def patch_from(step, command, rebooted):
            with ThreadPoolExecutor() as pool:
                words = (
                    *maintain,
                    "--move-data",
                    "--from-step",
                    step,
                    "--run",
                    command,
                    *site.hosts,
                    "--yes",
                )
                maintenance = pool.submit(bed.run, *words, seconds=900)
                for host in rebooted:
                    wait_for(lambda host=host: maintenance.done() or not host.running, 400, "the reboot")
                    assert not host.running, maintenance.result()
                    drill.power_on_hosts([host])
            return maintenance.result()

        # The proxy does not come back with its host.
        note = 'echo "$HOME" >> /root/patched'
        sick = patch_from(
            f"patch:{first.address}", f"{note}; docker update --restart no site-proxy-1", [first]
        )
        assert (sick.status, f"--from-step return:{first.address}" in sick.err) == (1, True), sick
        site.on(2, "[ ! -e /root/patched ]")
        site.fab("start", "proxy").ok()
        patch_from(f"return:{first.address}", note, [second, third]).ok()
        assert [site.on(number, "cat /root/patched") for number in (1, 2, 3)] == ["/root\n"] * 3
        assert {*site.list_containers(), *bak.list_containers()} == {
            "proxy@1",
            "uploads@2",
            "backup@2",
            "worker@2",
        }
        assert bak.on(2, "docker exec bak-backup-1 cat /www/photo") == "photo\n"
