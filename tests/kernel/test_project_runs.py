"""`run` from the user's files: before the first `up`, and beside a release that stays as it is."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.test_project_data import Shop

from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError
from overweave.projects.change.one_offs import RunRequest, for_run
from overweave.projects.daily.console import run_one_off
from overweave.projects.daily.one_offs import OneOff, prepare_one_off
from overweave.projects.planning.intent import OneOffWish
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import find_placement, survey_project

pytestmark = pytest.mark.kernel

DB = {"image": "db", "volumes": ["data:/data"]}
WEB = {"image": "web", "volumes": ["state:/state"], "depends_on": ["db"]}


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def write_files(shop, files=None, **services):
    project = {"services": services, "volumes": dict.fromkeys(("data", "state", "more"))}
    for name, text in {"compose.yaml": json.dumps(project), **(files or {})}.items():
        (shop.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (shop.folder / name).write_text(text)


def survey(shop):
    return survey_project(tool.open_session(shop.hosts), "shop")


def read_view(host, container):
    """Return the files that a container sees in its mounts."""
    seen = {}
    for mount in sorted(container.mounts, key=lambda mount: mount["Destination"]):
        source, target = host.engine.locate(mount["Source"]), mount["Destination"]
        seen = {path: text for path, text in seen.items() if not f"{path}/".startswith(f"{target}/")}
        for path in filter(lambda path: path.is_file(), (source, *source.rglob("*"))):
            seen[f"{target}/{path.relative_to(source)}".removesuffix("/.")] = path.read_text()
    return seen


def run(shop, service, writes=(), on="", **options):
    """Run a one-off container that ``writes`` a file into these mounts. Return its host, the container, and
    the files that it saw."""
    session, wish, found = tool.open_session(shop.hosts), OneOffWish(service, on), []
    for change in for_run(
        session.wanted, ComposeSource(shop.folder), survey(shop), wish, RunRequest(**options)
    ):
        outcome = tool.run_change(session, change)
    (plan,) = outcome.planned.projects
    host = getattr(shop, plan.host)

    def work(container):
        found.extend((container, read_view(host, container)))
        for mount in (mount for mount in container.mounts if mount["Destination"] in writes):
            assert mount["RW"]
            host.engine.locate(f"{mount['Source']}/schema").write_text("1")

    host.engine.on_start = work
    one_off = OneOff("shop", service, plan.host, plan.image, plan.staging, plan.files_to_stage)
    assert run_one_off(session, one_off, [], ["true"], {}, terminal=False) == 0
    host.engine.on_start = lambda container: None
    return host.name, *found


def list_running(shop):
    return {
        f"{c.service}@{host.name}": c.id
        for host in shop.hosts
        for c in host.engine.containers
        if c.is_running
    }


def refuse(work, *arguments, **options):
    with pytest.raises(OverweaveError) as raised:
        work(*arguments, **options)
    assert raised.value.exit_code == 4
    return str(raised.value)


@pytest.mark.parametrize("mount", ["state:/state", "./state:/state"])
def test_up_starts_a_service_on_the_data_of_an_earlier_run_and_nowhere_else(shop, mount):
    web = WEB | {"volumes": [mount]}
    write_files(shop, db=DB, web=web, worker=web, other={"image": "web"})
    assert run(shop, "web", ["/state"], on="b", place=["db=c"])[0] == "b"
    assert list(before := list_running(shop)) == ["db@c"]
    assert tool.list_findings(tool.open_session(shop.hosts)) == []
    assert "would stay behind on b" in shop.refuse("--place=web=a")
    assert "would stay behind on b" in refuse(run, shop, "web", on="a")
    shop.type("up")
    assert list_running(shop).keys() == {"db@c", "web@b", "worker@b", "other@a"}
    assert list_running(shop)["db@c"] == before["db@c"]
    assert read_view(shop.b, shop.find(shop.b, "web")) == {"/state/schema": "1"}


def test_loss_of_what_a_run_has_written_is_noticed(shop):
    write_files(shop, db=DB, web=WEB)
    run(shop, "web", ["/state"], no_deps=True)
    assert list_running(shop) == {}
    shop.a.engine.remove_volume("shop_state")
    assert "was in use on a, and is gone" in shop.refuse()
    assert "is gone" in refuse(run, shop, "web", no_deps=True)
    run(shop, "web", ["/state"], no_deps=True, start_empty=["web"])
    shop.type("up")
    assert read_view(shop.a, shop.find(shop.a, "web")) == {"/state/schema": "1"}


def test_down_leaves_nothing_of_a_project_that_only_had_a_run(shop):
    web = WEB | {"volumes": ["state:/state", "./conf:/conf:ro", "./seed:/seed"]}
    write_files(shop, {"conf/a": "secret", "seed/a": "1"}, db=DB, web=web)
    assert run(shop, "web", ["/state"], no_deps=True)[2] == {"/conf/a": "secret", "/seed/a": "1"}
    assert find_placement(survey(shop))["is_down"]
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts, volumes=True))
    for host in shop.hosts:
        assert (host.read_files("/srv/overweave"), host.engine.volumes) == ({}, {})


def test_dependency_goes_to_the_host_of_the_service_that_it_is_tied_to(shop):
    write_files(shop, db=DB, web=WEB | {"volumes": ["data:/data"]})
    assert run(shop, "web", on="c")[0] == "c"
    assert list(list_running(shop)) == ["db@c"]


def test_run_starts_only_the_dependencies_that_have_yet_to_do_their_work(shop):
    waiting = {"db": {"condition": "service_started"}, "job": {"condition": "service_completed_successfully"}}
    job, tool_service = (
        {"image": "job", "command": ["true"]},
        WEB | {"depends_on": waiting, "profiles": ["tools"]},
    )
    write_files(shop, db=DB, job=job, tool=tool_service)
    run(shop, "tool")
    before = [(c.id, c.service) for c in shop.a.engine.containers]
    assert [service for _, service in before] == ["db", "job"]
    write_files(shop, db=DB | {"image": "db:2"}, job=job | {"image": "job:2"}, tool=tool_service)
    run(shop, "tool")
    assert [(c.id, c.service) for c in shop.a.engine.containers] == before


def test_run_from_the_files_leaves_the_release_as_it_is(shop):
    mounts = ["state:/state", "./conf:/conf:ro", "./app:/app", "/app/sql/cache"]
    files = {"conf/a": "1", "conf/gone": "1", "app/main": "1", "app/sql/1": "1", "app/same": "1"}
    write_files(shop, files, db=DB, web=WEB | {"volumes": mounts})
    shop.type("up --place=web=b,c --no-members=web")
    shop.b.engine.locate("/srv/overweave/shop/app/upload").write_text("user's")
    running, history = list_running(shop), find_history(survey(shop))
    deployed = shop.b.read_files("/srv/overweave/shop")

    (shop.folder / "conf/gone").unlink()
    web = WEB | {"image": "web:2", "volumes": [*mounts, "more:/more"], "environment": {"V": "2"}}
    write_files(shop, {"conf/a": "2", "app/main": "2", "app/sql/2": "2"}, db=DB | {"image": "db:2"}, web=web)
    host, container, seen = run(shop, "web", ["/app", "/more"], from_files=True)
    assert (host, container.config["image"], container.config["environment"]["V"]) == ("b", "web:2", "2")
    assert seen == {
        "/conf/a": "2",
        "/app/main": "2",
        "/app/same": "1",
        "/app/upload": "user's",
        "/app/sql/1": "1",
        "/app/sql/2": "2",
    }
    assert (list_running(shop), find_history(survey(shop))) == (running, history)
    assert shop.b.read_files("/srv/overweave/shop") == deployed | {"/srv/overweave/shop/app/schema": "1"}
    assert not [path for path in shop.b.read_files("/srv/overweave/.state") if ".run." in path]
    assert tool.list_findings(tool.open_session(shop.hosts)) == []
    assert not shop.type(tool.CATCH_UP).plan
    assert prepare_one_off(tool.open_session(shop.hosts), "shop", survey(shop), "web", "").host == "b"


def test_new_volume_of_a_run_keeps_no_return_to_the_release_from_working(shop):
    write_files(shop, db=DB, web=WEB)
    shop.type("up")
    write_files(shop, db=DB, web=WEB | {"environment": {"V": "2"}})
    shop.type("up")
    write_files(shop, db=DB, web=WEB | {"volumes": ["state:/state", "more:/more"]})
    run(shop, "web", ["/more"], from_files=True)
    shop.type("rollback")
    shop.type("up")
    assert read_view(shop.a, shop.find(shop.a, "web")) == {"/more/schema": "1"}


def test_pull_for_a_run_leaves_the_tag_of_the_release(shop):
    write_files(shop, db=DB, web=WEB)
    shop.a.engine.pull_image("former")
    shop.a.engine.images["web"] = former = shop.a.engine.images.pop("former")
    shop.type("up")
    container = run(shop, "web", pull=True)[1]
    assert (shop.a.engine.images["web"], container.image_id != former) == (former, True)
    assert not shop.plan().plan
    shop.type("up --pull")
    assert shop.find(shop.a, "web").image_id == container.image_id


def test_run_that_fails_after_its_pull_gives_the_tag_back(shop):
    write_files(shop, db=DB, web=WEB)
    shop.a.engine.pull_image("former")
    shop.a.engine.images["web"] = former = shop.a.engine.images.pop("former")
    shop.type("up")

    def fail_after_pulling(words):
        if words[0] == "pull":
            shop.a.engine.pull_image("web")
            raise DockerError("no space left on device")

    shop.a.engine.on_command = fail_after_pulling
    with pytest.raises(OverweaveError, match="no space left"):
        run(shop, "web", pull=True)
    assert shop.a.engine.images["web"] == former


def test_run_changes_no_data_under_a_deployed_service(shop):
    write_files(shop, db=DB, web=WEB)
    run(shop, "web", ["/state"])
    shop.type("up")
    write_files(shop, db=DB, web=WEB | {"volumes": ["more:/state"]})
    assert "the data is in the volume shop_state" in refuse(run, shop, "web", from_files=True)
    assert "only `up` changes that" in refuse(run, shop, "web", from_files=True, start_empty=["web"])


def test_run_adopts_no_project_of_plain_compose(shop):
    write_files(shop, db=DB, web=WEB)
    shop.b.do("mkdir -p /srv/old/shop")
    shop.b.engine.locate("/srv/old/shop/compose.yaml").write_text((shop.folder / "compose.yaml").read_text())
    shop.b.engine.run("/srv/old/shop", "compose", "up", "--detach", "db")
    for service in ("web", "db"):
        assert "plain Compose has started db of shop" in refuse(run, shop, service)
    session = tool.open_session(shop.hosts)
    assert "takes nothing over" in refuse(prepare_one_off, session, "shop", survey(shop), "db", "")
    assert not any(state.has_record for state in survey(shop).values())
