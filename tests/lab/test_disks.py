"""A database on ext4 disks of its own, which it fills by more than half, through a drain and a reboot."""

from __future__ import annotations

import json
import os
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from tests.lab import drill
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SHOP = SERVER + 'services:\n  db: {<<: *server, restart: always, volumes: ["/mnt/own:/www"]}\n'


@contextmanager
def create_disk(host, image):
    """Yield a function that mounts a disk of 100 MB at /mnt/own of a host."""
    subprocess.run(("mkfs.ext4", "-q", image, "100M"), check=True, capture_output=True)
    device = subprocess.check_output(("losetup", "--find", "--show", image), text=True).strip()

    def mount():
        if not os.path.exists(node := f"/proc/{host.pid}/root/dev/own"):
            os.mknod(node, stat.S_IFBLK | 0o600, os.stat(device).st_rdev)
        # The host's own processes may open no disk.
        script = "mkdir -p /mnt/own && mount /dev/own /mnt/own"
        subprocess.run(
            ("nsenter", f"--target={host.pid}", "--mount", "--pid", "sh", "-c", script), check=True
        )

    try:
        yield mount
    finally:
        subprocess.run(("losetup", "--detach", device), check=True)


class Database:
    def __init__(self, bed):
        self.bed, self.shop, self.rows = bed, Project(bed, "shop"), []

    def run(self, *words):
        return self.bed.run(*words, *self.shop.hosts)

    def add_row(self, number):
        """Require all rows on a host, and write one more."""
        assert self.shop.on(number, "docker exec shop-db-1 cat /www/rows").split() == self.rows
        self.rows.append(row := f"row{len(self.rows)}")
        self.shop.on(number, f"docker exec shop-db-1 sh -c 'echo {row} >> /www/rows'")

    def list_states(self):
        return sorted(row["state"] for row in json.loads(self.run("data", "--json").ok().out)["data"])


def check_drain_and_undo(db, home, other):
    db.run("drain", home, "--to", other, "--move-data", "--yes").ok()
    db.add_row(2)
    assert "without what was written since 20" in db.run("drain", home, "--undo", "--yes").said
    db.run("drain", home, "--undo", "--move-data", "--yes").ok()
    db.add_row(3)
    assert db.shop.on(3, "ls -A /mnt/own").split() == ["large", "lost+found", "rows"]
    assert db.list_states() == ["in use", "left behind"]


def check_reboot_without_the_disk(db, maintenance, mount):
    filler = "/mnt/own/lost+found/filler"
    fill = f"fallocate -l $(( $(df -B1 --output=avail /mnt/own | tail -1) - 1000000 )) {filler}"
    db.shop.on(3, fill)
    refused = db.run(*maintenance, "--dry-run")
    assert (refused.status, "might not fit in again" in refused.said) == (4, True), refused
    db.shop.on(3, f"rm {filler}")
    db.run(*maintenance, "--dry-run").ok()
    # The way back closes only after the drain.
    refused = db.run(*maintenance, "--run", fill)
    assert (refused.status, "could not come back" in refused.said) == (4, True), refused
    assert db.bed.hosts[2].running
    db.shop.on(3, f"rm {filler}")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(db.run, *maintenance, "--from-step", "reboot")
        # A lab host that reboots stays off.
        wait_for(lambda: running.done() or not db.bed.hosts[2].running, 300, "the reboot")
        drill.power_on_hosts(db.bed.hosts[2:])
    stopped = running.result()
    assert (stopped.status, "-> mount the disk at /mnt/own" in stopped.said) == (4, True), stopped
    assert db.shop.on(3, "ls -A /mnt/own") == ""
    db.add_row(2)
    mount()
    db.run(*maintenance, "--from-step", "return").ok()
    db.add_row(3)


def check_new_mount_over_the_data(db, home, other, mount):
    db.run("drain", home, "--to", other, "--move-data", "--yes").ok()
    db.shop.on(3, "umount /mnt/own")
    db.run("data", "--forget-disk", f"{home}:/mnt/own", "--yes").ok()
    db.run("drain", home, "--undo", "--move-data", "--yes").ok()
    db.add_row(3)
    mount()
    db.shop.on(3, "docker restart shop-db-1")
    for red in (db.run("check"), db.shop.up()):
        assert (red.status != 0, "is hidden by a disk" in red.out + red.said) == (True, True), red
    assert "is hidden by a disk" in db.run("data").ok().out
    assert "nothing to remove" in db.run("data", "--prune", "--yes").ok().out
    assert db.list_states() == ["missing", "only copy"]
    journal = "journalctl -u overweave-monitor -o cat"
    wait_for(lambda: "is hidden by a disk" in db.shop.on(3, journal), 90, "the monitor's report")
    db.shop.on(3, "umount /mnt/own")
    db.run("restart", "db").ok()
    db.add_row(3)
    db.run("check").ok()


def test_data_on_its_own_disk_leaves_and_returns_and_never_lands_under_a_mount(tmp_path):
    with (
        create_project_bed(CURRENT, tmp_path) as bed,
        create_disk(bed.hosts[1], tmp_path / "other.img") as mount_other,
        create_disk(bed.hosts[2], tmp_path / "home.img") as mount_home,
    ):
        db, (_, other, home) = Database(bed), (str(host.address) for host in bed.hosts)
        mount_other()
        mount_home()
        db.shop.write({"compose.yaml": SHOP})
        db.shop.up("--backend=swarm", "--monitor", *db.shop.place(db=3)).ok()
        db.shop.on(3, "head -c 55M /dev/urandom > /mnt/own/large; touch /mnt/own/rows")
        db.add_row(3)
        check_drain_and_undo(db, home, other)
        maintenance = ("runbook.maintain-host", home, "--to", other, "--move-data", "--yes")
        check_reboot_without_the_disk(db, maintenance, mount_home)
        check_new_mount_over_the_data(db, home, other, mount_home)
