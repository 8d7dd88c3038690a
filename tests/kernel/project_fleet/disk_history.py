"""Random histories in which the database has a disk of its own on each host."""

from __future__ import annotations

from typing import NamedTuple

from tests.kernel.project_fleet.disks import list_missing_disks, uses_disk
from tests.kernel.project_fleet.history import WEIGHTS, History
from tests.kernel.project_fleet.operator import DONE, REFUSED

DISK_WEIGHTS = {"maintain_host": 8, "move_database": 8, "lose_disk": 6, "mount_disks": 3, "cover_data": 1}
MEGABYTES = 4
LARGE_TABLE = "x" * (MEGABYTES * 600_000)


class Layout(NamedTuple):
    """Where the disks are mounted, and the database's ``folder``, which may fill more than half of one."""

    mount_point: str
    folder: str
    is_large: bool


LAYOUTS = (
    Layout("/mnt/pg", "/mnt/pg", is_large=False),
    Layout("/mnt/disk", "/mnt/disk/pg", is_large=True),
    Layout("/mnt/pg", "/mnt/pg", is_large=True),
    Layout("/mnt/disk", "/mnt/disk/pg", is_large=False),
)


class DiskHistory(History):
    """Disks are missing after a reboot, and come back later. The seeds take the `LAYOUTS` in turn."""

    weights = WEIGHTS | DISK_WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.layout = LAYOUTS[seed % len(LAYOUTS)]
        self.log.append(str(self.layout))
        self.checkout.mount = f"{self.layout.folder}:/data"
        self.checkout.write()
        for host in hosts:
            self.add_disk(host)

    def begin(self):
        """Deploy the shop, and play the events that need it whole, which a random history may never reach."""
        host = self.random.choice(self.hosts)
        self.run_change(["up", f"--place=db={host.name}"], cuts=0)
        if self.layout.is_large:
            host.engine.locate(f"{self.layout.folder}/table").write_text(LARGE_TABLE)
        self.maintain_host(chance_of_disk=0)
        self.play("cover_data", "lose_host_during_move")

    def add_disk(self, host):
        host.add_disk(self.layout.mount_point, MEGABYTES)
        self.write_fstab(host)

    def write_fstab(self, host):
        host.do(f"echo 'LABEL=data {self.layout.mount_point} ext4 nofail 0 2' > /etc/fstab")

    def reinstall_host(self, host):
        super().reinstall_host(host)
        self.add_disk(host)

    def create_place(self, host):
        return "" if list_missing_disks(host) else super().create_place(host)

    def move_by_hand(self, target):
        if not self.layout.is_large:
            super().move_by_hand(target)

    def reboot_without_disk(self, host):
        """Let a host's disk be missing. Its database has no restart policy, and stays down."""
        for disk in (disk for disk in host.disks if disk.is_mounted):
            self.log.append(f"{host.name} reboots without its disk")
            for container in host.engine.containers:
                if container.is_running and uses_disk(container, disk):
                    container.is_running = self.is_settled = False
            disk.unmount()

    def lose_disk(self):
        """Reboot any host without its disk, and often want the database there."""
        self.reboot_without_disk(host := self.random.choice(self.present))
        if self.random.random() < 0.7:
            self.run_up(["up", f"--place={self.checkout.service}={host.name}", "--move-data"])

    def cover_data(self):
        """Mount another disk over the data in use, as a boot may, until `up` has seen it."""
        host, container = self.find_database()
        if not host or not any(uses_disk(container, disk) for disk in host.disks):
            return
        self.log.append(f"another disk is mounted over the data on {host.name}")
        container.is_running = self.is_settled = False
        host.do(f"mount -t tmpfs none {self.layout.folder}")
        if self._run_once(["up"], cuts=0) != REFUSED or "mount" not in self.error.hint.partition("\n")[0]:
            self.broken.append("`up` does not point to the disk over the data")
        host.do(f"umount {self.layout.folder}")
        self.run_change(["up"], cuts=0, care=1)

    def move_database(self):
        self.run_up(["up", f"--place={self.checkout.service}={self.random.choice(self.present).name}"])

    def maintain_host(self, chance_of_disk=0.5):
        """Drain the database's host, reboot it, and undo the drain. The first remedies must bring the
        database back, and the advised pruning must leave it whole."""
        host, _ = self.find_database()
        if not host or self.drained:
            return
        self.drained.append(host.name)
        if self.run_change(["drain", host.name, "--move-data"], cuts=0, care=1) != DONE:
            return
        if self.random.random() < 0.3:
            self.prune_copies()
        if self.random.random() >= chance_of_disk:
            self.reboot_without_disk(host)
            # The host's record alone must know of a disk that was mounted by hand.
            host.do(": > /etc/fstab")
        ending = self.run_change(["drain", self.drained.pop(), "--undo", "--move-data"], cuts=0, care=1)
        self.write_fstab(host)
        if ending != DONE or [at for at, _ in self.list_running("db")] != [host]:
            self.broken.append(f"the first remedies have not brought the database back to {host.name}")
        self.prune_copies()
        self.mount_disks()
