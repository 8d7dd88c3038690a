"""The verdict is about the project, and not about the hosts that have answered."""

import json
import re
import sys

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

pytestmark = pytest.mark.kernel

MONITOR = """\
import json
from overweave.agent.monitor.project_watch import ProjectWatch
watch = ProjectWatch("a")
watch.observe_projects()
print(json.dumps([a.line for a in watch.judge_projects({}, "abc", "c") if a.is_error]))
"""
MONITOR_BESIDE_C = """\
import json, sys
from overweave.agent.model.probe_messages import Listing
from overweave.agent.monitor.project_watch import ProjectWatch
watch = ProjectWatch(sys.argv[1])
watch.observe_projects()
with open("/mnt/listing") as file:
    others = {"c": Listing.decode(json.load(file))} if sys.argv[1] != "c" else {}
errors = [a.line for a in watch.judge_projects(others, "abc") if a.is_error]
print(json.dumps([Listing(versions=watch.versions), errors, watch.witnesses]))
"""


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def write_release(shop, version):
    api = {"image": "web", "environment": {"VERSION": str(version)}}
    write_project(shop.folder, others={"api": api, "queue": {"image": "web"}, "cache": {"image": "web"}})


def list_errors(hosts, away=()):
    return [f for f in tool.list_findings(tool.open_session(hosts, away)) if f.severity == "error"]


def ask_monitors(shop):
    """Return the errors of the monitors on c and a. The latter has the former's listing."""
    listing, errors = [], {}
    for host in (shop.c, shop.a):
        host.engine.locate("/mnt/monitor.py").write_text(MONITOR_BESIDE_C)
        host.engine.locate("/mnt/listing").write_text(json.dumps(listing))
        host.do(f"{sys.executable} /mnt/monitor.py {host.name} > /mnt/found")
        listing, errors[host.name], witnesses = json.loads(host.engine.locate("/mnt/found").read_text())
    assert "c" in witnesses or not errors["a"]
    return errors


def find_command(finding):
    return re.findall(r"`overweave (up .*?)`", finding.fix)[0]


def test_services_of_a_silent_host_run_nowhere_until_the_printed_commands_are_typed(shop):
    write_release(shop, 1)
    shop.type("up --place=db=c --place=queue=c --place=cache=c --place=api=a,c")
    present = shop.hosts[:2]
    errors = {found.seen.split()[1]: found for found in list_errors(present, "c")}
    assert errors.keys() == {"db", "queue", "cache"}
    assert errors["queue"].seen == "service queue of project shop runs nowhere: c does not answer"
    assert "`overweave runbook.fail-over c shop/db b BACKUP`" in errors["db"].fix

    shop.a.engine.locate("/mnt/monitor.py").write_text(MONITOR)
    shop.a.do(f"{sys.executable} /mnt/monitor.py > /mnt/found")
    lines = json.loads(shop.a.engine.locate("/mnt/found").read_text())
    assert [line.partition("; ")[0] for line in lines] == [found.seen for found in errors.values()]
    assert all("--skip-unreachable --place" in line for line in lines)

    shop.type(find_command(errors["queue"]), present, "c")
    (database,) = list_errors(present, "c")
    shop.type(find_command(database), present, "c")
    assert not list_errors(present, "c")


@pytest.mark.parametrize("meanwhile", ["", "up --force-recreate --no-deps web"])
def test_host_that_serves_an_old_release_is_red_for_only_that_service(shop, meanwhile):
    write_release(shop, 1)
    shop.type("up --place=api=a,c --place=queue=a,c")
    shop.type("up --skip-unreachable --force-recreate", shop.hosts[:2], "c")
    assert (list_errors(shop.hosts), ask_monitors(shop)) == ([], {"a": [], "c": []})

    write_release(shop, 2)
    shop.type("up --skip-unreachable", shop.hosts[:2], "c")
    assert not list_errors(shop.hosts[:2], "c")
    if meanwhile:
        shop.type(meanwhile)
    (found,) = list_errors(shop.hosts)
    assert (found.host, found.check) == ("c", "placement.behind")
    assert found.seen.startswith("it serves an old release of api of project shop")
    line = "service api of project shop serves an old release on c: an update has skipped it"
    assert ask_monitors(shop) == {"a": [line], "c": [line] * bool(meanwhile)}
    shop.type(find_command(found))
    assert (tool.list_findings(tool.open_session(shop.hosts)), ask_monitors(shop)) == ([], {"a": [], "c": []})


def test_monitor_that_has_missed_the_last_release_blames_no_host_that_has_it(shop):
    write_release(shop, 1)
    shop.type("up --place=api=a,c --place=queue=b --place=cache=b")
    write_release(shop, 2)
    shop.type("up --skip-unreachable", shop.hosts[:2], "c")
    write_release(shop, 3)
    shop.type("up --skip-unreachable", shop.hosts[1:], "a")
    assert ask_monitors(shop)["a"] == []
