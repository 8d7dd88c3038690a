"""The fault campaign for applications: the verdicts are red when a visitor is let down, and only then.

`pytest -s` shows each event and the table. OVERWEAVE_EVENTS selects events by a regular expression.
"""

import itertools
import os
import re
import time

import pytest
from tests.lab.campaign.applications.events import DISKS, HARMFUL, HARMLESS
from tests.lab.campaign.applications.run import format_table, run_event
from tests.lab.campaign.applications.stack import Monitors, Shop, holds_within
from tests.lab.marks import CURRENT
from tests.lab.projects import create_project_bed

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(5400)]

SELECTION = os.environ.get("OVERWEAVE_EVENTS", "")


@pytest.fixture
def shop(tmp_path):
    with create_project_bed(CURRENT, tmp_path) as bed:
        yield Shop(bed)


@pytest.mark.parametrize("backend", ["swarm", "routed"])
def test_verdicts_match_what_visitors_get_and_printed_fixes_work(shop, backend):
    events = [event for event in (*HARMLESS, *HARMFUL) if re.search(SELECTION, event.name)]
    assert events, f"no event's name matches {SELECTION}"
    shop.mount_small_disks()
    shop.start(backend)
    outcomes = []
    try:
        outcomes.extend(run_event(shop, event) for event in events if not event.listed and event not in DISKS)
        shop.list_visits()
        outcomes.extend(run_event(shop, event) for event in events if event.listed or event in DISKS)
    finally:
        print(f"\n{backend}\n{format_table(outcomes)}", flush=True)
    assert not [one.event.name for one in outcomes if one.problems or not one.is_right]


def test_monitors_raise_no_alarm_in_ten_minutes_of_releases_rollbacks_drains_and_jobs(shop):
    shop.start("swarm")
    _, second, third = (host.address for host in shop.bed.hosts)
    commands = (
        *("up", "run -T migrate", "rollback"),
        *(f"drain {second} --move-data", f"drain {second} --undo --move-data"),
        *("up", "run -T worker -- sleep 20"),
        *(f"drain {third} --move-data", f"drain {third} --undo --move-data"),
    )
    throughout, end = Monitors(shop.bed), time.monotonic() + 600
    for count, command in enumerate(itertools.cycle(commands)):
        if count >= len(commands) and time.monotonic() > end:
            break
        if command == "up":
            shop.set_variables(WEB=f"2.{count}", WORKER=f"2.{count}")
        monitors = Monitors(shop.bed)
        shop.enter(command).ok()
        assert holds_within(shop.works, 60), command
        print(time.strftime("%X"), command, monitors.list_alarms() or "no alarm", flush=True)
    afterwards = Monitors(shop.bed)
    shop.ask("check").ok()
    assert holds_within(lambda: afterwards.count_rounds() >= 3, 90)
    print(f"{count} commands, {throughout.count_rounds()} rounds of each monitor")
    assert not throughout.list_alarms(), shop.ask("watch --once").out
