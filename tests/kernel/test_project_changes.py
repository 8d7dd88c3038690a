"""Rollbacks, drains, fail-overs and undos, each through the one function that runs a change."""

import json
import re
import shlex

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import Checkout, write_project
from tests.kernel.project_fleet.promises import get_version
from tests.kernel.test_project_data import Shop

from overweave.agent.model.placement import STATE_FOLDER
from overweave.core.compose import ComposeSource
from overweave.core.errors import ConnectionProblem, OverweaveError
from overweave.projects.releases.usability import find_unusable_releases
from overweave.projects.survey.facts import survey_drains, survey_project

pytestmark = pytest.mark.kernel


class ReleasedShop(Shop):
    """A shop with a job and an api on host a, and its database on c."""

    def __init__(self, hosts, folder):
        super().__init__(hosts, folder)
        self.checkout, self.jobs = Checkout(folder), []

    def start(self, options=""):
        self.checkout.write()
        self.type(f"up --place=db=c {options}")
        self.write(self.c, "row")
        for host in self.hosts:
            host.engine.on_start = lambda c: (
                self.jobs.append(get_version(c)) if c.service == "migrate" else None
            )
        return self

    def release(self, words="", **changes):
        self.checkout.version += 1
        vars(self.checkout).update(changes)
        self.checkout.write()
        return self.type(f"up {words}")

    def fail(self, command, **more):
        with pytest.raises(OverweaveError) as raised:
            self.type(command, **more)
        return raised.value

    def list_versions(self, service):
        containers = ((host, c) for host in self.hosts for c in host.engine.containers if c.is_running)
        return {host.name: get_version(c) for host, c in containers if c.service == service}

    def list_ids(self):
        return {c.id for host in self.hosts for c in host.engine.containers}

    def list_findings(self):
        return tool.list_findings(tool.open_session(self.hosts))

    def fail_over(self, command="cat > restored", text="rows"):
        (backup := self.folder.with_name("backup")).write_text(text)
        words = f"runbook.fail-over c db b {backup} --restore={shlex.quote(command)}"
        return self.type(words, self.hosts[:2], away=["c"])


@pytest.fixture
def shop(project_hosts, tmp_path):
    return ReleasedShop(project_hosts, tmp_path / "shop")


def test_rollback_goes_to_what_ran_before_and_runs_no_job(shop):
    shop.start().release()
    shop.type("rollback")
    shop.release()
    (planned,) = shop.type("rollback").planned.projects
    assert (shop.list_versions("api"), shop.jobs, planned.variables) == ({"a": 1}, [2, 3], ["VERSION"])


def test_undo_needs_no_pruned_job_keeps_the_database_upgraded_and_names_the_migration(shop):
    for host in shop.start().hosts:
        host.engine.prune()
    shop.c.engine.on_start = lambda container: shop.write(shop.c, "row", "migrated")
    with pytest.raises(OverweaveError) as raised:
        shop.release(db_version=2, fault="api")
    assert [line.partition(";")[0] for line in raised.value.also] == [
        "shop is only partly undone: db stays at the new version, because /data/row has been changed on c",
        "api, reader has gone back to release 1",
        "migrate has run, and no migration is undone",
        "another version of api, reader has run beside db, web, and no migration is undone",
    ]
    assert [*map(shop.list_versions, ("api", "reader", "db"))] == [{"a": 1}, {"a": 1}, {"c": 2}]
    assert "half done" in str(shop.fail("drain c --move-data"))


def test_drain_needs_no_pruned_job_and_marks_its_host_until_it_is_undone(shop):
    for host in shop.start().hosts:
        host.engine.prune()
    shop.type("drain a")
    assert ([*survey_drains(tool.open_session(shop.hosts))], shop.list_versions("api")) == (["a"], {"b": 1})
    shop.type("drain a --undo")
    assert (survey_drains(tool.open_session(shop.hosts)), shop.list_versions("api")) == ({}, {"a": 1})
    assert (shop.jobs, shop.list_findings()) == ([], [])


def test_drain_refuses_a_misspelt_service_as_up_does(shop):
    error = shop.start().fail("drain c --move-data dbb --leave-data")
    assert (error.exit_code, shop.list_versions("db")) == (2, {"c": 1})


def test_failed_drain_is_undone(shop):
    shop.start().b.engine.fails_to_start = True
    assert "shop is back at release 1" in str(shop.fail("drain a --to b"))
    assert (shop.list_versions("api"), shop.list_findings()) == ({"a": 1}, [])


def test_services_of_two_snapshots_move_together_and_keep_their_versions(shop):
    shop.start().release("reader --no-deps")
    shop.a.do("echo upload > /srv/overweave/shop/www/upload")
    for command, host in (("drain a --to b", "b"), ("drain a --undo", "a")):
        shop.type(f"{command} --move-data")
        assert [*map(shop.list_versions, ("api", "reader"))] == [{host: 1}, {host: 2}]
    shop.type("rollback")
    assert [*map(shop.list_versions, ("api", "reader"))] == [{"a": 1}, {"a": 1}]


@pytest.mark.parametrize(("way", "host"), [(0, "b"), (1, "c")])
def test_check_advises_commands_that_end_an_interrupted_drain(shop, way, host):
    def cut_at_copy(data):
        if b"place_copy" in data:
            raise ConnectionProblem("the connection has ended")
        return data

    shop.start().b.on_send = cut_at_copy
    shop.fail("drain c --to b --move-data")
    shop.b.on_send = lambda data: data
    (fix,) = {f.fix.removeprefix("its move is unfinished: ") for f in shop.list_findings()}
    shop.type(re.findall("`overweave (.*?)`", fix)[way])
    assert (shop.list_databases()[host], shop.list_findings()) == (["row"], [])


@pytest.mark.parametrize(("words", "version"), [("", 2), ("--to 1", 1), ("api", 2), ("api --to 1", 1)])
def test_check_advises_the_command_that_finishes_an_interrupted_rollback(shop, words, version):
    def cut_at_start(data):
        if b"start_services" in data:
            raise ConnectionProblem("the connection has ended")
        return data

    shop.start().release()
    shop.release()
    shop.a.on_send = cut_at_start
    shop.fail(f"rollback {words}")
    shop.a.on_send = lambda data: data
    (finding,) = shop.list_findings()
    shop.type(re.findall("`overweave (.*?)`", finding.fix)[0])
    assert (shop.list_versions("api"), shop.list_findings()) == ({"a": version}, [])


def test_rollback_of_a_renamed_volume_takes_the_options_that_it_prints(shop):
    shop.start().release("--start-empty=db", mount="other:/data")
    refusal = str(shop.fail("rollback"))
    assert "c has an outdated copy in the volume shop_data" in refusal
    assert "Compose file" not in refusal
    shop.type("rollback " + re.findall("`(--use-data .*?)`", refusal)[0])
    assert shop.list_databases()["c"] == ["row"]


def test_drain_remembers_separate_data(shop):
    shop.start().type("up", separate=("db",))
    shop.type("drain c --to b")
    assert shop.list_versions("db") == {"b": 1}


def test_release_of_an_outage_is_taken_back_and_the_skipped_host_catches_up(shop):
    shop.start("--place=api=a,b").release()
    shop.type("rollback", [shop.a, shop.c], away=["b"])
    assert shop.list_versions("api") == {"a": 1, "b": 2}
    (behind,) = shop.list_findings()
    shop.type(re.findall("`overweave (.*?)`", behind.fix)[0])
    assert (shop.list_versions("api"), shop.list_findings()) == ({"a": 1, "b": 1}, [])


def test_release_is_unusable_without_its_host_and_not_for_an_image_that_can_be_pulled(shop):
    shop.start().release(db_version=2)
    shop.type("drain c --to b --move-data")
    session = tool.open_session(shop.hosts[:2])
    shop.a.engine.prune()
    assert find_unusable_releases(session, "shop", survey_project(session, "shop")) == {
        1: "no host that answers has the files of db"
    }


def test_release_with_a_lost_file_is_refused(shop):
    (shop.folder / "conf").mkdir(parents=True)
    for text in ("one", "two"):
        (shop.folder / "conf/settings").write_text(text)
        write_project(shop.folder, mount="./conf:/conf:ro", image="web")
        shop.type("up")
    shop.a.do(f"grep -rlx one {STATE_FOLDER}/shop.releases/files | xargs rm")
    session = tool.open_session(shop.hosts)
    assert "conf/settings on a" in find_unusable_releases(session, "shop", survey_project(session, "shop"))[1]
    assert shop.fail("rollback").exit_code == 4
    assert shop.a.read_files("/srv/overweave/shop/conf") == {"/srv/overweave/shop/conf/settings": "two"}


def test_file_that_was_edited_on_another_services_host_keeps_no_service_from_its_update(shop):
    (shop.folder / "conf").mkdir(parents=True)
    (shop.folder / "conf/settings").write_text("text")

    def write_version(version):
        api = {"image": "api", "volumes": ["./conf:/conf:ro"], "environment": {"VERSION": version}}
        write_project(shop.folder, mount="./conf:/conf:ro", others={"api": api}, image="web")

    write_version("1")
    shop.type("up --place=api=b")
    shop.a.do("echo edited >> /srv/overweave/shop/conf/settings")
    write_version("2")
    shop.type("up api")
    shop.type("rollback api")
    assert shop.list_versions("api") == {"b": 1}


def test_plan_names_a_changed_secret(shop):
    services = {"api": {"image": "api", "secrets": ["key"]}}
    shop.folder.mkdir()
    (shop.folder / "compose.yaml").write_text(
        json.dumps({"services": services, "secrets": {"key": {"file": "key"}}})
    )
    named = []
    for text in ("first", "second"):
        (shop.folder / "key").write_text(text)
        named += [shop.type("up").planned.projects[0].attachments]
    assert named == [[], ["./key"]]


def test_later_half_of_a_split_fleet_counts_in_any_order_of_hosts(shop):
    shop.start("--place=api=a,b")
    for version, half, away in ((2, [shop.a, shop.c], ["b"]), (3, [shop.b], ["a", "c"])):
        shop.checkout.version = version
        shop.checkout.write()
        shop.type("up api --no-deps", half, away=away)
    shop.type("rollback --to 2")
    assert shop.list_versions("api") == {"a": 3, "b": 3}


@pytest.mark.parametrize(("mount", "is_refused"), [("data:/data", False), ("/mnt/pg:/data", True)])
def test_staging_needs_only_its_name_unless_it_would_share_the_data(shop, mount, is_refused):
    shop.checkout.mount = mount
    staging = ComposeSource(shop.start().folder, project="staging", is_named_by_user=True)
    session, words = tool.open_session(shop.hosts), ["up", "--place=db=c"]
    if is_refused:
        with pytest.raises(OverweaveError, match="has data in the project shop"):
            tool.run_command(session, staging, words)
    else:
        assert tool.run_command(session, staging, words, dry_run=True).plan


def test_fail_over_restores_the_running_release_before_the_service_has_a_network(shop):
    shop.start().release()
    shop.type("rollback")
    before, seen = shop.list_ids(), []
    shop.b.engine.on_start = lambda c: seen.append(
        (c.networks, len(shop.b.read_files(c.mounts[0]["Source"])))
    )
    planned = shop.fail_over().planned
    assert ([host.name for host in planned.lost_hosts], planned.projects[0].variables) == (["c"], [])
    assert seen == [(["none"], 0), (["shop_default"], 1)]
    assert (len(shop.list_ids() - before), shop.list_versions("api"), shop.jobs) == (1, {"a": 1}, [2])
    shop.type("drain b --to a --move-data", shop.hosts[:2], away=["c"])


@pytest.mark.parametrize(
    ("command", "text", "message"),
    [
        ("cat > restored", " \n", "is empty"),
        ("cat > restored", "-- PostgreSQL database dump\nCOPY orders FROM stdin;\n1\n", "is cut off"),
        ("cat > restored; echo duplicate key >&2; exit 3", "rows", "exited with 3:\n    duplicate key"),
        ("touch restored", "rows", "has not read the backup"),
        ("cat", "rows", "has changed nothing"),
    ],
)
def test_failed_restore_leaves_no_database_and_can_be_repeated(shop, command, text, message):
    with pytest.raises(OverweaveError, match=message):
        shop.start().fail_over(command, text)
    assert shop.list_versions("db") == {"c": 1}
    shop.fail_over("cat > again")
    assert shop.list_databases()["b"] == ["again"]


def test_fail_over_restores_the_files_of_a_service_that_exits_without_a_network(shop):
    def exit_if_isolated(container):
        if container.networks == ["none"] and not container.config.get("entrypoint"):
            container.is_running, container.exit_code, container.log = False, 1, "no database\n"

    shop.start().b.engine.on_start = exit_if_isolated
    with pytest.raises(OverweaveError, match=r"(?s)exited with 3.*before that, service db has exited"):
        shop.fail_over("cat > restored; exit 3")
    assert shop.list_versions("db") == {"c": 1}
    shop.fail_over()
    assert shop.list_databases()["b"] == ["restored"]
    assert [(c.networks, c.config.get("entrypoint")) for c in shop.b.engine.containers] == [
        (["shop_default"], None)
    ]


def test_fail_over_ends_an_unfinished_move_with_its_job(shop):
    shop.start().interrupt("--place=db=b --move-data=db", "remove db")
    shop.fail_over()
    shop.type(tool.CATCH_UP)
    assert (shop.list_findings(), shop.jobs) == ([], [])


def test_fail_over_may_take_a_drained_host(shop):
    shop.start().type("drain b")
    shop.fail_over()
    assert shop.list_databases()["b"] == ["restored"]


def test_fail_over_takes_no_other_version_from_the_checkout(shop):
    (shop.folder / "seed").mkdir(parents=True)
    (seed := shop.folder / "seed/users.sql").write_text("released")
    write_project(shop.folder, volumes=["data:/data", "./seed:/seed:ro"])
    shop.type("up --place=db=c")
    seed.write_text("not released")
    with pytest.raises(OverweaveError, match="yours are not the same"):
        shop.fail_over()
    seed.write_text("released")
    shop.fail_over()


def test_stale_place_yields_and_a_returning_host_loses_the_services_that_have_left_it(shop):
    shop.start("--place=api=c").fail_over()
    others = {"hosts": shop.hosts[:2], "away": ["c"]}
    shop.type("up --place=api=a", **others)
    (planned,) = shop.plan(place=(("db", ("c",)),), **others).projects
    assert planned.hosts["db"] == ("b",)
    assert sorted(finding.check for finding in shop.list_findings()) == ["placement.stray"] * 2
    shop.type(tool.CATCH_UP)
    assert (shop.c.engine.containers, shop.list_findings()) == ([], [])
