"""A project's life with Docker 28 on Debian 11 and 12, whose other programs are as old as those of Ubuntu
22.04 and RHEL 9."""

from __future__ import annotations

import shutil

import pytest
from tests.lab import birds, swarms, variety
from tests.lab.bed import open_bed
from tests.lab.projects import PLUGIN, SERVER, Project
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.test_conformance import is_monitor_healthy
from tests.lab.test_patching import maintain_host
from tests.lab.test_upgrade import BUNDLE_PATH, INSTALL, PROGRAMS, bundle_engine_programs

from overweave.lab import rsync_builds
from overweave.lab.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

ENGINES = {"20.10-etcd": "3.2.7", "20.10-consul": "3.2.3"}
"""Each with the rsync of its Debian release."""
SHOP = (
    SERVER
    + """\
services:
  db:
    <<: *server
    restart: always
    volumes: ["data:/www", "/mnt/files:/files"]
    healthcheck: {test: ls /www, interval: 1s, retries: 30}
  web: {<<: *server, restart: always, volumes: ["./www:/www:ro"], depends_on: [db]}
volumes: {data: }
"""
)
WRITE = "echo $0 | tee -a /www/rows >> /files/rows; truncate -s +1M /www/holes; ln -f /www/rows /www/link"


@pytest.fixture
def old_hosts(tmp_path):
    programs = bundle_engine_programs(tmp_path / "docker28", (*PROGRAMS, PLUGIN.removeprefix("/usr/")))
    debian_12, debian_11 = ENGINES
    lab = create_fresh_lab(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", [debian_12, debian_11, debian_11])
    with open_bed(lab, tmp_path) as bed:
        with open(bed.wanted()["images"]["archives"][bed.image], "rb") as archive:
            image = archive.read()
        for host in bed.hosts:
            shutil.copytree(programs, f"/proc/{host.pid}/root{BUNDLE_PATH}")
            assert bed.do(host.name, f"{INSTALL}; docker version -f {{{{.Server.Version}}}}").startswith(
                "28."
            )
            assert host.run(("docker", "load"), stdin=image).ok
        variety.name_by_address(bed)
        yield bed


def install_rsync(bed):
    for host in bed.hosts:
        archives = rsync_builds.ensure_build(ENGINES[host.engine], print).archives
        birds.upload_folder(bed, host.name, archives, "/root/archives")
        bed.do(host.name, "cd /root/archives; dpkg --install libpopt0_* rsync_*")


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_project_is_deployed_moved_and_drained_with_old_programs(old_hosts, backend):
    shop, rows = Project(old_hosts, "shop", "ops"), []
    shop.write({"compose.yaml": SHOP, "www/index.html": "served"})
    shop.up(f"--backend={backend}", "--encrypt", "--monitor", *shop.place(web=2, db=3)).ok()

    def write_row(number):
        rows.append(f"row{len(rows)}")
        shop.on(number, f"docker exec shop-db-1 sh -c '{WRITE}' {rows[-1]}")
        assert shop.on(2, "docker exec shop-web-1 wget -qO- db/link").split() == rows
        assert shop.on(number, "cat /mnt/files/rows").split() == rows

    def move_to(number):
        moved = shop.up("--move-data", *shop.place(db=number)).ok()
        write_row(number)
        return moved.out + moved.err

    write_row(3)
    assert ["rsync" in move_to(number) for number in (1, 3)] == [True, True]
    install_rsync(old_hosts)
    assert ["while it is in use" in move_to(number) for number in (1, 3, 2, 3)] == [True] * 4

    maintain_host(shop, old_hosts.hosts[2], "--move-data", "--run", "touch /root/patched").ok()
    shop.on(3, "[ -e /root/patched ]")
    write_row(3)
    for words in (("data", "--prune", "--yes"), ("status",), ("doctor",), ("check",)):
        old_hosts.run(*words, *shop.hosts).ok()
    wait_for(lambda: all(map(is_monitor_healthy, old_hosts.hosts)), 90, "healthy monitors")
