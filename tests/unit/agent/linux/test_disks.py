"""What hosts say of their disks."""

import os

import pytest

from overweave.agent.linux.mount_settings import decode_unit_name, parse_fstab
from overweave.agent.model.health import judge_disks
from overweave.agent.model.host_health import Disk
from overweave.agent.project.data.places import is_network_file_system
from overweave.agent.project.health.storage import count_inodes

FSTAB = (
    "\ufeff# /dev/sdc /mnt/old ext4 defaults\r\n"
    "UUID=1\t/mnt/my\\040data/  xfs  nofail 0 2\r\n"
    "/swap.img none swap sw 0 0\n\n"
    "/dev/mapper/pg /mnt/pg ext4 noauto\n"
    "nas:/media /mnt/media nfs noauto,x-systemd.automount\n"
    "/dev/sdd /mnt/short\nbroken\n"
)


def test_fstab_gives_each_mount_point_and_whether_it_is_automatic():
    assert {setting.point: setting.is_automatic for setting in parse_fstab(FSTAB)} == {
        "/mnt/my data": True,
        "/mnt/pg": False,
        "/mnt/media": True,
        "/mnt/short": True,
    }


@pytest.mark.parametrize(
    ("name", "point"),
    [("-.mount", "/"), ("mnt-pg\\x2ddata.mount", "/mnt/pg-data"), ("srv-\\xc3\\xa4.automount", "/srv/ä")],
)
def test_name_of_a_mount_unit_gives_its_mount_point(name, point):
    assert decode_unit_name(name) == point


@pytest.mark.parametrize(("free", "is_full"), [(-1, False), (2**64 - 1, False), (0, True)])
def test_disk_without_a_limit_of_inodes_is_not_full(free, is_full):
    info = os.statvfs_result((4096, 4096, 100, 80, 80, 5000, free, free, 0, 255))
    disk = Disk("/mnt/ceph", "data", 10**12, 8 * 10**11, *count_inodes(info))
    assert (bool([*judge_disks([disk])]), disk.used_share > 0.9) == (is_full, is_full)


def test_fuse_mounts_are_shared_only_if_they_lead_to_a_server():
    shared = ["nfs4", "ceph", "fuse.glusterfs", "fuse.ceph-fuse", "fuse.sshfs", "fuse.juicefs"]
    local = ["ext4", "xfs", "fuseblk", "fuse", "fuse.mergerfs", "fuse.gocryptfs"]
    assert [*filter(is_network_file_system, [*shared, *local])] == shared
