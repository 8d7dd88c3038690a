"""A move is exact with each rsync: contents, holes, reserved space, attributes and ACLs."""

import os
import random
import re
import stat
import struct
import subprocess
from pathlib import Path

import pytest
from tests.debian_programs import RSYNC_VERSIONS, unpack_rsync
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_moves import MEGABYTE, MOVE, VOLUME, count_bytes, run_until_stop

from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel
PAIRS = [*zip(RSYNC_VERSIONS, [*RSYNC_VERSIONS[1:], RSYNC_VERSIONS[0]], strict=True)]
"""With the way back, each version sends to each other."""
BACK = "--place=db=c --move-data"
ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
CAPABILITY = struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0)


@pytest.fixture
def shop(project_hosts, tmp_path):
    yield Shop(project_hosts, tmp_path / "shop")
    for host in project_hosts:
        host.on_send = lambda data: data


def install_rsync(host, version):
    if version == "none":
        host.remove_rsync()
    else:
        (host.root / "run/bin/rsync").symlink_to(unpack_rsync(version))


def mount_disk(host):
    """Put Docker's volumes on a real file system: tmpfs doesn't tell reserved space from holes."""
    host.do("""truncate -s 320M /mnt/image; /sbin/mkfs.ext4 -q -b 4096 /mnt/image
        mkdir /srv/docker; mount -o loop /mnt/image /srv/docker""")


def list_holes(path):
    """Return the numbers of the pages for which a file has no space, up to its last reserved one."""
    listing = subprocess.check_output(("/usr/sbin/filefrag", "-sev", path), text=True)
    extents = re.findall(r"^ *\d+: +(\d+)\.\. *(\d+):", listing, re.MULTILINE)
    pages = {page for first, last in extents for page in range(int(first), int(last) + 1)}
    return {*range(max(pages, default=0) + 2)} - pages


def make_acl(*users):
    """Return an ACL that has a mask even without any user, as `setfacl -x` leaves it."""
    entries = [(1, 7, -1), *((2, 6, user) for user in users), (4, 7, -1), (0x10, 5, -1), (0x20, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def describe_files(host):
    """Return all that a program could notice of the volume's files, by name."""
    top, found = host.engine.locate(VOLUME), {}
    for path in (top, *top.rglob("*")):
        info = path.lstat()
        names = os.listxattr(path, follow_symlinks=False)
        attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        found[str(path.relative_to(top))] = info.st_mode, info.st_uid, info.st_gid, attributes
        if stat.S_ISREG(info.st_mode):
            found[str(path.relative_to(top))] += info.st_nlink, path.read_bytes()
    return found


def describe_layouts(host):
    return {path.name: list_holes(path) for path in host.engine.locate(VOLUME).iterdir()}


def edit_files(top: Path, chance: random.Random):
    """Write zeros and noise into files, at their ends, too, and change their sizes."""
    for number in range(12):
        with open(os.open(top / f"page-{number}", os.O_RDWR | os.O_CREAT), "r+b") as file:
            for _ in range(3):
                size, length = file.seek(0, os.SEEK_END), chance.choice((1, 700, 8192, 200_000))
                file.seek(chance.choice((0, max(0, size - length), size, chance.randrange(size + 300_000))))
                file.write(chance.choice((bytes, chance.randbytes))(length))
            if chance.random() < 0.3:
                file.truncate(chance.randrange(600_000))


def finish_at_first_try(shop, rest):
    said = []
    tool.run_steps(shop.hosts, rest, progress=lambda host, text: said.append(str(text)))
    assert [line for line in said if "copying again" in line] == []


@pytest.mark.parametrize(("one", "other"), PAIRS)
def test_random_edits_arrive_at_the_first_try_there_and_back(shop, one, other):
    mount_disk(shop.b)
    mount_disk(shop.c)
    shop.start()
    install_rsync(shop.c, one)
    install_rsync(shop.b, other)
    chance = random.Random(one)
    for source, target, command in ((shop.c, shop.b, MOVE), (shop.b, shop.c, BACK)):
        top = source.engine.locate(VOLUME)
        edit_files(top, chance)
        (top / "end").write_bytes(b"AAAA")
        rest = run_until_stop(shop, command, source)
        edit_files(top, chance)
        (top / "end").write_bytes(b"AAA\0")
        files, holes = describe_files(source), describe_layouts(source)
        finish_at_first_try(shop, rest)
        assert describe_files(target) == files
        wrong_pages = {name: pages ^ holes[name] for name, pages in describe_layouts(target).items()}
        assert {name: pages for name, pages in wrong_pages.items() if pages} == {}


@pytest.mark.parametrize(("one", "other"), [*PAIRS, ("current", "none")])
def test_attributes_and_acls_arrive_as_they_are_at_the_stop(shop, one, other):
    shop.start().c.do(f"""cd {VOLUME}; mkdir folder; ln row link
        touch folder/plain folder/old masked program system.sql""")
    install_rsync(shop.c, one)
    install_rsync(shop.b, other)
    top = shop.c.engine.locate(VOLUME)
    os.setxattr(top / "folder/old", ACCESS, make_acl(33))
    os.setxattr(top / "folder/old", "user.gone", b"soon")
    (around := shop.b.engine.locate(VOLUME).parent).mkdir(parents=True)
    os.setxattr(around, DEFAULT, make_acl(1))
    rest = run_until_stop(shop)
    for name in (ACCESS, "user.gone"):
        os.removexattr(top / "folder/old", name)
    for file, name, value in (
        ("row", "user.rsync.%stat", b"100644 0,0 1:1"),
        ("row", "user.long", bytes(range(200))),
        ("row", ACCESS, make_acl(33, 70)),
        ("masked", ACCESS, make_acl()),
        ("folder", DEFAULT, make_acl(999)),
        ("program", "security.capability", CAPABILITY),
    ):
        os.setxattr(top / file, name, value)
    expected = describe_files(shop.c)
    finish_at_first_try(shop, rest)
    assert describe_files(shop.b) == expected


def test_labels_of_selinux_are_neither_compared_nor_removed_if_the_source_has_none(shop):
    rest = run_until_stop(shop.start())
    (copy,) = shop.b.engine.locate(VOLUME).parent.glob("*/copy/row")
    os.setxattr(copy, "security.selinux", label := b"system_u:object_r:container_file_t:s0\0")
    finish_at_first_try(shop, rest)
    assert os.getxattr(shop.b.engine.locate(f"{VOLUME}/row"), "security.selinux") == label


def test_target_that_cannot_keep_attributes_is_refused_before_the_stop(shop):
    shop.start().b.do("mkdir -p /srv/docker; mount -t ramfs none /srv/docker")
    os.setxattr(shop.c.engine.locate(f"{VOLUME}/row"), ACCESS, make_acl(33))
    with pytest.raises(OverweaveError, match=r"(?s)can't keep the data's ACLs.*row"):
        shop.up(MOVE)
    assert shop.list_databases() == {"c": ["row"]}


@pytest.mark.parametrize("version", ["3.2.7", "none"])
def test_holes_are_never_read_even_if_their_file_changes(shop, version):
    """Reading a petabyte would not end."""
    name = "disk [1]\\\n.img"
    image = shop.start().c.engine.locate(f"{VOLUME}/{name}")
    install_rsync(shop.b, version)
    with open(image, "wb", buffering=0) as file:
        file.truncate(1 << 50)
        os.link(image, image.with_name("linked"))
        os.pwrite(file.fileno(), noise := random.Random(0).randbytes(4 * MEGABYTE), 1 << 40)
        shop.b.on_send = lambda data: os.utime(image) or data
        rest = run_until_stop(shop)
        before = image.stat()
        os.pwrite(file.fileno(), b"last", 1 << 45)
        # As through mmap.
        os.utime(image, ns=(before.st_atime_ns, before.st_mtime_ns))
    with count_bytes(shop.b) as sizes:
        tool.run_steps(shop.hosts, rest)
    with open(shop.b.engine.locate(f"{VOLUME}/{name}"), "rb") as file:
        assert os.pread(file.fileno(), len(noise), 1 << 40) == noise
        assert os.pread(file.fileno(), 4, 1 << 45) == b"last"
        arrived = os.fstat(file.fileno())
    assert (arrived.st_size, arrived.st_blocks, arrived.st_nlink) == (1 << 50, image.stat().st_blocks, 2)
    assert version == "none" or sum(sizes) < MEGABYTE / 8


@pytest.mark.parametrize("version", ["3.2.7", "none"])
def test_reserved_space_stays_reserved_also_on_an_old_copy_with_holes(shop, version):
    mount_disk(shop.b)
    mount_disk(shop.c)
    shop.start().c.do(f"cd {VOLUME}; truncate -s 8M reserved; truncate -s 4M zeros")
    install_rsync(shop.c, version)
    shop.up(MOVE)
    shop.b.do(f"""cd {VOLUME}; fallocate -l 8M reserved; head -c 4M /dev/zero > zeros; fallocate -l 20M large
        echo log > tail; fallocate --keep-size -l 2M tail
        truncate -s 9M mixed; fallocate -o 1M -l 2M mixed; echo row >> mixed""")
    expected = describe_files(shop.b), describe_layouts(shop.b)
    shop.up(BACK)
    assert (describe_files(shop.c), describe_layouts(shop.c)) == expected


def test_last_try_builds_no_file_on_an_old_copy(shop):
    """This rsync spoils each file that it has found in the copy."""
    rest = run_until_stop(shop.start())
    (program := shop.b.root / "run/bin/rsync").write_text(
        '#!/bin/sh\nfor copy; do :; done\nold=$(find "$copy" -type f)\n/usr/bin/rsync "$@" || exit\n'
        'for file in $old; do printf X | dd "of=$file" conv=notrunc status=none; done\n'
    )
    program.chmod(0o755)
    tool.run_steps(shop.hosts, rest)
    assert shop.b.read_files(VOLUME) == {f"{VOLUME}/row": "text"}


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        ("printf TEXT > row", "row differs in its contents"),
        ("chown 5 row; chmod 600 row", "row differs in its mode, owner"),
        ("rm row", "row is missing"),
        ("mkdir more", "more is only in the copy"),
        ("python3.8 -c \"import os; os.setxattr('row', 'user.a', b'')\"", "row differs in its extended attr"),
    ],
)
def test_lasting_difference_names_its_file(shop, damage, words):
    rest = run_until_stop(shop.start())
    (program := shop.b.root / "run/bin/rsync").write_text(
        f'#!/bin/sh\nfor copy; do :; done\n/usr/bin/rsync "$@" && cd "$copy" && {damage}\n'
    )
    program.chmod(0o755)
    with pytest.raises(OverweaveError, match=f"differs from its source:\n +{VOLUME}/{words}"):
        tool.run_steps(shop.hosts, rest)
    assert shop.b.read_files("/srv/docker") == {}
