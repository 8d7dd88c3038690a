"""`data --prune` deletes no only copy, and nothing of another project."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.core.errors import OverweaveError, Refused, UsageError
from overweave.projects.data.listing import discard_copies, plan_pruning

pytestmark = pytest.mark.kernel
VOLUME = "/srv/docker/volumes/shop_data/_data"


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def prune(shop, *discarded):
    """Return the outdated copies that stay."""
    rows = discard_copies(tool.list_data_rows(shop.hosts), discarded)
    tool.run_steps(shop.hosts, plan_pruning(rows).steps)
    return [row for row in rows if row.kept_because and row.state != "in use"]


def count_rows(host):
    return sum(path.endswith("/row") for path in host.read_files())


def write_service(folder, mount, **sections):
    folder.mkdir(exist_ok=True)
    services = {"db" if folder.name == "shop" else "backup": {"image": folder.name, "volumes": [mount]}}
    (folder / "compose.yaml").write_text(json.dumps({"services": services, **sections}))


@pytest.mark.parametrize("option", ["--start-empty=db", "--leave-data"])
def test_copy_that_was_never_copied_goes_only_by_its_name(shop, option):
    shop.start().up(f"--place=db=b {option}")
    shop.write(shop.b, "new")
    (kept,) = prune(shop)
    assert (kept.state, count_rows(shop.c)) == ("only copy", 1)
    assert (prune(shop, kept.address), count_rows(shop.c)) == ([], 0)


def test_what_was_set_aside_from_an_only_copy_goes_only_by_its_name(shop):
    shop.start().up("--place=db=b --start-empty=db")
    shop.write(shop.b, "new")
    shop.up("--place=db=c --move-data")
    (kept,) = prune(shop)
    assert (kept.state, count_rows(shop.c), shop.b.read_files(VOLUME)) == ("only copy", 1, {})
    assert (prune(shop, kept.address), shop.list_databases()) == ([], {"c": ["new"]})
    assert count_rows(shop.c) == 0


def test_source_of_a_move_stays_once_its_copy_was_given_up(shop):
    shop.start().up("--place=db=b --move-data")
    shop.b.wipe()
    shop.up("--start-empty=db")
    shop.write(shop.b, "new")
    assert ([row.host for row in prune(shop)], count_rows(shop.c)) == (["c"], 1)


def test_data_in_use_and_unknown_paths_can_not_be_discarded(shop):
    with pytest.raises(Refused, match="it is not outdated"):
        prune(shop.start(), f"c:{VOLUME}")
    with pytest.raises(UsageError, match="names no copy"):
        prune(shop, "c:/srv")


def test_copy_that_changes_after_the_question_stays(shop):
    shop.start().up("--place=db=b --move-data")
    steps = plan_pruning(tool.list_data_rows(shop.hosts)).steps
    shop.c.do(f"touch {VOLUME}/backup")
    with pytest.raises(OverweaveError, match="has changed since it was listed"):
        tool.run_steps(shop.hosts, steps)


def test_path_of_a_project_without_containers_stays(shop):
    shop.start("/mnt/media:/data").up("--place=db=b --move-data")
    own, shop.folder = shop.folder, shop.folder.with_name("bak")
    write_service(shop.folder, "/mnt/media:/media")
    shop.up("--place=backup=c")
    shop.c.engine.containers.remove(shop.find(shop.c, "backup"))
    shop.folder = own
    (kept,) = prune(shop)
    assert (kept.kept_because, kept.can_be_discarded) == ("it is needed by the project bak", False)
    assert count_rows(shop.c) == 1


def test_external_volume_goes_only_by_its_name(shop):
    for host in (shop.b, shop.c):
        host.engine.create_volume("media")
    write_service(shop.folder, "media:/data", volumes={"media": {"external": True}})
    shop.up("--place=db=c")
    shop.write(shop.c, "row")
    shop.up("--place=db=b --move-data")
    (kept,) = prune(shop)
    assert ("external volume" in kept.kept_because, count_rows(shop.c)) == (True, 1)
    assert (prune(shop, kept.address), count_rows(shop.c)) == ([], 0)


def test_settings_that_a_host_had_before_an_adoption_are_kept_and_called_so(shop):
    write_service(shop.folder, "./conf:/conf:ro")
    (shop.folder / "conf").mkdir()
    (shop.folder / "conf/row").write_text("theirs\n")
    shop.c.do("mkdir -p /srv/old/shop/conf; echo theirs > /srv/old/shop/conf/row")
    shop.c.engine.locate("/srv/old/shop/compose.yaml").write_text((shop.folder / "compose.yaml").read_text())
    shop.c.do("cd /srv/old/shop; docker compose up -d")
    shop.type("up")
    (shop.folder / "conf/row").write_text("yours")
    shop.type("up")
    shop.type("up --place=db=b")
    (kept,) = prune(shop)
    assert kept.kept_because == "it has the host's own files, as they were before `up` replaced them"
    assert shop.c.read_files(kept.path) == {f"{kept.path}/row": "theirs\n"}
