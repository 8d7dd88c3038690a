"""A container with data keeps its host name when only Overweave's own reasons replace it."""

import json
import shutil

import pytest
from tests.kernel.test_project_daily import run
from tests.kernel.test_project_data import Shop

from overweave.core.errors import OverweaveError, Refused

pytestmark = pytest.mark.kernel
MOVE = "up --place=db=b --move-data=db"
STARTS_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}


class Broker(Shop):
    """The service `db` has filed its data under its host name, on host a."""

    def describe(self, others=None, **more):
        self.folder.mkdir(exist_ok=True)
        db = {"image": "db", "volumes": ["data:/data", "./db.conf:/db.conf:ro"], **more}
        project = {"services": {"db": db, **(others or {})}, "volumes": {"data": {}}}
        (self.folder / "compose.yaml").write_text(json.dumps(project))

    def edit(self, text):
        (self.folder / "db.conf").write_text(text)

    def begin(self, filed="node@{}", **more):
        self.describe(**more)
        self.edit("1")
        self.type("up")
        self.write(self.a, filed.format(name := self.list_names()[0]))
        return name

    def list_brokers(self):
        return [c for host in self.hosts for c in host.engine.containers if c.service == "db"]

    def list_names(self):
        return [c.config.get("hostname", c.id[:12]) for c in self.list_brokers()]

    def renew(self, command):
        """Run a command that must replace the containers, and return their names."""
        before = self.list_brokers()
        self.type(command)
        assert not {*before} & {*self.list_brokers()}
        return self.list_names()


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Broker(project_hosts, tmp_path / "shop")


def test_name_lasts_through_moves_a_drain_and_its_end(shop):
    name = shop.begin()
    assert not shop.type("up").planned.projects[0].started
    for command in (MOVE, "drain b --move-data", "drain b --undo --move-data"):
        assert shop.renew(command) == [name]
        assert not shop.type("up").plan


def test_name_lasts_through_an_edit_its_rollback_and_later_releases(shop):
    name = shop.begin()
    shop.edit("2")
    assert shop.renew("up") == [name]
    assert not shop.type("up").plan
    assert shop.renew("rollback") == [name]
    shop.describe(image="db:2")
    assert shop.renew("up") == [name]


def test_container_of_run_has_a_name_of_its_own(shop):
    shop.begin()
    shop.type(MOVE)
    assert "hostname" not in run(shop, "db").config


def test_name_lasts_through_a_failed_move(shop):
    name = shop.begin()
    shop.b.engine.fails_to_start = True
    with pytest.raises(OverweaveError, match="back at release 1"):
        shop.type(MOVE)
    assert (shop.list_names(), [*shop.list_databases()]) == ([name], ["a"])


def test_name_lasts_through_an_interrupted_move(shop):
    name = shop.begin()
    shop.interrupt(MOVE.removeprefix("up "), "start db")
    shop.type(MOVE)
    assert (shop.list_names(), [*shop.list_databases()]) == ([name], ["b"])


def test_name_lasts_through_a_mending(shop):
    name = shop.begin()
    shop.find(shop.a).endpoints = {}
    assert shop.renew("up") == [name]


@pytest.mark.parametrize("command", ["up --place=side=b", MOVE])
def test_name_lasts_through_a_take_over_and_its_rollback(shop, command):
    shop.describe({"side": {"image": "side"}}, depends_on=["side"], links=["side"])
    shop.edit("1")
    shutil.copytree(shop.folder, shop.a.engine.locate("/srv/old/shop"))
    shop.a.do("cd /srv/old/shop; docker compose up -d")
    shop.write(shop.a, "row")
    names = shop.list_names()
    assert shop.renew(command) == names
    assert not shop.type("up").plan
    shop.type("rollback")
    assert shop.list_names() == names


def test_service_that_shares_the_network_of_another_keeps_the_name_of_that(shop):
    shop.begin(others={"vpn": {"image": "vpn"}}, network_mode="service:vpn")
    name = shop.find(shop.a, "vpn").id[:12]
    shop.type("up --place=db=b --place=vpn=b --move-data")
    assert [shop.find(shop.b, service).config.get("hostname") for service in ("vpn", "db")] == [name, None]


def test_edit_restarts_in_place_what_has_written_files(shop):
    shop.begin()
    (before,) = shop.list_brokers()
    before.written["/app/notes"] = "text"
    shop.edit("2")
    shop.type("up")
    assert shop.list_brokers() == [before]


@pytest.mark.parametrize("settings", [{"hostname": "mine"}, {"network_mode": "host"}])
def test_name_that_the_files_choose_is_left_alone(shop, settings):
    shop.begin(**settings)
    shop.type(MOVE)
    assert shop.find(shop.b).config.get("hostname") == settings.get("hostname")


def test_service_without_data_and_a_further_host_get_new_names(shop):
    name = shop.begin(others={"web": {"image": "web"}})
    shop.type(f"{MOVE} --place=web=b")
    shop.type("up --place=db=b,c --start-empty=db --members=db")
    assert shop.list_names() == [name, shop.find(shop.c).id[:12]]
    assert "hostname" not in shop.find(shop.b, "web").config


def test_move_that_can_not_keep_a_name_in_the_data_is_refused_until_the_files_have_it(shop):
    name = shop.begin(**STARTS_FIRST)
    with pytest.raises(Refused, match=f"/data/node@{name}") as raised:
        shop.type(MOVE)
    assert f'`hostname: "{name}"`' in raised.value.hint
    shop.describe(hostname=name, **STARTS_FIRST)
    assert shop.renew(MOVE) == [name]


def test_replicas_share_no_name_and_move_only_on_request(shop):
    shop.begin(scale=2)
    with pytest.raises(Refused, match="replicas would share") as raised:
        shop.type(MOVE)
    assert len({*shop.renew(f"up --place=db=b --move-data {raised.value.hint.split('`')[1]}")}) == 2
    assert len(shop.list_databases()["b"]) == 1


def test_log_with_the_name_holds_no_replica_back(shop):
    shop.begin("{}.log", scale=2)
    assert len({*shop.renew(MOVE)}) == 2


def test_further_replica_does_not_take_a_kept_name_away_unasked(shop):
    shop.begin()
    shop.type(MOVE)
    shop.describe(scale=2)
    with pytest.raises(Refused, match="replicas would share"):
        shop.type("up")
    assert len({*shop.renew("up --use-data=db")}) == 2
