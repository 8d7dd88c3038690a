"""How `overweave watch` turns the hosts' answers into verdicts and events over time."""

from __future__ import annotations

import pytest

from overweave.agent.model.record_json import encode_json_word
from overweave.agent.model.records import FAILED, REACH, Result
from overweave.agent.monitor.state import HANGS, STALE_SECONDS, STOPPED, MonitorState
from overweave.checks.watch import answers
from overweave.checks.watch.board import (
    FIRST_RESULT_SECONDS,
    MAX_EVENTS,
    Board,
    Event,
    EventLevel,
    Sample,
    SampleSource,
)

NOW = 1_800_000_000.0
PASSED_PROBE = Result(REACH, network="net", source_host="a", source="web", target_host="b", target="db")
FAILED_PROBE = PASSED_PROBE._replace(state=FAILED, problem="no answer")
FAILURE_TEXT = "failed: peers.reach: web (a) -> db (b) on net: no answer"
HEALTHY_SUMMARY = "healthy: 1 probe of 1 container on 1 host passed"


def make_state(result=PASSED_PROBE, time=NOW, containers=1):
    return MonitorState("a").apply_round([result], containers, time, 0.1)


def make_sample(result=PASSED_PROBE, time=NOW, **more):
    return Sample("a", time, SampleSource.MONITOR, make_state(result, time), **more)


def list_event_texts(events):
    return [event.text for event in events]


def test_fleet_health_is_unknown_until_all_hosts_have_reported_or_any_probe_fails():
    board = Board("ab", NOW)
    assert board.advance([make_sample()], NOW) == []
    assert (board.view.healthy, board.view.summary) == (None, "waiting for the first result of 1 of 2 hosts")
    board.advance([make_sample(FAILED_PROBE)], NOW)
    assert board.view.summary == "NOT healthy: 1 probe failed on 1 of 2 hosts"


def test_host_without_result_is_unhealthy_after_grace_period():
    board, late = Board("ab", NOW), NOW + FIRST_RESULT_SECONDS + 1
    board.advance([make_sample(time=late), Sample("b", late, SampleSource.WATCH)], late)
    assert board.view.summary == "NOT healthy: no result from b"


def test_fleet_without_containers_is_unhealthy():
    board = Board("a", NOW)
    board.advance([Sample("a", NOW, SampleSource.WATCH, MonitorState("a").apply_round([], 0, NOW, 0))], NOW)
    assert (board.view.healthy, board.view.summary) == (False, "NOT healthy: no container runs on an overlay")


def test_watch_emits_events_only_on_state_change():
    board = Board("a", NOW)
    seen = [
        list_event_texts(board.advance([make_sample(result)], NOW))
        for result in (PASSED_PROBE, PASSED_PROBE, FAILED_PROBE, FAILED_PROBE, PASSED_PROBE)
    ]
    assert seen == [
        [HEALTHY_SUMMARY],
        [],
        [FAILURE_TEXT, "NOT healthy: 1 of 1 probes failed", "NOT healthy: 1 probe failed on 1 of 1 host"],
        [],
        ["ended: peers.reach: web (a) -> db (b)", "healthy", HEALTHY_SUMMARY],
    ]


@pytest.mark.parametrize("seconds", [STALE_SECONDS + 1, -STALE_SECONDS - 1], ids=["asleep", "clock-set-back"])
def test_healthy_verdict_expires_without_new_samples(seconds):
    board = Board("a", NOW)
    board.advance([make_sample()], NOW)
    board.advance([], NOW + seconds)
    assert (board.view.healthy, board.view.rows[0].state) == (False, None)


def test_unreachable_host_is_logged_once_and_its_earlier_failures_stay_unresolved():
    board = Board("a", NOW)
    board.advance([make_sample(FAILED_PROBE)], NOW)
    lost = [Sample("a", NOW, problem=why) for why in ("ssh is gone", "connection refused")]
    assert list_event_texts(board.advance(lost, NOW)) == ["NOT healthy: ssh is gone"]
    assert board.view.rows[0].why == "connection refused"
    assert list_event_texts(board.advance([make_sample(FAILED_PROBE)], NOW)) == [
        "NOT healthy: 1 of 1 probes failed"
    ]
    board.advance(lost, NOW)
    assert list_event_texts(board.advance([make_sample()], NOW)) == [
        "ended: peers.reach: web (a) -> db (b)",
        "healthy",
        HEALTHY_SUMMARY,
    ]


def test_failure_already_in_hosts_journal_is_shown_with_its_original_time():
    history = tuple(
        Event(NOW - 900, "a", EventLevel.ERROR, t)
        for t in (FAILURE_TEXT, "NOT healthy: 1 of 9 probes failed")
    )
    board = Board("a", NOW)
    board.advance([make_sample(FAILED_PROBE, history=history)], NOW)
    assert tuple(event for event in board.view.events if event.host) == history


def test_watch_keeps_only_newest_events():
    board = Board("a", NOW)
    history = tuple(Event(NOW - age, "a", EventLevel.NOTICE, "healthy") for age in range(MAX_EVENTS + 5))
    board.advance([Sample("a", NOW, history=history)], NOW)
    assert [event.time for event in board.view.events] == [NOW - age for age in reversed(range(MAX_EVENTS))]


@pytest.mark.parametrize("skew", [0, 7200, -7200])
def test_monitor_state_age_accounts_for_host_clock_skew(skew):
    fresh, old = (encode_json_word(make_state(time=NOW + skew - age)) for age in (5, STALE_SECONDS + 1))
    ahead = answers.compute_clock_skew(NOW + skew, NOW)
    assert answers.parse_monitor_sample("a", fresh, NOW, ahead).state == make_state(time=NOW - 5)
    assert answers.parse_monitor_sample("a", old, NOW, ahead).problem == answers.MONITOR_HANGS_TEXT
    (event,) = answers.parse_journal_events("a", [[[NOW + skew - 60, 3, "x\x1b[2J"]], ""], NOW, ahead)
    assert event == Event(NOW - 60, "a", EventLevel.ERROR, "x [2J")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", answers.MONITOR_STOPPED_TEXT),
        (encode_json_word(make_state()._replace(why=STOPPED)), answers.MONITOR_STOPPED_TEXT),
        (encode_json_word(make_state()._replace(why=HANGS)), answers.MONITOR_HANGS_TEXT),
        (encode_json_word(make_state(time=float("nan"))), answers.MONITOR_HANGS_TEXT),
        (encode_json_word(make_state(time=NOW + 3600)), answers.MONITOR_HANGS_TEXT),
        (encode_json_word(make_state())[:-5], answers.MONITOR_VERSION_TEXT),
        ("[1, 2]", answers.MONITOR_VERSION_TEXT),
        (encode_json_word(MonitorState("a")), ""),
    ],
    ids=["no-file", "stopped", "hangs", "no-time", "future", "cut", "other", "starting"],
)
def test_stopped_hung_starting_or_incompatible_monitor_yields_no_health_result(text, problem):
    assert answers.parse_monitor_sample("a", text, NOW, 0) == Sample(
        "a", NOW, SampleSource.MONITOR, problem=problem
    )


def test_journal_events_are_sorted_and_warn_of_truncation():
    events = answers.parse_journal_events(
        "a", [[[NOW - 1, 5, "healthy"], [NOW - 2, 4, "closed"]], "cut"], NOW, 0.3
    )
    assert [(NOW - e.time, e.level, e.text) for e in events] == [
        (2, EventLevel.WARNING, "cut"),
        (2, EventLevel.WARNING, "closed"),
        (1, EventLevel.NOTICE, "healthy"),
    ]
