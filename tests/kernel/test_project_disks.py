"""Data on disks of its own: moves there and back, disks that are missing or new, and the room on them."""

import os
import re
import time

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import shop as shop

from overweave.core.errors import OverweaveError, Refused
from overweave.core.wording import format_time
from overweave.projects.change.way_back import foresee_return
from overweave.projects.data.listing import discard_copies, plan_forgetting, plan_pruning
from overweave.projects.survey.facts import survey_fleet

pytestmark = pytest.mark.kernel

VOLUME = "/srv/docker/volumes/shop_data/_data"
LAYOUTS = {"/mnt/pg:/data": "/mnt/pg", "/mnt/pg/main:/data": "/mnt/pg", "data:/data": "/srv/docker"}
"""The mount point of the disk for each mount."""
LONG_AGO = 1_700_000_000


def start_on_disks(shop, mount="/mnt/pg:/data", megabytes=16):
    """Start the database on c, and return the disks of b and c."""
    disks = [host.add_disk(LAYOUTS[mount], megabytes) for host in (shop.b, shop.c)]
    shop.start(mount)
    return disks


def list_ways(refusal):
    return refusal.split("\n  -> ")[1:]


def list_entries(host, path):
    return sorted(os.listdir(host.engine.locate(path)))


def prune(shop):
    tool.run_steps(shop.hosts, plan_pruning(tool.list_data_rows(shop.hosts)).steps)


def forget_disk(shop, host, point):
    projects, _ = survey_fleet(tool.open_session(shop.hosts))
    tool.run_steps(shop.hosts, plan_forgetting(projects, host, point).steps)


@pytest.mark.parametrize("has_rsync", [True, False])
@pytest.mark.parametrize("mount", LAYOUTS)
def test_data_that_fills_most_of_its_disk_is_drained_and_comes_back(shop, mount, has_rsync):
    start_on_disks(shop, mount, megabytes=4)
    if not has_rsync:
        shop.b.remove_rsync()
    shop.write(shop.c, "large", "x" * (5 << 19))
    shop.type("drain c --to b --move-data")
    shop.write(shop.b, "later")
    shop.type("drain c --undo --move-data")
    assert shop.list_databases() == {"c": ["large", "later", "row"]}
    assert shop.list_states() == [("b", "left behind"), ("c", "in use")]


def test_top_folder_of_a_disk_gets_exactly_the_attributes_of_its_source(shop):
    start_on_disks(shop)
    target, source = (host.engine.locate("/mnt/pg") for host in (shop.b, shop.c))
    os.setxattr(target, "trusted.stale", b"1")
    os.setxattr(source, "trusted.kept", b"2")
    shop.up("--place=db=b --move-data")
    assert {name: os.getxattr(target, name) for name in os.listxattr(target) if "trusted" in name} == {
        "trusted.kept": b"2"
    }


def test_old_copy_beside_its_place_is_kept_while_there_is_room(shop):
    start_on_disks(shop, "data:/data")
    for host in "bc":
        shop.up(f"--place=db={host} --move-data")
    assert ("c", "set aside") in shop.list_states()


@pytest.mark.parametrize("mount", LAYOUTS)
def test_way_back_onto_the_old_copy_goes_on_after_an_interruption(shop, mount):
    start_on_disks(shop, mount, megabytes=4)
    shop.write(shop.c, "large", "x" * (5 << 19))
    shop.up("--place=db=b --move-data")
    shop.write(shop.b, "later")
    shop.interrupt("--place=db=c --move-data", "copy ")
    assert shop.list_states() == [("b", "in use"), ("c", "unfinished")]
    assert "--use-data" not in shop.refuse("--place=db=c")
    shop.up("--place=db=c --move-data")
    assert shop.list_databases() == {"c": ["large", "later", "row"]}


def test_copy_that_a_crash_has_left_half_in_place_passes_for_no_data(shop):
    start_on_disks(shop)
    shop.write(shop.c, "second")
    # It fails between the renames and the record.
    shop.b.do("printf '#!/bin/sh\\n[ $2 != /mnt/pg ]\\n' > /run/bin/sync; chmod +x /run/bin/sync")
    try:
        with pytest.raises(OverweaveError, match="can't be written"):
            shop.up("--place=db=b --move-data")
    finally:
        shop.b.do("rm /run/bin/sync")
    shop.b.do("cd /mnt/pg; mkdir -p .overweave-unfinished/copy; mv second .overweave-unfinished/copy")
    assert "--use-data" not in shop.refuse("--place=db=b")
    shop.up("--place=db=b --move-data")
    assert shop.list_databases() == {"b": ["row", "second"]}


def test_old_copy_that_changes_after_the_plan_is_not_overwritten(shop):
    start_on_disks(shop)
    shop.up("--place=db=b --move-data")
    steps = shop.plan("--place=db=c --move-data").plan.steps
    shop.c.do("echo text > /mnt/pg/restored")
    with pytest.raises(OverweaveError, match="has changed since the plan was made"):
        tool.run_steps(shop.hosts, steps)
    assert {"/mnt/pg/restored", "/mnt/pg/row"} <= shop.c.read_files("/mnt").keys()


def test_only_copy_is_set_aside_inside_its_disk_and_never_travels(shop):
    start_on_disks(shop)
    shop.up("--place=db=b --start-empty=db")
    shop.write(shop.b, "new")
    shop.up("--place=db=c --move-data")
    # An image's entry point does that.
    shop.c.do("chown -R 999 /mnt/pg")
    shop.up("--place=db=a --move-data")
    assert list_entries(shop.a, "/mnt/pg") == ["new"]
    prune(shop)
    (only,) = (row for row in tool.list_data_rows(shop.hosts) if row.state == "only copy")
    assert shop.c.read_files("/mnt") == {f"{only.path}/row": "text"}
    tool.run_steps(shop.hosts, plan_pruning(discard_copies([only], [only.address])).steps)
    assert list_entries(shop.c, "/mnt/pg") == ["lost+found"]


def test_only_copy_is_not_given_up_for_room(shop):
    start_on_disks(shop, megabytes=4)
    shop.write(shop.c, "large", "x" * (5 << 19))
    shop.up("--place=db=b --start-empty=db")
    shop.write(shop.b, "other", "y" * (5 << 19))
    assert "`overweave data --prune`" in list_ways(shop.refuse("--place=db=c --move-data"))[0]


def test_service_that_starts_empty_finds_nothing_of_ours_on_its_disk(shop):
    start_on_disks(shop)
    shop.c.do("rmdir /mnt/pg/lost+found")
    shop.up("--place=db=b --move-data")
    shop.up("--place=db=c --start-empty=db")
    assert list_entries(shop.c, "/mnt/pg") == []
    assert [os.path.basename(path) for path in shop.c.read_files("/mnt")] == ["row"]
    assert ("c", "only copy") in shop.list_states()


@pytest.mark.parametrize("link", [".overweave-unfinished", ".overweave-unfinished/copy", ".overweave-aside"])
@pytest.mark.parametrize("first", ["--move-data", "--start-empty=db"])
def test_link_with_one_of_our_names_leads_nowhere(shop, link, first):
    start_on_disks(shop)
    shop.c.do(f"mkdir -p /srv/other/copy /mnt/pg/{os.path.dirname(link)}; echo text > /srv/other/copy/file")
    shop.c.do(f"ln -s /srv/other /mnt/pg/{link}")
    shop.up(f"--place=db=b {first}")
    shop.write(shop.b, "later")
    shop.up("--place=db=c --move-data")
    prune(shop)
    assert shop.c.read_files("/srv/other") == {"/srv/other/copy/file": "text\n"}


def test_move_leaves_a_margin_and_a_dry_run_foresees_that(shop):
    shop.b.add_disk("/mnt/pg", 10)
    shop.start("/mnt/pg:/data").write(shop.c, "large", "x" * (9900 << 10))
    assert "has 10.0 MB free, of which 512 kB must stay so" in shop.refuse("--place=db=b --move-data")


def test_way_back_is_foreseen_before_the_drain(shop):
    start_on_disks(shop, megabytes=10)

    def foresee():
        planned = shop.type("drain c --to b --move-data", dry_run=True).planned
        return foresee_return(tool.open_session(shop.hosts), planned, "c")

    assert "nor a unit mounts the disk at /mnt/pg at boot" in foresee()[0]
    shop.c.do("echo 'LABEL=pg /mnt/pg/ ext4 nofail' > /etc/fstab")
    assert foresee() == []
    shop.c.do("fallocate -l 9900K /mnt/pg/lost+found/large")
    with pytest.raises(Refused, match="might not fit in again"):
        foresee()


@pytest.mark.parametrize("is_pruned", [False, True])
@pytest.mark.parametrize("mount", LAYOUTS)
def test_data_does_not_return_into_the_bare_folder_of_its_disk(shop, mount, is_pruned):
    _, disk = start_on_disks(shop, mount)
    shop.up("--place=db=b --move-data")
    if is_pruned:
        prune(shop)
    disk.unmount()
    for option in ("--move-data", "--start-empty=db", "--use-data=db", "--leave-data"):
        ways = list_ways(shop.refuse(f"--place=db=c {option}"))
        assert ways[0] == f"mount the disk at {disk.path} on c, and run the same command again"
        assert f"`overweave data --forget-disk c:{disk.path}`" in ways[-1]
    disk.mount()
    shop.up("--place=db=c --move-data")
    assert shop.list_databases() == {"c": ["row"]}


def test_disk_that_goes_after_the_plan_gets_no_data_into_its_folder(shop):
    _, disk = start_on_disks(shop)
    shop.up("--place=db=b --move-data")
    steps = shop.plan("--place=db=c --move-data").plan.steps
    disk.unmount()
    with pytest.raises(OverweaveError, match="not mounted at /mnt/pg"):
        tool.run_steps(shop.hosts, steps)
    assert shop.c.read_files("/mnt") == {}


def test_disk_that_is_gone_for_good_can_be_forgotten_and_its_data_stays_lost(shop):
    _, disk = start_on_disks(shop)
    with pytest.raises(OverweaveError, match="a disk is mounted at /mnt/pg"):
        forget_disk(shop, "c", "/mnt/pg")
    disk.unmount()
    shop.c.do("touch /mnt/pg/initialized-after-a-reboot")
    assert "--forget-disk c:/mnt/pg" in shop.refuse("--start-empty=db")
    forget_disk(shop, "c", "/mnt/pg")
    assert "was on a disk that is gone for good" in shop.refuse()
    shop.up("--start-empty=db")
    shop.up()
    assert shop.list_databases() == {"c": []}


@pytest.mark.parametrize(
    ("setting", "file"),
    [
        ("echo 'UUID=1 /mnt/pg xfs nofail 0 0' > /etc/fstab", "/etc/fstab"),
        ("touch /etc/systemd/system/multi-user.target.wants/mnt-pg.mount", "mnt-pg.mount"),
    ],
)
def test_host_that_never_had_the_data_is_held_to_its_mount_settings(shop, setting, file):
    shop.b.do(setting)
    try:
        write_project(shop.folder, mount="/mnt/pg/main:/data")
        assert f"{file} has one" in shop.refuse("--place=db=b")
        assert f"{file} has one" in shop.start("/mnt/pg/main:/data").refuse("--place=db=b --move-data")
        shop.b.add_disk("/mnt/pg")
        shop.up("--place=db=b --move-data")
    finally:
        shop.b.do("rm -f /etc/systemd/system/multi-user.target.wants/mnt-pg.mount")


@pytest.mark.parametrize("mount", ["/mnt/pg:/data", "/mnt/pg/main:/data"])
def test_new_mount_over_data_in_use_is_red_and_keeps_old_copies(shop, mount):
    shop.start(mount).up("--place=db=b --move-data")
    disk = shop.b.add_disk("/mnt/pg")
    shop.b.do("mkdir /mnt/pg/main; echo text > /mnt/pg/main/older")
    (finding,) = (f for f in tool.list_findings(tool.open_session(shop.hosts)) if f.severity == "error")
    assert "is hidden by a disk that has since been mounted at /mnt/pg" in finding.seen
    assert "`umount /mnt/pg` on b" in list_ways(shop.refuse())[0]
    assert ("b", "missing") in shop.list_states()
    assert not plan_pruning(tool.list_data_rows(shop.hosts))
    disk.unmount()
    assert not shop.plan().projects[0].started
    disk.mount()
    shop.up("--use-data=db")
    assert (shop.list_databases(), shop.plan().projects[0].started) == ({"b": ["older"]}, set())


def test_folder_that_is_mounted_onto_itself_hides_nothing(shop):
    shop.start("/mnt/pg/main:/data").c.do("cd /mnt/pg; mv main old; cp -a old main; mount --bind . .")
    assert not shop.plan().projects[0].started


def test_safe_ways_come_first_and_old_data_has_its_date(shop):
    shop.start().c.do(f"touch -d @{LONG_AGO} {VOLUME}/row")
    began = time.time()
    shop.up("--place=db=b --move-data")
    ways = list_ways(shop.refuse("--place=db=c"))
    options = [way.split()[0] for way in ways]
    assert options == ["`--move-data", "`--place", "`--use-data", "`--start-empty"]
    (date,) = re.findall("without what was written since (.*)", ways[2])
    assert format_time(began) <= date <= format_time(time.time())
    assert any(note.endswith(date) for note in shop.plan("--place=db=c --use-data=db").projects[0].notes)
    shop.c.do("""sed -i 's/"current_until"/"unknown"/' /srv/overweave/.state/shop.json""")
    assert f"since {format_time(LONG_AGO)}" in shop.refuse("--place=db=c")


def test_source_that_dies_in_a_move_leaves_an_old_copy_and_an_unfinished_one_that_prune_keeps(shop):
    shop.start().up("--place=db=b --move-data")
    shop.write(shop.b, "later")
    shop.interrupt("--place=db=c --move-data", "copy and verify")
    others = {"hosts": [shop.a, shop.c], "away": ["b"]}
    refusal = shop.refuse("--move-data", **others)
    assert "c has an outdated copy in the volume shop_data, from 20" in refusal
    assert f"c has an unfinished copy in {VOLUME}.overweave-unfinished/copy" in refusal
    assert list_ways(refusal)[0].startswith("name all hosts")
    shop.up("--place=db=a --start-empty=db", **others)
    shop.write(shop.a, "restored")
    shop.up()
    prune(shop)
    assert f"{VOLUME}.overweave-unfinished/copy/later" in shop.c.read_files()
    shop.up("--place=db=c --move-data")
    prune(shop)
    assert [path for path in shop.c.read_files() if path.endswith("/later")]
    assert shop.list_databases() == {"c": ["restored"]}
