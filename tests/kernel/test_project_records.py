"""A record that can't be read stops only its own project, and the printed remedy works."""

import json
import re

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_health import ask_monitor

from overweave.agent.model.drain_mark import DRAIN_FILE, Drain
from overweave.agent.model.record_format import FORMAT_VERSION, locate_record
from overweave.agent.project.base.records import mark_host
from overweave.core.errors import OverweaveError, Refused
from overweave.projects.check.placements import check_placements
from overweave.projects.survey.facts import require_readable, survey_drains, survey_fleet
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.installed import projects as installed

pytestmark = pytest.mark.kernel


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop").start()


def survey(shop):
    return survey_fleet(tool.open_session(shop.hosts))[0]


def open_record(host, project="shop"):
    return host.engine.locate(locate_record(project))


def refuse(shop, project="shop"):
    with pytest.raises(Refused) as raised:
        require_readable(project, survey(shop)[project])
    return raised.value


def test_damaged_record_does_not_stop_another_project(shop):
    open_record(shop.c, "blog").write_bytes(b"\0\n{ \xff\nshop {")
    (shop.folder / "www/page").write_text("new")
    shop.up()
    require_readable("shop", survey(shop)["shop"])
    assert "/blog.json, can't be read: it is not valid JSON" in str(refuse(shop, "blog"))


def test_facts_name_only_the_damaged_record(shop):
    open_record(shop.c, "blog").write_text("junk\nnews {\r\n")
    found = installed.question.parse(shop.c.ask(*installed.question.queries))
    assert ([*found.records], found.unreadable) == (["shop"], ("blog",))


def test_check_and_monitor_report_the_damage_and_go_on(shop):
    open_record(shop.c, "blog").write_text("{")
    shop.c.engine.run("/", "stop", shop.find(shop.c).id)
    findings = check_placements(tool.open_session(shop.hosts), ["blog", "shop"])
    assert [(found.check, found.host) for found in findings] == [
        ("placement.unmeasured", "c"),
        ("placement.missing", "c"),
    ]
    damage, stopped = (line for _, _, line in ask_monitor(shop.c))
    assert "blog.json" in damage
    assert "service db of project shop is placed here" in stopped


@pytest.mark.parametrize("damaged", ["a", "c", "abc"])
def test_remedy_for_a_damaged_record_keeps_the_data(shop, damaged):
    hosts = [host for host in shop.hosts if host.name in damaged]
    for host in hosts:
        open_record(host).write_text("")
    with pytest.raises(OverweaveError, match=r"shop\.json, can't be read[^$]*sudo mv"):
        shop.plan()
    for host in hosts:
        refusal = refuse(shop)
        assert refusal.host == host.name
        host.do(re.findall("`sudo (.*?)`", refusal.hint)[0])
    shop.up()
    assert shop.list_databases() == {"c": ["row"]}
    assert not check_placements(tool.open_session(shop.hosts), ["shop"])
    assert not shop.plan().plan.steps


def test_copy_that_a_damaged_project_may_use_is_not_pruned(shop):
    shop.up("--place=db=b --move-data")

    def find_reason():
        rows = tool.list_data_rows(shop.hosts)
        return next(row.kept_because for row in rows if (row.host, row.key) == ("c", "volume:shop_data"))

    assert not find_reason()
    open_record(shop.c, "blog").write_text("")
    assert "blog, whose record can't be read" in find_reason()


def test_newer_record_is_not_to_be_moved_aside(shop):
    open_record(shop.b).write_text(json.dumps({"version": FORMAT_VERSION + 1}))
    assert refuse(shop).hint.startswith("use that Overweave")


def test_record_of_format_1_is_taken_over_and_written_in_the_present_one(shop):
    for host in shop.hosts:
        record = open_record(host)
        record.write_text(json.dumps(json.loads(record.read_text()) | {"version": 1}))
    assert not shop.plan().plan.steps
    (shop.folder / "www/page").write_text("new")
    shop.up()
    assert {json.loads(open_record(host).read_text())["version"] for host in shop.hosts} == {FORMAT_VERSION}


def test_drain_mark_is_seen_on_a_host_without_the_project_and_if_it_is_damaged(shop):
    session, mark = tool.open_session(shop.hosts), Drain(former={"shop": {"web": ["b"]}}, stopped={})
    open_record(shop.b).unlink()
    RemoteProject("").call(session, "b", mark_host, mark)
    assert survey_drains(session) == {"b": mark}
    assert {host: state.drain for host, state in survey(shop)["shop"].items() if state.drain} == {"b": mark}
    shop.b.engine.locate(DRAIN_FILE).write_text("{")
    assert survey_drains(session) == {"b": {"former": {}, "stopped": {}}}
