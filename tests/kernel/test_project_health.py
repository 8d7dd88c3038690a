"""The tasks and the monitor give the same verdict on a project's containers, data and disks."""

import json
import sys
from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

pytestmark = pytest.mark.kernel

MONITOR = """\
import json, sys
from overweave.agent.monitor.project_watch import ProjectWatch
watch = ProjectWatch(sys.argv[1])
watch.observe_projects()
print(json.dumps([(a.check, a.is_error, a.line) for a in watch.judge_projects({}, "abc")]))
"""


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def ask_monitor(host):
    """Return the check, whether it is an error, and the text of each ailment that a monitor would report."""
    host.engine.locate("/mnt/monitor.py").write_text(MONITOR)
    host.do(f"{sys.executable} /mnt/monitor.py {host.name} > /mnt/found")
    return json.loads(host.engine.locate("/mnt/found").read_text())


def judge(shop):
    """Return the severity and the check of each finding, once the database's monitor has agreed."""
    findings = tool.list_findings(tool.open_session(shop.hosts))
    assert ask_monitor(shop.c) == [[f.check, f.severity == "error", f.seen] for f in findings]
    return [f"{found.severity} {found.check}" for found in findings]


def start_on_disk(shop):
    shop.c.do("mkdir /mnt/pg; mount -t tmpfs -o size=10m none /mnt/pg; mkdir /mnt/pg/db")
    return shop.start("/mnt/pg/db:/data")


def test_disk_under_data_is_a_warning_when_nearly_full_and_red_when_full_or_read_only(shop):
    assert judge(start_on_disk(shop)) == []
    shop.c.do("fallocate -l 9500K /mnt/pg/much")
    assert judge(shop) == ["warning resources.disk"]
    shop.c.do("fallocate -l 700K /mnt/pg/more")
    assert judge(shop) == ["error resources.disk"]
    shop.c.do("rm /mnt/pg/m*; mount -o remount,ro /mnt/pg")
    assert judge(shop) == ["error resources.read-only"]


@pytest.mark.parametrize(
    "fault",
    [
        "umount /mnt/pg; mkdir /mnt/pg/db",
        "rm -r /mnt/pg/db",
        "cp -a /mnt/pg/db /mnt/pg/older; mount --bind /mnt/pg/older /mnt/pg/db",
    ],
)
def test_missing_data_is_red(shop, fault):
    start_on_disk(shop).c.do(fault)
    assert judge(shop) == ["error placement.data"]


@pytest.mark.parametrize(
    ("changes", "mount", "is_red"),
    [
        ({"project": ""}, {}, True),
        ({"project": ""}, {"Destination": "/other"}, True),
        ({"project": "staging"}, {}, True),
        ({"service": "former"}, {}, True),
        ({"number": 2}, {}, True),
        ({"project": ""}, {"RW": False}, False),
        ({"project": "backup"}, {"Destination": "/source"}, False),
        ({"is_one_off": True}, {}, False),
    ],
    ids=[
        "a twin by hand",
        "a stranger",
        "staging",
        "an orphan",
        "scaled",
        "a reader",
        "a backup project",
        "run",
    ],
)
def test_second_writer_is_red_unless_somebody_has_asked_for_it(shop, changes, mount, is_red):
    db, engine = shop.start().find(shop.c), shop.c.engine
    config = db.config | {"container_name": "" if "number" in changes else "second", "labels": {}}
    engine.containers.append(
        replace(db, id=engine.make_id(), config=config, mounts=[db.mounts[0] | mount], **changes)
    )
    assert judge(shop) == ["error placement.writers"] * is_red


def test_change_that_was_cut_off_is_red_for_the_monitor_too(shop):
    shop.start().interrupt("--place=db=b --move-data", "remove db")
    assert ["placement.unfinished", True] in [found[:2] for found in ask_monitor(shop.a)]
