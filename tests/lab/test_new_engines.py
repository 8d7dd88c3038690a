"""The daily work beside older engines, the upgrade to a newer one, and namespaces that lie elsewhere."""

from __future__ import annotations

import json
import shutil
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.harness.engines import ENGINE_FOLDER
from tests.lab import swarms, variety
from tests.lab.bed import open_bed
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.overlays import enter_overlay, list_overlay_namespaces, read_network_id
from tests.lab.projects import SERVER, Project
from tests.lab.slot import SLOT

from overweave.lab import Lab

pytestmark = pytest.mark.lab
needs_folder = pytest.mark.skipif(
    not ENGINE_FOLDER, reason="it needs a newer engine in OVERWEAVE_TEST_ENGINE"
)
SHOP = {
    "compose.yaml": SERVER
    + """\
services:
  web: {<<: *server, restart: always, ports: ["8080:80"], volumes: ["./www:/www:ro"]}
  api: {<<: *server, restart: always, volumes: ["./www:/www:ro"]}
  db: {<<: *server, restart: always, volumes: ["./www:/www:ro", "rows:/rows"]}
volumes: {rows: {}}
""",
    "www/index.html": "open\n",
}
INSTALL = """\
systemctl stop docker.socket docker
for new in /opt/new/*; do ! old=$(command -v "${new##*/}") || cp --remove-destination "$new" "$old"; done
systemctl start docker"""
VERSION = "docker version -f {{.Server.Version}}"
NETWORK = read_network_id("overweave")


@contextmanager
def start_shop(engines, backend, folder):
    """Yield a project that runs across new hosts with exactly these engines."""
    with open_bed(Lab.up(f"s{SLOT}", subnet=f"{swarms.LAN}.0/24", engines=engines), folder) as bed:
        archive = Path(bed.wanted()["images"]["archives"][bed.image]).read_bytes()
        assert all(host.run(("docker", "load"), stdin=archive).ok for host in bed.hosts)
        variety.name_by_address(bed)
        shop = Project(bed, "shop")
        shop.write(SHOP)
        assert (
            ALL_PAIRS_GREEN in bed.run("deploy-overlay", *shop.hosts, "--backend", backend, "--yes").ok().out
        )
        shop.up(*shop.place(web=1, api=2, db=3)).ok()
        yield shop


def list_doctor_findings(bed, *hosts):
    report = json.loads(bed.run("doctor", "--json", *hosts).out)
    return [(f["check"], f["host"]) for f in report["findings"] if f["severity"] != "note"]


def assert_works(shop):
    for number, source, target in ((1, "web", "api"), (2, "api", "db"), (3, "db", "web")):
        assert shop.on(number, f"docker exec shop-{source}-1 wget -qO- -T 5 http://{target}") == "open\n"
    shop.bed.run("check", *shop.hosts).ok()
    assert "left out" not in shop.bed.run("trace", "shop-web-1", "shop-db-1", *shop.hosts).ok().out
    assert list_doctor_findings(shop.bed, *shop.hosts) == []


@needs_folder
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_project_runs_and_is_repaired_beside_older_engines(backend, tmp_path):
    with start_shop([str(ENGINE_FOLDER), "28", "26"], backend, tmp_path) as shop:
        assert_works(shop)
        if backend == "swarm":
            bridge = f"{enter_overlay(NETWORK)} bridge fdb"
            wrong = f"{bridge} replace $mac dev vxlan0 dst {swarms.LAN}.99 self permanent"
            macs = f"{bridge} show | awk '/dst {swarms.LAN}.13 / {{print $1}}'"
            shop.on(1, f"for mac in $({macs}); do {wrong}; done")
            assert ("rows.vtep", shop.bed.hosts[0].address) in list_doctor_findings(shop.bed, *shop.hosts)
            assert shop.bed.run("check", *shop.hosts).status == 1
            shop.bed.run("repair", "--yes", *shop.hosts).ok()
        shop.write(
            {"compose.yaml": SHOP["compose.yaml"].replace("stop_signal", "environment: [V=2]\n  stop_signal")}
        )
        shop.up().ok()
        shop.fab("rollback", "--yes").ok()
        assert_works(shop)


@needs_folder
@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_project_survives_the_upgrade_from_28(backend, tmp_path):
    with start_shop(["28"], backend, tmp_path) as shop:
        bed = shop.bed
        shop.on(3, "docker exec shop-db-1 sh -c 'echo row > /rows/1'")
        for host in bed.hosts:
            shutil.copytree(ENGINE_FOLDER, f"/proc/{host.pid}/root/opt/new")
        version = bed.do("host1", "/opt/new/dockerd --version").split()[2].rstrip(",")
        bed.run("runbook.engine-upgrade", "--to", version, "--by", INSTALL, "--yes", *shop.hosts).ok()
        assert [bed.do(host.name, VERSION).strip() for host in bed.hosts] == [version] * 3
        assert_works(shop)
        assert shop.on(3, "docker exec shop-db-1 cat /rows/1") == "row\n"
        with shop.expect_restarts():
            shop.up().ok()


@on_current
def test_namespace_is_found_where_it_was_moved_and_turns_nothing_red_where_it_is_hidden(deployed):
    bed, elsewhere = deployed, "/run/elsewhere"
    for host, name in (("host1", "web"), ("host2", "db")):
        swarms.run_idle_container(bed, host, name)
    space = bed.do("host2", list_overlay_namespaces(NETWORK)).split()[-1]
    holder = "systemd-run --quiet --unit=holder nsenter --net"
    bed.do("host2", f"touch {elsewhere}; mount --bind {space} {elsewhere}; {holder}={space} sleep 999")
    try:
        bed.do("host2", f"until pgrep -fx 'sleep 999'; do sleep 0.1; done; umount -l {space}")
        assert "not checked" not in bed.fab("validate-overlay").ok().out
        assert "left out" not in bed.fab("trace", "web", "db").ok().out

        bed.do("host2", f"umount -l {elsewhere}")
        unseen = (
            f"does not find the namespace of network overweave on Docker {bed.do('host2', VERSION).strip()}"
        )
        for words in (("validate-overlay",), ("check",), ("doctor",), ("trace", "web", "db")):
            assert unseen in " ".join(bed.fab(*words).ok().out.split())
    finally:
        bed.do("host2", f"mount --bind /proc/$(systemctl show -P MainPID holder)/ns/net {space}")
        bed.do("host2", f"systemctl stop holder; umount -l {elsewhere} || :; rm {elsewhere}; docker rm -f db")
        bed.do("host1", "docker rm -f web")
