"""Data is what a service sees at a path: no change of its files or its image hides it unasked."""

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

from overweave.core.errors import Refused

pytestmark = pytest.mark.kernel
VOLUME = "/srv/docker/volumes/shop_data/_data"


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def take_down(shop):
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts))


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["data:/pg/data"], ["data:/pg"]),
        (["data:/pg"], ["data:/pq"]),
        (["/mnt/pg/main:/pg"], ["/mnt/pg:/pg"]),
        (["./pg/one:/pg", "./pg:/all"], ["./pg/two:/pg", "./pg:/all"]),
        (["data:/pg"], ["other:/pg", "data:/old"]),
    ],
)
def test_changed_mount_that_hides_data_needs_an_option_once(shop, before, after, is_down):
    shop.start(image="web", volumes=before)
    if is_down:
        take_down(shop)
    write_project(shop.folder, image="web", volumes=after)
    assert "db would no longer see the data at /pg" in (refusal := shop.refuse())
    assert "`--use-data db`" in refusal
    shop.up("--use-data=db")
    assert shop.plan().plan.steps == ()
    assert sum(path.endswith("/row") for path in shop.c.read_files()) == 1


def test_service_that_drops_a_mount_which_another_keeps_needs_an_option_once(shop):
    others = {"backup": {"image": "web", "volumes": ["data:/data:ro"]}}
    shop.start(image="web", others=others)
    write_project(shop.folder, mount="", image="web", others=others)
    assert "db would no longer see the data at /data" in shop.refuse()
    shop.up("--start-empty=db")
    assert shop.plan().plan.steps == ()


@pytest.mark.parametrize(
    "change", [{"volumes": ["data:/data", "other:/data/inner"]}, {"tmpfs": "/data/inner:size=1m"}]
)
def test_new_mount_inside_the_data_needs_an_option_only_if_it_covers_files(shop, change):
    write_project(shop.start().folder, **change)
    shop.c.do(f"mkdir {VOLUME}/inner")
    assert shop.plan().plan
    shop.c.do(f"touch {VOLUME}/inner/row")
    assert "db would no longer see the data at /data/inner" in shop.refuse()


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["/mnt/pg/main:/pg/main"], ["/mnt/pg:/pg"]),
        (["data:/pg"], ["data:/pg/"]),
        (["data:/pg"], ["data:/pg:ro"]),
        (["data:/pg"], ["data:/pg", "./compose.yaml:/pg/row:ro"]),
    ],
)
def test_changed_mount_that_shows_the_same_data_needs_no_option(shop, before, after):
    write_project(shop.start(image="web", volumes=before).folder, image="web", volumes=after)
    assert shop.plan().projects[0].changes_data is False


@pytest.mark.parametrize("image", ["web", "db-state"])
def test_pulled_image_without_the_volume_is_refused_before_the_stop(shop, image):
    running = shop.find(shop.start("").c)
    write_project(shop.folder, mount="", image=f"{image}:2")
    with pytest.raises(Refused, match="db would no longer mount the anonymous volume at /data"):
        shop.type("up")
    assert (shop.find(shop.c) is running, running.starts) == (True, 1)
    assert tool.list_findings(tool.open_session(shop.hosts)) == []
    write_project(shop.folder, mount="data:/data", image=f"{image}:2")
    shop.type("up --move-data=db")
    assert shop.list_databases() == {"c": ["row"]}


def test_answer_counts_for_an_image_that_the_same_run_pulls(shop):
    write_project(shop.start("").folder, mount="", image="db-state")
    shop.type("up --start-empty=db")
    assert (shop.list_databases(), shop.plan().plan.steps) == ({"c": []}, ())
    assert ("c", "only copy") in shop.list_states()


def test_anonymous_volume_inside_a_named_one_is_not_dropped_with_its_image(shop):
    inner = shop.find(shop.start(image="db-inner").c).mounts[1]["Source"]
    shop.c.do(f"touch {inner}/row")
    write_project(shop.folder, image="db-volume")
    with pytest.raises(Refused, match="the anonymous volume at /data/inner"):
        shop.type("up")


def test_volume_of_a_pulled_image_does_not_cover_data(shop):
    shop.start().c.do(f"mkdir {VOLUME}/inner; touch {VOLUME}/inner/row")
    write_project(shop.folder, image="db-inner")
    with pytest.raises(Refused, match="db would no longer see the data at /data/inner"):
        shop.type("up")


def test_pulled_image_with_the_same_volume_needs_no_option(shop):
    write_project(shop.start("").folder, mount="", image="db-volume:2")
    shop.type("up")
    assert (shop.find(shop.c).config["image"], shop.list_databases()) == ("db-volume:2", {"c": ["row"]})


def test_text_file_is_data_once_its_service_has_written_to_it(shop):
    write_project(shop.folder, mount="./db.json:/db.json", image="web")
    (shop.folder / "db.json").write_text("[]")
    shop.up("--place=db=c")
    assert shop.plan("--place=db=b,c --members=db").plan
    shop.c.engine.locate(shop.find(shop.c).mounts[0]["Source"]).write_text("[1]")
    assert "b would serve a separate copy" in shop.refuse("--place=db=b,c --members=db")
    shop.up("--place=db=b --move-data")
    assert shop.b.engine.locate(shop.find(shop.b).mounts[0]["Source"]).read_text() == "[1]"
