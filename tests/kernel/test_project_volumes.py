"""A service runs on the place that its volume's definition names, whatever Docker's volume was before."""

import json
import os

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.project_fleet.history import run_history
from tests.kernel.project_fleet.volume_history import BEGINNINGS, VolumeHistory
from tests.kernel.test_project_data import Shop

from overweave.agent.model.record_format import locate_record
from overweave.core.errors import OverweaveError
from overweave.projects.data.listing import plan_pruning
from overweave.projects.data.steps import ReplaceVolume

pytestmark = pytest.mark.kernel

SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", len(BEGINNINGS)))
PLAIN = "/srv/docker/volumes/shop_data/_data"
NEAR = "/srv/overweave/shop/pg"


def bind(device, flags="bind"):
    return {"driver_opts": {"type": "none", "o": flags, "device": device}}


def share(flags, device=":/export"):
    return {"driver_opts": {"type": "nfs", "o": flags, "device": device}}


FORMS = {PLAIN: None, "/mnt/old": bind("/mnt/old"), "/mnt/new": bind("/mnt/new"), NEAR: bind("./pg")}
CHANGES = [
    (PLAIN, "/mnt/new"),
    ("/mnt/old", "/mnt/new"),
    ("/mnt/old", PLAIN),
    (PLAIN, NEAR),
    (NEAR, "/mnt/new"),
]


@pytest.fixture
def shop(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop")
    shop.c.do("mkdir /mnt/old /mnt/new")
    (shop.folder / "pg").mkdir(parents=True)
    return shop


def list_findings(shop):
    return tool.list_findings(tool.open_session(shop.hosts))


def assert_settled(shop, folder, rows):
    assert (shop.find(shop.c).mounts[0]["Source"], shop.list_databases()) == (folder, {"c": rows})
    assert ([*map(str, shop.plan().plan.steps)], list_findings(shop)) == ([], [])


def move_and_keep_volume(shop):
    """Move the data as releases did that left Docker's volume alone."""
    steps = shop.plan("--move-data=db").plan.steps
    tool.run_steps(shop.hosts, [step for step in steps if not isinstance(step, ReplaceVolume)])


@pytest.mark.parametrize(
    "other", [bind("/mnt/old"), bind("/mnt//old/"), bind("/mnt/old", "rw,bind")], ids=str
)
def test_bound_volume_is_one_place_however_it_is_written(shop, other):
    shop.start(volume=bind("/mnt/old"))
    container = shop.find(shop.c)
    write_project(shop.folder, volume=other)
    shop.up()
    assert shop.find(shop.c) is container
    assert_settled(shop, "/mnt/old", ["row"])


def test_bound_volume_moves_to_another_host(shop):
    shop.start(volume=bind("/mnt/old")).up("--place=db=b --move-data=db")
    assert (shop.list_databases(), shop.plan().plan.steps) == ({"b": ["row"]}, ())


def test_record_with_two_keys_for_a_bound_volume_is_taken_over(shop):
    container = shop.start(volume=bind("/mnt/old")).find(shop.c)
    for file in (host.engine.locate(locate_record("shop")) for host in shop.hosts):
        record = json.loads(file.read_text())
        record["placement"]["views"]["db"]["/data"] = ["volume:shop_data", ""]
        file.write_text(json.dumps(record))
    shop.up()
    assert (shop.find(shop.c), container.starts) == (container, 1)
    assert_settled(shop, "/mnt/old", ["row"])


@pytest.mark.parametrize(("before", "after"), CHANGES)
def test_new_place_arrives_with_the_data_and_the_way_back_is_open(shop, before, after):
    write_project(shop.start(volume=FORMS[before]).folder, volume=FORMS[after])
    assert "`--move-data db` stops it and copies the data" in shop.refuse()
    shop.up("--move-data=db")
    shop.write(shop.c, "later")
    assert_settled(shop, after, ["later", "row"])
    assert shop.list_states() == [("c", "in use"), ("c", "left behind")]

    write_project(shop.folder, volume=FORMS[before])
    shop.up("--move-data=db")
    assert_settled(shop, before, ["later", "row"])
    tool.run_steps(shop.hosts, plan_pruning(tool.list_data_rows(shop.hosts)).steps)
    assert_settled(shop, before, ["later", "row"])
    assert sum(path.endswith("/row") for path in shop.c.read_files()) == 1


@pytest.mark.parametrize(("before", "after"), CHANGES[:3])
def test_rollback_takes_a_new_place_back(shop, before, after):
    write_project(shop.start(volume=FORMS[before]).folder, volume=FORMS[after])
    shop.type("up --move-data=db")
    shop.write(shop.c, "later")
    shop.type("rollback --move-data=db")
    assert (shop.find(shop.c).mounts[0]["Source"], shop.list_databases()) == (before, {"c": ["later", "row"]})


@pytest.mark.parametrize(("before", "after"), CHANGES[:3])
@pytest.mark.parametrize("step", ["make the volume", "start db"])
def test_interrupted_replacement_is_finished(shop, before, after, step):
    write_project(shop.start(volume=FORMS[before]).folder, volume=FORMS[after])
    shop.interrupt("--move-data=db", step)
    shop.up("--move-data=db")
    assert_settled(shop, after, ["row"])


def test_empty_start_on_a_new_folder_keeps_the_plain_volumes_data(shop):
    write_project(shop.start().folder, volume=FORMS["/mnt/new"])
    shop.up("--start-empty=db")
    assert_settled(shop, "/mnt/new", [])
    tool.run_steps(shop.hosts, plan_pruning(tool.list_data_rows(shop.hosts)).steps)
    assert [*map(os.path.basename, shop.c.read_files("/srv/docker"))] == ["row"]


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(("before", "after"), [*CHANGES[:2], CHANGES[3]])
def test_writes_to_a_volume_that_was_never_replaced_are_found_and_moved(shop, before, after, is_down):
    write_project(shop.start(volume=FORMS[before]).folder, volume=FORMS[after])
    move_and_keep_volume(shop)
    shop.write(shop.c, "later")
    (finding,) = list_findings(shop)
    assert f"the volume shop_data, which does not lead to {after}" in finding.seen
    assert "up -p shop --move-data db" in finding.fix
    if is_down:
        tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts))
    assert "`--move-data db` stops it and copies the data" in shop.refuse()
    shop.up("--move-data=db")
    assert_settled(shop, after, ["later", "row"])


def test_files_may_return_to_the_volume_that_was_never_replaced(shop):
    write_project(shop.start().folder, volume=FORMS["/mnt/new"])
    move_and_keep_volume(shop)
    shop.write(shop.c, "later")
    write_project(shop.folder)
    shop.up()
    assert_settled(shop, PLAIN, ["later", "row"])


def test_new_options_for_the_same_share_arrive_and_another_share_needs_an_answer(shop):
    write_project(shop.folder, volume=share("addr=files"))
    shop.up("--place=db=c")
    write_project(shop.folder, volume=(wanted := share("addr=files,soft")))
    shop.up()
    assert shop.c.engine.volumes["shop_data"]["Options"] == wanted["driver_opts"]

    write_project(shop.folder, volume=(wanted := share("addr=other,password=secret")))
    assert ("`--use-data db`" in (refusal := shop.refuse()), "secret" in refusal) == (True, False)
    shop.up("--use-data=db")
    assert shop.c.engine.volumes["shop_data"]["Options"] == wanted["driver_opts"]
    assert not shop.plan().plan.steps


def test_volume_of_another_driver_is_never_removed(shop):
    shop.start().c.engine.volumes["shop_data"]["Driver"] = "cloud"
    assert "is a volume of the driver cloud" in shop.refuse("--start-empty=db")
    write_project(shop.folder, volume={"name": "shop_data", "external": True})
    shop.up()
    assert shop.list_databases() == {"c": ["row"]}


def test_volume_that_a_stranger_has_is_refused_before_the_stop(shop):
    write_project(shop.start().folder, volume=FORMS["/mnt/new"])
    database = shop.find(shop.c)
    mounts = [database.mounts[0] | {"RW": False}]
    shop.c.engine.create_container("bak", "backup", "/srv/bak", database.config, mounts=mounts)
    refusal = shop.refuse("--move-data=db")
    assert ("bak-backup-1 has it, too" in refusal, "docker rm" in refusal) == (True, False)


def test_volume_that_somebody_has_made_by_hand_is_never_removed(shop):
    volume = shop.start().c.engine.volumes["shop_data"]
    volume["Labels"] = None
    write_project(shop.folder, volume=FORMS["/mnt/new"])
    assert "somebody else has this one" in shop.refuse("--move-data=db")
    assert shop.c.engine.volumes["shop_data"] is volume


@pytest.mark.parametrize("is_down", [False, True])
def test_image_that_keeps_its_data_elsewhere_is_refused(shop, is_down):
    shop.start("data:/data/inner", image="db-inner")
    if is_down:
        tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts))
    write_project(shop.folder, mount="data:/data/inner", image="db-volume")
    with pytest.raises(
        OverweaveError, match="its new image keeps its data at /data, where it would start empty"
    ):
        shop.type("up")
    assert [c.config["image"] for c in shop.c.engine.containers if c.service == "db"] == ["db-inner"] * (
        not is_down
    )
    shop.type("up --use-data=db")
    assert (shop.find(shop.c).config["image"], shop.plan().plan.steps) == ("db-volume", ())


@pytest.mark.parametrize(("before", "after"), [("db-volume", "web"), ("web", "db-state")])
def test_image_that_only_loses_or_gains_a_volume_needs_no_option(shop, before, after):
    write_project(shop.start(image=before).folder, image=after)
    shop.type("up")
    assert (shop.find(shop.c).config["image"], shop.list_databases()) == (after, {"c": ["row"]})


@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_history_with_volumes_of_any_form_breaks_a_promise(project_hosts, seed):
    history = run_history(project_hosts, seed, 10, VolumeHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])
