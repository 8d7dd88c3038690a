"""`down --files` removes what is Overweave's, and no data, and nothing of anybody else."""

import json
import os

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

from overweave.agent.model.placement import ROOT
from overweave.cli.report.leaving.text import (
    format_overrides,
    render_next_steps,
    render_staying,
    render_warnings,
)
from overweave.core.errors import OverweaveError
from overweave.projects.daily.down import plan_down
from overweave.projects.daily.leaving import plan_leaving, survey_leaving
from overweave.projects.data.listing import discard_copies, plan_pruning
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel
VOLUME = "/srv/docker/volumes/shop_data/_data"
TOP = f"{ROOT}/shop"


@pytest.fixture
def shop(project_hosts, tmp_path):
    (folder := tmp_path / "shop").mkdir()
    (folder / ".env").write_text("PASSWORD=swordfish\n")
    (folder / "www").mkdir()
    (folder / "www/index.html").write_text("hello")
    return Shop(project_hosts, folder)


def survey(shop, folder="", hosts=None):
    session = tool.open_session(hosts or shop.hosts)
    return survey_leaving(session, "shop", survey_project(session, "shop"), folder)


def list_steps(leaving):
    stages = *plan_down("shop", leaving.own_states, volumes=False), *plan_leaving(leaving)
    return [step for stage in stages for step in stage.steps]


def leave(shop, folder=""):
    """Run `down --files`, and return what it says."""
    tool.run_steps(shop.hosts, list_steps(leaving := survey(shop, folder)))
    lines = *render_staying(leaving), *render_warnings(leaving), *render_next_steps(leaving)
    return "\n".join(line.plain for line in lines)


def list_traces(shop):
    """Return the hosts that have our folder or one of our tags."""
    return [
        host.name
        for host in shop.hosts
        if host.engine.locate(ROOT).exists() or "overweave" in json.dumps(host.engine.answer("/images/json"))
    ]


def read_all(shop):
    return {f"{host.name}:{path}": text for host in shop.hosts for path, text in host.read_files().items()}


def test_only_the_valid_copy_of_a_volume_stays(shop):
    shop.start(environment={"PASSWORD": "${PASSWORD}"}).up("--place=db=b --move-data")
    shop.up("--place=db=c --move-data")
    assert list_traces(shop) == ["a", "b", "c"]
    assert leave(shop) == "what stays of shop\n  on c\n    the volume shop_data"
    assert (read_all(shop), list_traces(shop)) == ({f"c:{VOLUME}/row": "text"}, [])
    assert list_steps(survey(shop)) == []


def test_project_that_is_down_already_leaves_all_the_same(shop):
    shop.start().up("--place=db=b --move-data")
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts))
    leave(shop)
    assert (read_all(shop), list_traces(shop)) == ({f"b:{VOLUME}/row": "text"}, [])


def test_anonymous_volume_is_named_in_an_override(shop):
    volume = shop.start("").find(shop.c).mounts[0]["Name"]
    assert f'- "{volume}:/data"' in format_overrides(survey(shop))["c"]
    leave(shop)
    assert read_all(shop) == {f"c:/srv/docker/volumes/{volume}/_data/row": "text"}


def test_folder_with_data_stays_until_it_is_given_a_place(shop):
    shop.start("./pg:/data").c.do(f"mkdir {TOP}/pg/empty")
    assert "--data-to FOLDER" in leave(shop)
    assert read_all(shop) == {f"c:{TOP}/pg/row": "text"}
    assert list_steps(survey(shop)) == []
    assert "/srv/shop/pg" in leave(shop, "/srv/shop")
    assert (read_all(shop), list_traces(shop)) == ({"c:/srv/shop/pg/row": "text"}, [])
    assert shop.c.engine.locate("/srv/shop/pg/empty").is_dir()
    assert shop.c.engine.locate("/srv/shop").stat().st_mode & 0o777 == 0o750


def test_data_reaches_another_disk_with_its_owner_and_replaces_the_clone(shop):
    shop.start().a.do(f"echo new > {TOP}/www/upload; chown -R 33 {TOP}/www")
    shop.a.do("mkdir -p /mnt/shop/www; printf hello > /mnt/shop/www/index.html")
    leave(shop, "/mnt/shop")
    assert shop.a.read_files() == {"/mnt/shop/www/index.html": "hello", "/mnt/shop/www/upload": "new\n"}
    assert (shop.a.engine.locate("/mnt/shop/www").stat().st_uid, list_traces(shop)) == (33, [])


def test_data_that_does_not_fit_on_the_other_disk_stays_whole(shop):
    shop.start("./pg:/data").write(shop.c, "large", "x" * (2 << 20))
    shop.c.add_disk("/mnt/small", 1)
    with pytest.raises(OverweaveError, match="can't be copied, and stays"):
        leave(shop, "/mnt/small")
    assert sorted(shop.c.read_files()) == [f"{TOP}/pg/large", f"{TOP}/pg/row"]


@pytest.mark.parametrize(
    ("script", "folder", "reason"),
    [
        ("mkdir -p /mnt/shop/pg; echo old > /mnt/shop/pg/row", "/mnt/shop", "/mnt/shop/pg/row is in the way"),
        ("touch /mnt/shop", "/mnt/shop", "/mnt/shop is no folder"),
        (f"ln -s {TOP} /mnt/shop", "/mnt/shop", f"{ROOT} is Overweave's"),
    ],
)
def test_target_that_is_not_free_is_refused(shop, script, folder, reason):
    shop.start("./pg:/data").c.do(script)
    with pytest.raises(OverweaveError, match=reason):
        survey(shop, folder)


def test_whole_mounted_project_is_handed_over_without_the_files_for_compose(shop):
    write_project(shop.folder, mount=".:/data", environment={"PASSWORD": "${PASSWORD}"})
    shop.up()
    shop.write(shop.a, "row")
    leave(shop, "/srv/shop")
    assert sorted(shop.a.read_files()) == [
        f"/srv/shop/{n}" for n in ("compose.yaml", "row", "www/index.html")
    ]
    assert list_traces(shop) == []


def test_image_that_has_run_under_our_name_stays_and_is_named(shop):
    shop.start().b.engine.images["db-volume"] = "sha256:" + "0" * 60 + "da7a"
    shop.up("--place=db=b --move-data")
    image = shop.find(shop.b).image_id
    assert f"`docker tag {image} db-volume`" in leave(shop)
    assert "kept-" not in json.dumps(shop.b.engine.answer("/images/json"))
    assert shop.b.engine.answer(f"/images/{image}/json")


def test_file_that_is_written_after_the_plan_stays(shop):
    steps = list_steps(survey(shop.start()))
    shop.a.do(f"echo new > {TOP}/www/upload")
    with pytest.raises(OverweaveError, match="was written after the plan"):
        tool.run_steps(shop.hosts, steps)
    leave(shop, "/srv/shop")
    assert (sorted(map(os.path.basename, shop.a.read_files())), list_traces(shop)) == (
        ["index.html", "upload"],
        [],
    )


def test_only_copy_stays_until_it_is_discarded(shop):
    shop.start("./pg:/data").up("--place=db=b --start-empty=db")
    shop.write(shop.b, "new")
    assert f"--prune --discard c:{TOP}/pg" in leave(shop, "/mnt/shop")
    assert read_all(shop) == {"b:/mnt/shop/pg/new": "text", f"c:{TOP}/pg/row": "text"}
    rows = discard_copies(tool.list_data_rows(shop.hosts), [f"c:{TOP}/pg"])
    tool.run_steps(shop.hosts, plan_pruning(rows).steps)
    leave(shop)
    assert (read_all(shop), list_traces(shop)) == ({"b:/mnt/shop/pg/new": "text"}, [])


def test_old_copy_stays_if_the_valid_one_is_missing(shop):
    shop.start().up("--place=db=b --move-data")
    shop.b.wipe()
    assert "because the valid copy is missing" in leave(shop)
    assert read_all(shop) == {f"c:{VOLUME}/row": "text"}


def test_unfinished_move_and_missing_host_are_refused(shop):
    shop.start()
    with pytest.raises(OverweaveError, match="shop is also on c, and --files needs all its hosts"):
        survey(shop, hosts=shop.hosts[:2])
    shop.interrupt("--place=db=b --move-data", "remove db")
    with pytest.raises(OverweaveError, match="a move of the data of shop is unfinished"):
        survey(shop)


def test_edited_and_foreign_files_stay_and_are_named(shop):
    shop.start().c.do(f"printf ' ' >> {TOP}/compose.yaml; echo notes > {TOP}/notes")
    said = leave(shop)
    assert sorted(shop.c.read_files(ROOT)) == [f"{TOP}/compose.yaml", f"{TOP}/notes"]
    assert f"{TOP}/notes, which somebody else" in said
    shop.c.do(f"rm {TOP}/compose.yaml {TOP}/notes")
    leave(shop)
    assert list_traces(shop) == []


def test_other_project_keeps_its_files_and_what_it_mounts(shop):
    own = shop.start("./pg:/data").folder
    (other := own.with_name("shop-bak")).mkdir()
    services = {"backup": {"image": "bak", "volumes": [f"{TOP}/pg:/backup:ro"]}}
    (other / "compose.yaml").write_text(json.dumps({"services": services}))
    shop.folder = other
    shop.up("--place=backup=c")
    with pytest.raises(OverweaveError, match="it is needed by shop-bak-backup-1"):
        survey(shop, "/mnt/shop")
    leave(shop)
    assert (shop.plan().plan.steps, shop.find(shop.c, "backup").is_running) == ((), True)
    assert shop.c.read_files(TOP) == {f"{TOP}/pg/row": "text"}


def test_run_that_is_cut_off_at_any_step_is_finished_by_the_next(shop):
    shop.start("./pg:/data").up("--place=db=b --move-data")
    for _ in range(30):
        tool.run_steps(shop.hosts, list_steps(survey(shop, "/mnt/shop"))[:1])
        if survey(shop).states["b"].record["pins"]:
            break
    leave(shop, "/mnt/shop")
    assert (read_all(shop), list_traces(shop)) == ({"b:/mnt/shop/pg/row": "text"}, [])
