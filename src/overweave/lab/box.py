"""A Vagrant box for libvirt, built from Debian's packages alone and shared by all users of this machine.

The disk is written without a mount: a partition table, a file system made from a folder, and GRUB in front of
it. That needs no loop device, so a box can be built in a container, too.
"""

from __future__ import annotations

import hashlib
import inspect
import io
import json
import os
import platform
import shutil
import tarfile
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from overweave.core.errors import LabUnavailable
from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from . import inventory as lab_inventory
from . import requirements
from .box_recipe import LABEL, get_box_recipe
from .image import Image, compute_image_key, ensure_recipe_image, repository
from .locking import locked
from .shell import must
from .spec import get_box_root

BUILD_PROGRAMS: Mapping[str, str] = {
    "setpriv": "util-linux",
    "unshare": "util-linux",
    "mmdebstrap": "mmdebstrap",
    "sfdisk": "fdisk",
    "mke2fs": "e2fsprogs",
    "grub-mkimage": "grub-common",
    "qemu-img": "qemu-utils",
}
"""Programs that build a box, and the Debian packages that have them."""

GRUB = Path("/usr/lib/grub/i386-pc")
DISK_GB = 10
SECTOR = 512
FIRST_SECTOR = 2048
"""The partition starts here; GRUB's program is in the sectors before it."""

# Listed one by one, because bullseye's kernel does not know all defaults of later versions of mke2fs.
FEATURES = (
    "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,"
    "sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum"
)
MODULES = ("biosdisk", "part_msdos", "ext2", "linux", "boot", "normal", "minicmd")

VAGRANTFILE = """\
Vagrant.configure("2") do |config|
  config.vm.guest = :debian
  config.vm.synced_folder ".", "/vagrant", disabled: true
  config.vm.provider :libvirt do |lv|
    lv.disk_bus = "virtio"
    lv.nic_model_type = "virtio"
  end
end
"""


@frozen
class VagrantBox:
    """A Vagrant box that has been built.

    - ``suite``: the Debian release in the box.
    - ``catalog``: the file to pass to ``vagrant box add``.
    - ``inventory``: the file that lists the container images that come with the box, for machines without the
      Internet.
    """

    suite: str

    @property
    def name(self) -> str:
        return f"overweave/{self.suite}"

    @property
    def folder(self) -> Path:
        """The cache folder with the box's files."""
        return get_box_root() / self.suite

    @property
    def catalog(self) -> Path:
        """The path of the JSON file that describes the box to ``vagrant box add``."""
        return self.folder / "catalog.json"

    @property
    def inventory(self) -> Path:
        """The path of the partial inventory that lists the container image archives which come with the
        box."""
        return self.folder / "inventory.yml"

    @property
    def version(self) -> str:
        """The date of the build, so that a later box has a higher version."""
        version: str = json.loads(self.catalog.read_text())["versions"][0]["version"]
        return version


def ensure_box(suite: str, progress: Callable[[str], None], mirror: str = "") -> tuple[VagrantBox, bool]:
    """Build the Vagrant box for a Debian ``suite`` unless an up-to-date one exists. Return the box, and
    whether it was built now.

    ``mirror`` is the address of a Debian mirror, or "" for mmdebstrap's default. Only one build runs at a
    time, and it removes what a killed build has left.

    Raises `UsageError` for an unknown suite, and `LabUnavailable` with everything that this machine lacks.
    """
    wanted, box = get_box_recipe(suite), VagrantBox(suite)
    checksum = compute_box_checksum(compute_image_key(wanted))
    if _read_built_checksum(box) == checksum:
        return box, False
    _check_build_requirements()
    get_box_root().mkdir(parents=True, exist_ok=True)
    with locked(get_box_root() / f"{suite}.lock"):
        if _read_built_checksum(box) == checksum:
            return box, False
        partial = box.folder.with_name(f".{suite}.partial")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir()
        try:
            _build(box, ensure_recipe_image(wanted, progress, mirror), partial, progress)
            write_atomically(partial / "sum", checksum)
            shutil.rmtree(box.folder, ignore_errors=True)
            partial.rename(box.folder)
        finally:
            shutil.rmtree(partial, ignore_errors=True)
    return box, True


def compute_box_checksum(image_key: str) -> str:
    """Return a checksum of everything that determines a box's content: its image's key, and the code that
    writes the disk."""
    code = "".join(inspect.getsource(function) for function in (_build, write_disk, metadata, catalog))
    inputs = f"{image_key}{code}{VAGRANTFILE}{FEATURES}{MODULES}{DISK_GB}"
    return hashlib.sha256(inputs.encode()).hexdigest()


def _read_built_checksum(box: VagrantBox) -> str:
    """Return the checksum of the inputs that the cached box was built from, or "" if it is not built."""
    try:
        return (box.folder / "sum").read_text()
    except FileNotFoundError:
        return ""


def _check_build_requirements() -> None:
    if platform.machine() != "x86_64":
        raise LabUnavailable(
            f"boxes are for amd64, and this machine is {platform.machine()}",
            hint="build the box on an amd64 machine, or use a public box",
        )
    packages = requirements.list_missing_packages(
        BUILD_PROGRAMS, lambda program: shutil.which(program) is not None
    )
    if not (GRUB / "boot.img").exists():
        packages.append("grub-pc-bin")
    if not requirements.DEBIAN_KEYS.exists():
        packages.append("debian-archive-keyring")
    root = os.geteuid() == 0
    if packages or not root:
        raise requirements.make_requirements_error(
            root=root, packages=sorted(packages), purpose="build a box"
        )


def _build(box: VagrantBox, image: Image, folder: Path, progress: Callable[[str], None]) -> None:
    progress("writing the disk")
    write_disk(image.rootfs, folder)
    progress("packing the box")
    file = folder / f"{box.suite}.libvirt.box"
    with tarfile.open(file, "w") as archive:
        for name, text in (("metadata.json", json.dumps(metadata())), ("Vagrantfile", VAGRANTFILE)):
            info = tarfile.TarInfo(name)
            info.size, info.mode = len(text.encode()), 0o644
            archive.addfile(info, io.BytesIO(text.encode()))
        archive.add(folder / "box.img", "box.img")
    (folder / "box.img").unlink()
    archives = {name: path.name for name, path in image.archives.items()}
    for path in image.archives.values():
        shutil.copy(path, folder)
    names = {repository(name): name for name in archives}
    made_for = {name: box.folder / file for name, file in archives.items()}
    store = next((names[kind] for kind in ("consul", "etcd") if kind in names), "")
    text = lab_inventory.images(store=store, probe=names["busybox"], archives=made_for)
    write_atomically(folder / "inventory.yml", text)
    with file.open("rb") as content:
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    version = datetime.now(UTC).strftime("%Y%m%d.%H%M%S.0")
    description = catalog(box.name, version, box.folder / file.name, digest)
    write_atomically(folder / "catalog.json", json.dumps(description, indent=2) + "\n")


def write_disk(rootfs: Path, folder: Path) -> None:
    """``box.img`` in a folder: a disk of `DISK_GB` that boots by BIOS into a copy of ``rootfs``, as qcow2."""
    raw, core, size = folder / "raw", folder / "core.img", DISK_GB << 30
    with raw.open("wb") as file:
        file.truncate(size)
    table = f"label: dos\nlabel-id: 0x6f766572\nstart={FIRST_SECTOR}, type=83, bootable\n"
    must("sfdisk", "--quiet", str(raw), stdin=table.encode())
    begin = FIRST_SECTOR * SECTOR
    must(
        *("mke2fs", "-q", "-F", "-t", "ext4", "-L", LABEL, "-m", "1", "-O", FEATURES),
        *("-E", f"offset={begin},lazy_itable_init=1,nodiscard", "-d", str(rootfs)),
        *(str(raw), f"{(size - begin) >> 10}k"),
        timeout=600,
    )
    prefix = "(hd0,msdos1)/boot/grub"
    must("grub-mkimage", "-O", "i386-pc", "-o", str(core), "-p", prefix, *MODULES)
    program = core.read_bytes()
    assert len(program) <= (FIRST_SECTOR - 1) * SECTOR
    with raw.open("r+b") as file:
        # Up to here it is a program, and behind it the partition table.
        file.write((GRUB / "boot.img").read_bytes()[:440])
        file.seek(SECTOR)
        file.write(program)
    compressed = ("-c", "-o", "compression_type=zstd")
    must(*("qemu-img", "convert", "-O", "qcow2", *compressed, str(raw), str(folder / "box.img")), timeout=600)
    raw.unlink()
    core.unlink()


def metadata() -> Mapping[str, Any]:
    """What vagrant-libvirt reads in a box."""
    return {"provider": "libvirt", "format": "qcow2", "virtual_size": DISK_GB}


def catalog(name: str, version: str, file: Path, sha256: str) -> Mapping[str, Any]:
    """What Vagrant reads of a box that has versions."""
    provider = {
        "name": "libvirt",
        "url": file.as_uri(),
        "checksum_type": "sha256",
        "checksum": sha256,
    }
    return {"name": name, "versions": [{"version": version, "providers": [provider]}]}
