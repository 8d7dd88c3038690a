"""Looks at the disks of the hosts, also at those that are not mounted."""

from __future__ import annotations


def list_missing_disks(*hosts):
    return [disk for host in hosts for disk in host.disks if not disk.is_mounted]


def uses_disk(container, disk):
    return any(f"{mount['Source']}/".startswith(f"{disk.path}/") for mount in container.mounts)


def read_all_files(host):
    """Return the text of each file by its path, also of those on a disk that is not mounted."""
    files = host.read_files()
    for disk in list_missing_disks(host):
        stored = host.read_files(disk.store).items()
        files |= {disk.path + path.removeprefix(disk.store): text for path, text in stored}
    return files
