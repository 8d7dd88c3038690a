"""The screen of `fab watch`, its lines and its JSON, from values."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import datetime

import pytest

from overweave.agent.monitor_state import State
from overweave.agent.records import FAILED, REACH, REMOTE_PORT, TO_FLEET, Result
from overweave.cli.report import watch_data, watch_text
from overweave.cli.watch import seconds_since
from overweave.core.errors import UsageError
from overweave.overlay.watch.board import Board, Event, Level, Sample, Source

NOON = datetime(2026, 3, 2, 12)
NOW = NOON.timestamp()


def fleet(count, broken=(), lost=(), name="host{}", more=()):
    """Each host has probed the next two, and in an earlier round the one after these."""
    names = [name.format(number) for number in range(1, count + 1)]

    def probe(source, step):
        target = (source - 1 + step) % count + 1
        a, b = names[source - 1], names[target - 1]
        result = Result(REACH, "passed", "net", a, "web", a, b, "db", b)
        return result._replace(state=FAILED, problem="no answer") if {source, target} & {*broken} else result

    def sample(number, host):
        if number in lost:
            return Sample(host, NOW, Source.MONITOR, problem="the ssh connection is gone")
        state = State(host).after([probe(number, 3)] if count > 3 else [], 1, NOW - 8, 0.1)
        results = [probe(number, 1), probe(number, 2), *(r for r in more if r.source_host == host)]
        return Sample(host, NOW, Source.MONITOR, state.after(results, 1, NOW, 0.1))

    board = Board(names, NOW)
    board.advance([sample(number, host) for number, host in enumerate(names, 1)], NOW)
    return board.view


def screen(view, width=80, height=24, back=0):
    return [line.plain.rstrip() for line in watch_text.screen(view, width, height, back)]


def test_a_small_fleet_has_words():
    assert screen(fleet(3, broken=[2], lost=[3]), height=20) == [
        "NOT healthy: 3 probes failed on 2 of 3 hosts; no result from host3",
        "",
        "from \\ to  host1    host2    host3    containers  by       state",
        "host1      -        FAILED   ok       1           monitor  FAILED peers",
        "host2      FAILED   -        FAILED   1           monitor  FAILED peers",
        "host3      unknown  unknown  -                    monitor  NO RESULT",
        "",
        "Failing now",
        "NO RESULT host3  the ssh connection is gone",
        "FAILED peers.reach  web (host1) -> db (host2) on net: no answer",
        "FAILED peers.reach  web (host2) -> db (host3) on net: no answer",
        "FAILED peers.reach  web (host2) -> db (host1) on net: no answer",
        "",
        "Changes, newest first",
        "12:00:00  fleet  NOT healthy: 3 probes failed on 2 of 3 hosts; no result from",
        "    host3",
        "12:00:00  host3  NOT healthy: the ssh connection is gone",
        "12:00:00  host2  NOT healthy: 2 of 2 probes failed",
        "12:00:00  host2  failed: peers.reach: web (host2) -> db (host1) on net: no",
        "12:00:00  3 monitors                         q quits, j and k scroll the changes",
    ]


def test_only_the_last_round_is_green():
    lines = watch_text.screen(fleet(25), 160, 50)
    assert lines[4].plain.split() == ["1", "host1", "-", "o", "o", ".", "healthy"]
    green = [lines[4].plain[span.start : span.end] for span in lines[4].spans if span.style == "green"]
    assert green == ["o", "o", "healthy"]
    assert sum(line.plain.endswith(" healthy") for line in lines) == 25


@pytest.mark.parametrize("count", [25, 300])
def test_the_hosts_in_trouble_stay_on_a_small_screen(count):
    lines = screen(fleet(count, broken=[count - 2], lost=[count - 9]))
    rows = {line.split()[1]: line for line in lines if re.match(r" *\d+ host", line)}
    assert rows[f"host{count - 9}"].endswith("NO RESULT")
    assert rows[f"host{count - 2}"].count("X") == 2
    assert sum(row.endswith("FAILED peers") for row in rows.values()) == 3
    left = count - len(rows)
    assert any(line.startswith(f"no room for {left} rows ({left} healthy)") for line in lines)
    assert {"Failing now", "Changes, newest first"} <= {*lines}


def test_hosts_without_containers_are_not_counted_as_healthy():
    view = fleet(25)
    rows = tuple(replace(row, state=State(row.name).after([], 0, NOW, 0)) for row in view.rows)
    assert any(
        re.fullmatch(r"no room for (\d+) rows \(\1 empty\)", s) for s in screen(replace(view, rows=rows))
    )


def test_what_has_no_room_is_counted():
    lines = screen(fleet(300, broken=range(301), lost=range(100, 200)))
    assert "NO RESULT host[100-199]  the ssh connection is gone" in lines
    shown = sum(line.startswith("FAILED peers.reach") for line in lines)
    assert f"… and {400 - shown} more: `fab watch --once` lists all" in lines


@pytest.mark.parametrize("count", [1, 3, 25, 300])
@pytest.mark.parametrize("name", ["host{}", "a-very-long-name-of-a-host-{}.example.org", "サーバー{}"])
def test_every_size_of_terminal_is_filled_and_begins_with_the_verdict(count, name):
    view = fleet(count, broken=[1], lost=[2], name=name)
    for width, height in (
        (1, 0),
        (5, 1),
        (5, 3),
        (20, 8),
        (40, 12),
        (80, 24),
        (80, 50),
        (160, 24),
        (160, 50),
    ):
        lines = watch_text.screen(view, width, height)
        assert len(lines) == height
        assert all(line.cell_len <= width for line in lines)
        assert all(line.plain.startswith("NOT") for line in lines[:1])


def test_egress_and_closed_ports_have_no_cell():
    egress = Result(TO_FLEET, FAILED, "", "host1", "web", "1", "host2", problem="no\x1b[2J answer")
    closed = Result(REMOTE_PORT, FAILED, "", "host2", "", "2", "host3", "db", problem="no answer")
    lines = screen(fleet(3, more=[egress, closed]))
    assert [line.split("monitor  ")[1] for line in lines[3:6]] == ["FAILED egress", "healthy", "healthy"]
    assert lines[8:10] == [
        "FAILED egress.fleet  web (host1) -> host2: no [2J answer",
        "CLOSED ports.remote  host2 -> db (host3): no answer",
    ]


def test_older_changes_have_a_date_and_can_be_scrolled_to():
    events = [Event(NOW - hours * 3600, "host1", Level.NOTICE, "healthy") for hours in range(40, 0, -1)]
    lines = screen(replace(fleet(3), events=events), back=11)
    assert lines[7:10] == [
        "Changes, without the newest 11",
        "00:00:00  host1  healthy",
        "Mar 01 23:00:00  host1  healthy",
    ]


def test_a_report_has_all_failures_and_ends_with_the_verdict():
    view = fleet(300, broken=range(301))
    lines = [line.plain for line in watch_text.report(view, 80)]
    assert sum(line.startswith("FAILED peers.reach") for line in lines) == 600
    assert lines[-1] == "NOT healthy: 600 probes failed on 300 of 300 hosts"


def test_programs_get_lines_and_a_report():
    view = fleet(3, broken=[2], lost=[3])
    *_, change, verdict = view.events
    assert watch_text.line(change).plain.endswith(" host3 NOT healthy: the ssh connection is gone")
    assert datetime.fromisoformat(watch_text.line(verdict).plain.split()[0]).timestamp() == NOW
    assert list(watch_data.line(change)) == ["version", "kind", "time", "host", "level", "text"]
    assert list(watch_data.line(verdict).items())[3:] == [("healthy", False), ("summary", view.summary)]
    report = json.loads(json.dumps(watch_data.once(view)))
    assert list(report) == ["version", "kind", "time", "healthy", "summary", "hosts", "changes"]
    assert [(h["name"], h["source"], h["healthy"], len(h["failures"])) for h in report["hosts"]] == [
        ("host1", "monitor", False, 1),
        ("host2", "monitor", False, 2),
        ("host3", "monitor", False, 0),
    ]


@pytest.mark.parametrize(
    ("text", "hours"),
    [
        ("0", 0),
        ("30m", 0.5),
        ("2d", 48),
        ("9:00", 3),
        ("22:00", 14),
        ("2026-03-01 22:00", 14),
        ("2026-03-02", 12),
    ],
)
def test_since_is_a_duration_or_a_time(text, hours):
    assert seconds_since(text, NOON) == hours * 3600


@pytest.mark.parametrize("text", ["", "12", "-1h", "25:00", "last night", "2026-03-03", "0001-01-01"])
def test_since_refuses_the_rest(text):
    with pytest.raises(UsageError, match="give a duration such as 30m"):
        seconds_since(text, NOON)
