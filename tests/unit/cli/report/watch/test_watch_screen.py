"""The screen of `overweave watch`, its lines and its JSON, from values."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import datetime

import pytest

from overweave.agent.model.records import FAILED, REACH, REMOTE_PORT, TO_FLEET, Result
from overweave.agent.monitor.state import MonitorState
from overweave.checks.watch.board import Board, Event, EventLevel, Sample, SampleSource
from overweave.cli.commands.watch import parse_since_option
from overweave.cli.report.watch import watch_data, watch_text
from overweave.core.errors import UsageError

NOON = datetime(2026, 3, 2, 12)
NOW = NOON.timestamp()


def make_watch_view(count, broken=(), lost=(), name="host{}", more=()):
    """Return a view in which each host has probed the next two hosts, and the third in an earlier round."""
    names = [name.format(number) for number in range(1, count + 1)]

    def probe(source, step):
        target = (source - 1 + step) % count + 1
        a, b = names[source - 1], names[target - 1]
        result = Result(REACH, "passed", "net", a, "web", a, b, "db", b)
        return result._replace(state=FAILED, problem="no answer") if {source, target} & {*broken} else result

    def sample(number, host):
        if number in lost:
            return Sample(host, NOW, SampleSource.MONITOR, problem="the ssh connection is gone")
        state = MonitorState(host).apply_round([probe(number, 3)] if count > 3 else [], 1, NOW - 8, 0.1)
        results = [probe(number, 1), probe(number, 2), *(r for r in more if r.source_host == host)]
        return Sample(host, NOW, SampleSource.MONITOR, state.apply_round(results, 1, NOW, 0.1))

    board = Board(names, NOW)
    board.advance([sample(number, host) for number, host in enumerate(names, 1)], NOW)
    return board.view


def render_screen(view, width=80, height=24, back=0):
    return [line.plain.rstrip() for line in watch_text.render_watch_screen(view, width, height, back)]


def test_screen_for_few_hosts_shows_host_pair_results_as_words_instead_of_symbols():
    assert render_screen(make_watch_view(3, broken=[2], lost=[3]), height=20) == [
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


def test_only_probes_of_latest_round_are_coloured_green():
    lines = watch_text.render_watch_screen(make_watch_view(25), 160, 50)
    assert lines[4].plain.split() == ["1", "host1", "-", "o", "o", ".", "healthy"]
    green = [lines[4].plain[span.start : span.end] for span in lines[4].spans if span.style == "green"]
    assert green == ["o", "o", "healthy"]
    assert sum(line.plain.endswith(" healthy") for line in lines) == 25


@pytest.mark.parametrize("count", [25, 300])
def test_failing_hosts_stay_visible_on_small_screen(count):
    lines = render_screen(make_watch_view(count, broken=[count - 2], lost=[count - 9]))
    rows = {line.split()[1]: line for line in lines if re.match(r" *\d+ host", line)}
    assert rows[f"host{count - 9}"].endswith("NO RESULT")
    assert rows[f"host{count - 2}"].count("X") == 2
    assert sum(row.endswith("FAILED peers") for row in rows.values()) == 3
    left = count - len(rows)
    assert any(line.startswith(f"no room for {left} rows ({left} healthy)") for line in lines)
    assert {"Failing now", "Changes, newest first"} <= {*lines}


def test_hosts_without_containers_are_not_counted_as_healthy():
    view = make_watch_view(25)
    rows = tuple(replace(row, state=MonitorState(row.name).apply_round([], 0, NOW, 0)) for row in view.rows)
    assert any(
        re.fullmatch(r"no room for (\d+) rows \(\1 empty\)", s)
        for s in render_screen(replace(view, rows=rows))
    )


def test_failures_that_do_not_fit_on_screen_are_counted():
    lines = render_screen(make_watch_view(300, broken=range(301), lost=range(100, 200)))
    assert "NO RESULT host[100-199]  the ssh connection is gone" in lines
    shown = sum(line.startswith("FAILED peers.reach") for line in lines)
    assert f"… and {400 - shown} more: `overweave watch --once` lists all" in lines


@pytest.mark.parametrize("count", [1, 3, 25, 300])
@pytest.mark.parametrize("name", ["host{}", "a-very-long-name-of-a-host-{}.example.org", "サーバー{}"])
def test_screen_fills_any_terminal_size_and_starts_with_verdict(count, name):
    view = make_watch_view(count, broken=[1], lost=[2], name=name)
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
        lines = watch_text.render_watch_screen(view, width, height)
        assert len(lines) == height
        assert all(line.cell_len <= width for line in lines)
        assert all(line.plain.startswith("NOT") for line in lines[:1])


def test_egress_failures_and_closed_ports_are_listed_outside_matrix():
    egress = Result(TO_FLEET, FAILED, "", "host1", "web", "1", "host2", problem="no\x1b[2J answer")
    closed = Result(REMOTE_PORT, FAILED, "", "host2", "", "2", "host3", "db", problem="no answer")
    lines = render_screen(make_watch_view(3, more=[egress, closed]))
    assert [line.split("monitor  ")[1] for line in lines[3:6]] == ["FAILED egress", "healthy", "healthy"]
    assert lines[8:10] == [
        "FAILED egress.fleet  web (host1) -> host2: no [2J answer",
        "CLOSED ports.remote  host2 -> db (host3): no answer",
    ]


def test_event_history_scrolls_back_and_shows_date_for_events_before_today():
    events = [Event(NOW - hours * 3600, "host1", EventLevel.NOTICE, "healthy") for hours in range(40, 0, -1)]
    lines = render_screen(replace(make_watch_view(3), events=events), back=11)
    assert lines[7:10] == [
        "Changes, without the newest 11",
        "00:00:00  host1  healthy",
        "Mar 01 23:00:00  host1  healthy",
    ]


def test_report_lists_all_failures_and_ends_with_verdict():
    view = make_watch_view(300, broken=range(301))
    lines = [line.plain for line in watch_text.render_once_report(view, 80)]
    assert sum(line.startswith("FAILED peers.reach") for line in lines) == 600
    assert lines[-1] == "NOT healthy: 600 probes failed on 300 of 300 hosts"


def test_watch_text_and_json_output_include_time_host_and_health():
    view = make_watch_view(3, broken=[2], lost=[3])
    *_, change, verdict = view.events
    assert watch_text.render_event_line(change).plain.endswith(
        " host3 NOT healthy: the ssh connection is gone"
    )
    assert datetime.fromisoformat(watch_text.render_event_line(verdict).plain.split()[0]).timestamp() == NOW
    assert list(watch_data.event_to_json(change)) == ["version", "kind", "time", "host", "level", "text"]
    assert list(watch_data.event_to_json(verdict).items())[3:] == [
        ("healthy", False),
        ("summary", view.summary),
    ]
    report = json.loads(json.dumps(watch_data.view_to_json(view)))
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
def test_since_option_accepts_duration_or_time(text, hours):
    assert parse_since_option(text, NOON) == hours * 3600


@pytest.mark.parametrize("text", ["", "12", "-1h", "25:00", "last night", "2026-03-03", "0001-01-01"])
def test_since_option_rejects_malformed_or_future_time(text):
    with pytest.raises(UsageError, match="give a duration such as 30m"):
        parse_since_option(text, NOON)
