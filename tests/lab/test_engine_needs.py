"""An engine loses what it needs: every task names that first, no change begins, and the printed fix works."""

from __future__ import annotations

import json
import re

import pytest
from tests.lab.marks import CURRENT
from tests.lab.node_certificates import Authority
from tests.lab.projects import Project, create_project_bed, use_containerd_store
from tests.lab.remedies import await_metric, list_errors

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SHOP = """\
x-server: &server {image: IMAGE, init: true, command: httpd -f -h /data, restart: unless-stopped}
services:
  db: {<<: *server, volumes: ["data:/data"]}
  web: {<<: *server, command: httpd -f}
volumes: {data: {}}
"""
RUNNING = "docker ps --format '{{.Names}}' -f name=shop- -f name=plain-"
USE_SMALL_DISK = """\
systemctl stop docker.socket docker; cp -a /var/lib/docker /root/docker
mount -t tmpfs -o nr_inodes=10000 none /var/lib/docker; cp -a /root/docker/. /var/lib/docker
systemctl start docker
"""
USE_OWN_CONTAINERD = """\
systemctl stop docker.socket docker; systemctl mask --now containerd
mkdir -p /etc/systemd/system/docker.service.d; cd /etc/systemd/system/docker.service.d
printf '[Service]\\nExecStart=\\nExecStart=/usr/sbin/dockerd -H fd://\\n' > own.conf
systemctl daemon-reload; systemctl reset-failed docker; systemctl start docker
rm /run/docker/containerd/containerd.pid
"""
"""An engine that runs its own containerd lacks nothing, even if its files are elsewhere."""
FILL_INODES = """\
cd /var/lib/docker/volumes/shop_data/_data && mkdir many && cd many
seq $(stat -f -c %d .) | xargs touch 2> /dev/null || :
"""


class Shop(Project):
    """Its database is on host2, where things break."""

    def begin(self, backend):
        self.write({"compose.yaml": SHOP})
        self.up(f"--backend={backend}", *self.place(db=2, web=13)).ok()
        self.on(2, "docker exec shop-db-1 sh -c 'echo row > /data/row'")

    def tell(self, *words):
        """Run a task that must fail, and return all that it says, in one line."""
        ran = self.type(*words, *self.hosts)
        print(f"$ {' '.join(words)}: {ran.status}\n{ran.out}{ran.err}", flush=True)
        assert ran.status != 0, ran
        said = " ".join(f"{ran.out} {ran.said}".split())
        assert "--dead" not in said
        return said

    def find_first_error(self, task):
        ran = self.type(task, "--json", "-", *self.hosts)
        errors = list_errors(json.loads(ran.out))
        print(f"$ {task}: {ran.status}", *errors, ran.err, sep="\n", flush=True)
        assert (ran.status != 0, "--dead" in ran.out) == (True, False), ran
        return errors[0]

    def fix_as_told(self, said, number=2):
        self.on(number, re.search("`((?:systemctl|mount) [^`]+)`", said)[1])

    def await_row(self):
        """Wait until web reads the database's row from another host, and require a green `check`."""
        read = "timeout 5 docker exec shop-web-1 wget -qO- db/row || :"
        wait_for(lambda: self.on(1, read) == "row\n", 120, "the row")
        wait_for(lambda: self.on(2, "timeout 5 docker exec shop-db-1 cat /data/row || :"), 60, "an exec")
        self.type("check", *self.hosts).ok()


def stop_containerd(shop):
    with shop.expect_restarts():
        shop.on(2, "systemctl stop containerd")
        for task in ("doctor", "check"):
            first = shop.find_first_error(task)
            assert (first["host"], first["seen"]) == (shop.bed.hosts[1].address, "containerd does not run")
        for words in ("status", "repair --yes", "up --yes --force-recreate db", "restart --yes db"):
            said = shop.tell(*words.split())
            assert "containerd does not run" in said
        shop.fix_as_told(said)
        shop.await_row()


def kill_engine(shop):
    """Plain Compose leaves its containers exited. Ours return, unless somebody had stopped them."""
    plain = SHOP.replace("IMAGE", shop.bed.image)
    shop.on(2, f"mkdir /root/plain; cd /root/plain; echo '{plain}' > compose.yaml; docker compose up -d db")
    before = shop.list_containers()["db@2"]
    shop.on(3, "docker stop shop-web-1")
    for number in (2, 3):
        shop.on(number, "systemctl kill --kill-who=main --signal=KILL docker")
    wait_for(lambda: shop.list_containers()["db@2"] != before, 120, "the database's new start")
    assert (shop.on(2, RUNNING).split(), shop.on(3, RUNNING).split()) == (["shop-db-1"], [])
    shop.type("start", *shop.hosts).ok()
    shop.await_row()


def test_swarm_names_a_stopped_containerd_and_returns_from_a_kill_and_expired_certificates(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        shop = Shop(bed, "shop")
        shop.begin("swarm")
        shop.on(1, "printf x | docker secret create kept -")
        managers = shop.on(1, "docker node ls -qf role=manager | wc -l")

        Authority(bed).expire("host1", "host2", "host3")
        for words in ("status", "up --yes", "destroy-overlay --yes"):
            assert "--force-new-cluster" in shop.tell(*words.split())
        first = shop.find_first_error("doctor")
        assert first["check"] == "swarm.certificate"
        shop.fix_as_told(first["fix"], 1 + [host.address for host in bed.hosts].index(first["host"]))
        ran = shop.type("repair", "--yes", *shop.hosts)
        print(ran.out, ran.err, flush=True)
        ran.ok()
        shop.await_row()
        assert shop.on(1, "docker secret ls --format '{{.Name}}'") == "kept\n"
        assert shop.on(1, "docker node ls -qf role=manager | wc -l") == managers

        stop_containerd(shop)
        kill_engine(shop)


def test_routed_host_names_each_thing_that_its_engine_lacks(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        # An engine that changes to its own containerd would leave the images in the other's store.
        use_containerd_store(bed)
        shop = Shop(bed, "shop")
        shop.on(2, USE_SMALL_DISK)
        shop.begin("routed")
        stop_containerd(shop)

        with shop.expect_restarts():
            for fault, seen in (
                ("systemctl stop containerd; systemctl mask containerd", "containerd.service is masked"),
                ("systemctl kill --kill-who=main --signal=STOP containerd", "containerd does not answer"),
            ):
                shop.on(2, fault)
                said = shop.tell("status")
                assert seen in said
                shop.fix_as_told(said)
            shop.await_row()

            for path, package in (
                ("/usr/sbin/runc", "runc"),
                ("/usr/bin/containerd-shim-runc-v2", "containerd"),
            ):
                shop.on(2, f"mv {path} /root/program")
                seen = f"{path.rpartition('/')[2]} is missing"
                assert shop.find_first_error("doctor")["seen"] == seen
                assert f"`apt-get install -y --reinstall {package}`" in shop.tell("restart", "--yes", "db")
                if package == "runc":
                    assert seen in shop.tell("up", "--yes")
                    await_metric(bed, "host2", 'probe_failed.*"monitor.engine"')
                shop.on(2, f"mv /root/program {path}")

            shop.on(2, FILL_INODES)
            said = shop.tell("doctor")
            assert "volume shop_data has " in said
            assert "prune" not in said
            assert "can take no more files" in shop.tell("up", "--yes", "--force-recreate", "db")
            shop.on(2, "rm -r /var/lib/docker/volumes/shop_data/_data/many")

            shop.on(
                2, "mount --rbind /var/lib/docker /var/lib/docker; mount -o remount,bind,ro /var/lib/docker"
            )
            assert "/var/lib/docker is read-only" in shop.tell("restart", "--yes", "db")
            shop.fix_as_told(shop.tell("status"))

        shop.on(2, "rm /run/docker.sock")
        first = shop.find_first_error("doctor")
        assert first["seen"] == "the engine runs, but its socket /run/docker.sock was deleted"
        shop.fix_as_told(first["fix"])
        shop.on(2, "systemctl mask --now docker.socket")
        first = shop.find_first_error("doctor")
        assert first["seen"] == "docker.socket is masked, and does not run"
        shop.fix_as_told(first["fix"])
        kill_engine(shop)

        shop.on(2, USE_OWN_CONTAINERD)
        shop.await_row()
