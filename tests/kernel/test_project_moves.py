"""A move copies while its service runs, with the real rsync between the hosts' real programs."""

import contextlib
import os
import random

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

from overweave.core.errors import ConnectionProblem, Interrupted, OverweaveError
from overweave.projects.data.listing import plan_pruning

pytestmark = pytest.mark.kernel
VOLUME = "/srv/docker/volumes/shop_data/_data"
MOVE = "--place=db=b --move-data"
MEGABYTE = 1 << 20


@pytest.fixture
def shop(project_hosts, tmp_path):
    yield Shop(project_hosts, tmp_path / "shop")
    for host in project_hosts:
        host.on_send = lambda data: data


def write_noise(host, name, size, seed=0):
    host.engine.locate(f"{VOLUME}/{name}").write_bytes(noise := random.Random(seed).randbytes(size))
    return noise


@contextlib.contextmanager
def count_bytes(host, limit=float("inf"), error=Interrupted):
    """Yield a list with the size of each message to a host. Beyond the limit, sending fails."""
    sizes = []

    def count(data):
        sizes.append(len(data))
        if sum(sizes) > limit:
            host.on_send = lambda data: data
            raise error("the run is cut off", host=host.name)
        return data

    host.on_send = count
    yield sizes
    host.on_send = lambda data: data


def run_until_stop(shop, command=MOVE, source=None):
    """Run a move as far as the service runs, and return the other steps."""
    steps = shop.plan(command).plan.steps
    tool.run_steps(shop.hosts, steps[: (stop := [*map(str, steps)].index("stop db"))])
    assert shop.find(source or shop.c).is_running
    return steps[stop:]


def test_service_stops_only_for_the_changed_part_of_a_large_file_and_no_renamed_one(shop):
    noise = bytearray(write_noise(shop.start().c, "table", 8 * MEGABYTE))
    log = write_noise(shop.c, "log-1", 2 * MEGABYTE, seed=1)
    rest = run_until_stop(shop)
    noise[5 * MEGABYTE : 5 * MEGABYTE + 3] = b"new"
    shop.c.engine.locate(f"{VOLUME}/table").write_bytes(noise)
    shop.c.do(f"cd {VOLUME}; mv log-1 log-2; rm row")
    with count_bytes(shop.b) as sizes:
        tool.run_steps(shop.hosts, rest)
    arrived = {path.name: path.read_bytes() for path in shop.b.engine.locate(VOLUME).iterdir()}
    assert arrived == {"table": noise, "log-2": log}
    assert sum(sizes) < MEGABYTE / 8


@pytest.mark.parametrize(
    ("more", "stop"),
    [({}, "stop db"), ({"image": "web", "deploy": {"update_config": {"order": "stop-first"}}}, "remove db")],
    ids=["with data", "stops first"],
)
def test_mounted_files_are_on_the_new_host_before_the_stop(shop, more, stop):
    (shop.folder / "conf").mkdir(parents=True)
    (shop.folder / "conf/db.conf").write_text("settings")
    write_project(shop.folder, volumes=["data:/data"] * (not more) + ["./conf:/conf:ro"], **more)
    shop.up("--place=db=c")
    if not more:
        shop.write(shop.c, "row")
    steps = shop.plan(MOVE).plan.steps
    index = next(index for index, step in enumerate(steps) if str(step).startswith(stop))
    tool.run_steps(shop.hosts, steps[:index])
    assert shop.find(shop.c).is_running
    assert [*shop.b.read_files("/srv/overweave/shop/conf").values()] == ["settings"]
    assert "copy what has changed in ./conf" not in map(str, steps[index:])
    tool.run_steps(shop.hosts, steps[index:])
    assert (shop.find(shop.b).is_running, shop.plan().plan.steps) == (True, ())


def test_files_that_a_neighbour_on_the_new_host_sees_change_only_in_the_release(shop):
    (shop.folder / "conf").mkdir(parents=True)
    (shop.folder / "conf/db.conf").write_text("old")
    neighbour = {"cache": {"image": "web", "volumes": ["./conf:/conf:ro"]}}
    write_project(shop.folder, others=neighbour, volumes=["data:/data", "./conf:/conf:ro"])
    shop.up("--place=db=c --place=cache=b")
    shop.write(shop.c, "row")
    (shop.folder / "conf/db.conf").write_text("new")
    rest = run_until_stop(shop)
    assert [*shop.b.read_files("/srv/overweave/shop/conf").values()] == ["old"]
    tool.run_steps(shop.hosts, rest)
    assert [*shop.b.read_files("/srv/overweave/shop/conf").values()] == ["new"]


def test_change_with_the_same_size_and_time_is_not_missed(shop):
    rest = run_until_stop(shop.start())
    before = (row := shop.c.engine.locate(f"{VOLUME}/row")).stat()
    row.write_text("TEXT")
    os.utime(row, ns=(before.st_atime_ns, before.st_mtime_ns))
    tool.run_steps(shop.hosts, rest)
    assert shop.b.read_files(VOLUME) == {f"{VOLUME}/row": "TEXT"}


@pytest.mark.parametrize("has_rsync", [True, False])
def test_holes_hard_links_and_attributes_arrive_as_they_are_at_the_stop(shop, has_rsync):
    if not has_rsync:
        shop.b.remove_rsync()
    shop.start().c.do(f"cd {VOLUME}; truncate -s 64M holes; ln row linked; echo a > one; ln one parted")
    os.setxattr(shop.c.engine.locate(f"{VOLUME}/row"), "trusted.kind", b"old")
    rest = run_until_stop(shop)
    shop.c.do(f"cd {VOLUME}; cp -p one new; mv new parted; ln -s /etc link; chown 70:71 row; chmod 2750 .")
    os.setxattr(shop.c.engine.locate(f"{VOLUME}/row"), "trusted.kind", b"new")
    tool.run_steps(shop.hosts, rest)
    listing = ("sh", "-c", f"cd {VOLUME}; stat -c '%N %h %u:%g %a %y' *; stat -c %a .; du -k holes")
    assert shop.b.run(listing).stdout == shop.c.run(listing).stdout
    assert os.getxattr(shop.b.engine.locate(f"{VOLUME}/row"), "trusted.kind") == b"new"


def test_transfer_is_compressed(shop):
    shop.start().write(shop.c, "text", "a row of a table\n" * (MEGABYTE // 4))
    with count_bytes(shop.b) as sizes:
        shop.up(MOVE)
    assert sum(sizes) < MEGABYTE / 4


@pytest.mark.parametrize("mount", ["data:/data", "/mnt/pg:/data"])
def test_interrupted_first_pass_changes_no_record_and_is_resumed(shop, mount):
    shop.b.do("mkdir /mnt/pg; mount -t tmpfs none /mnt/pg")
    source = shop.find(shop.start(mount).c).mounts[0]["Source"]
    shop.c.engine.locate(f"{source}/table").write_bytes(random.Random(0).randbytes(8 * MEGABYTE))
    with count_bytes(shop.b, 6 * MEGABYTE), pytest.raises(Interrupted):
        shop.type(f"up {MOVE}")
    assert (shop.find(shop.c).is_running, shop.plan().plan.steps) == (True, ())
    assert shop.list_states() == [("b", "unfinished"), ("c", "in use")]
    with count_bytes(shop.b) as sizes:
        shop.type(f"up {MOVE}")
    assert (shop.find(shop.b).is_running, sum(sizes) < 4 * MEGABYTE) == (True, True)


def test_remains_of_a_move_that_is_given_up_are_pruned(shop):
    run_until_stop(shop.start("/mnt/pg:/data"))
    shop.up("--place=db=c")
    tool.run_steps(shop.hosts, plan_pruning(tool.list_data_rows(shop.hosts)).steps)
    assert (shop.b.read_files("/mnt"), shop.list_databases()) == ({}, {"c": ["row"]})


def test_way_back_takes_the_old_copy_as_its_base_and_does_not_change_it(shop):
    old = write_noise(shop.start().c, "table", 8 * MEGABYTE)
    shop.up(MOVE)
    shop.b.engine.locate(f"{VOLUME}/table").write_bytes(b"new" + old[3:])
    with count_bytes(shop.c) as sizes:
        shop.up("--place=db=c --move-data")
    (aside,) = shop.c.engine.locate(VOLUME).parent.glob("_data.before-*")
    assert (aside / "table").read_bytes() == old
    assert shop.c.engine.locate(f"{VOLUME}/table").read_bytes() == b"new" + old[3:]
    assert sum(sizes) < MEGABYTE / 4


def test_single_file_moves_without_its_neighbours(shop):
    shop.c.do("mkdir '/mnt/a b'; cd '/mnt/a b'; echo rows > 'ä [1].db'; echo secret > other")
    shop.write = lambda *_: None
    shop.start("/mnt/a b/ä [1].db:/app.db", image="web")
    tool.run_steps(shop.hosts, run_until_stop(shop)[:0])
    assert [*shop.b.read_files("/mnt").values()] == ["rows\n"]
    shop.up(MOVE)
    assert shop.b.read_files("/mnt") == {"/mnt/a b/ä [1].db": "rows\n"}


def test_plan_gives_the_size_and_names_the_host_that_lacks_rsync(shop):
    write_noise(shop.start().c, "table", 3 * MEGABYTE)
    planned = shop.plan(MOVE)
    assert "copy the volume shop_data (3.0 MB) from c while it is in use" in map(str, planned.plan.steps)
    assert planned.projects[0].notes == []
    shop.b.remove_rsync()
    (note,) = shop.plan(MOVE).projects[0].notes
    assert "db is down for the whole copy of the volume shop_data (3.0 MB)" in note
    assert "or later on b," in note


@pytest.mark.parametrize("error", [Interrupted, ConnectionProblem])
def test_source_runs_again_when_the_last_pass_is_cut_off(shop, error):
    source = shop.find(shop.start().c)

    def cut_after_stop(data):
        if not source.is_running:
            raise error("the run is cut off", host="b")
        return data

    shop.b.on_send = cut_after_stop
    with pytest.raises(error):
        shop.type(f"up {MOVE}")
    shop.b.on_send = lambda data: data
    assert (shop.list_databases(), shop.find(shop.c) is source) == ({"c": ["row"]}, True)
    if error is Interrupted:
        assert (shop.plan().plan.steps, tool.list_findings(tool.open_session(shop.hosts))) == ((), [])
    shop.write(shop.c, "later")
    shop.type(f"up {MOVE}")
    assert shop.list_databases() == {"b": ["later", "row"]}


@pytest.mark.parametrize("command", [f"up {MOVE}", "drain c --to b --move-data"])
def test_source_runs_again_when_the_target_does_not_start(shop, command):
    shop.start().b.engine.fails_to_start = True
    with pytest.raises(OverweaveError, match="shop is back at release"):
        shop.type(command)
    assert (shop.list_databases(), shop.plan().plan.steps) == ({"c": ["row"]}, ())
