"""What `fab watch` makes of the hosts' answers over time."""

from __future__ import annotations

import pytest

from overweave.agent.monitor_state import HANGS, STALE_SECONDS, STOPPED, State
from overweave.agent.records import FAILED, REACH, Result, encode
from overweave.overlay.watch import answers
from overweave.overlay.watch.board import FIRST_SECONDS, MOST_EVENTS, Board, Event, Level, Sample, Source

NOW = 1_800_000_000.0
PASSES = Result(REACH, network="net", source_host="a", source="web", target_host="b", target="db")
FAILS = PASSES._replace(state=FAILED, problem="no answer")
FAILURE = "failed: peers.reach: web (a) -> db (b) on net: no answer"
GREEN = "healthy: 1 probe of 1 container on 1 host passed"


def state(result=PASSES, time=NOW, containers=1):
    return State("a").after([result], containers, time, 0.1)


def sample(result=PASSES, time=NOW, **more):
    return Sample("a", time, Source.MONITOR, state(result, time), **more)


def texts(events):
    return [event.text for event in events]


def test_there_is_no_verdict_until_each_host_has_a_result_or_one_has_failed():
    board = Board("ab", NOW)
    assert board.advance([sample()], NOW) == []
    assert (board.view.healthy, board.view.summary) == (None, "waiting for the first result of 1 of 2 hosts")
    board.advance([sample(FAILS)], NOW)
    assert board.view.summary == "NOT healthy: 1 probe failed on 1 of 2 hosts"


def test_a_host_that_never_gives_a_result_is_not_healthy():
    board, late = Board("ab", NOW), NOW + FIRST_SECONDS + 1
    board.advance([sample(time=late), Sample("b", late, Source.WATCH)], late)
    assert board.view.summary == "NOT healthy: no result from b"


def test_a_fleet_without_containers_is_not_healthy():
    board = Board("a", NOW)
    board.advance([Sample("a", NOW, Source.WATCH, State("a").after([], 0, NOW, 0))], NOW)
    assert (board.view.healthy, board.view.summary) == (False, "NOT healthy: no container runs on an overlay")


def test_each_change_is_one_event():
    board = Board("a", NOW)
    seen = [texts(board.advance([sample(result)], NOW)) for result in (PASSES, PASSES, FAILS, FAILS, PASSES)]
    assert seen == [
        [GREEN],
        [],
        [FAILURE, "NOT healthy: 1 of 1 probes failed", "NOT healthy: 1 probe failed on 1 of 1 host"],
        [],
        ["ended: peers.reach: web (a) -> db (b)", "healthy", GREEN],
    ]


@pytest.mark.parametrize("seconds", [STALE_SECONDS + 1, -STALE_SECONDS - 1], ids=["asleep", "clock-set-back"])
def test_green_expires_without_news(seconds):
    board = Board("a", NOW)
    board.advance([sample()], NOW)
    board.advance([], NOW + seconds)
    assert (board.view.healthy, board.view.rows[0].state) == (False, None)


def test_a_lost_host_is_one_event_and_its_failures_have_not_ended():
    board = Board("a", NOW)
    board.advance([sample(FAILS)], NOW)
    lost = [Sample("a", NOW, problem=why) for why in ("ssh is gone", "connection refused")]
    assert texts(board.advance(lost, NOW)) == ["NOT healthy: ssh is gone"]
    assert board.view.rows[0].why == "connection refused"
    assert texts(board.advance([sample(FAILS)], NOW)) == ["NOT healthy: 1 of 1 probes failed"]
    board.advance(lost, NOW)
    assert texts(board.advance([sample()], NOW)) == [
        "ended: peers.reach: web (a) -> db (b)",
        "healthy",
        GREEN,
    ]


def test_a_failure_keeps_the_time_that_the_journal_has_for_it():
    history = tuple(
        Event(NOW - 900, "a", Level.ERROR, t) for t in (FAILURE, "NOT healthy: 1 of 9 probes failed")
    )
    board = Board("a", NOW)
    board.advance([sample(FAILS, history=history)], NOW)
    assert tuple(event for event in board.view.events if event.host) == history


def test_only_the_newest_events_are_kept():
    board = Board("a", NOW)
    history = tuple(Event(NOW - age, "a", Level.NOTICE, "healthy") for age in range(MOST_EVENTS + 5))
    board.advance([Sample("a", NOW, history=history)], NOW)
    assert [event.time for event in board.view.events] == [NOW - age for age in reversed(range(MOST_EVENTS))]


@pytest.mark.parametrize("skew", [0, 7200, -7200])
def test_the_age_of_a_state_is_judged_by_the_clock_of_its_host(skew):
    fresh, old = (encode(state(time=NOW + skew - age)) for age in (5, STALE_SECONDS + 1))
    ahead = answers.ahead(NOW + skew, NOW)
    assert answers.of_monitor("a", fresh, NOW, ahead).state == state(time=NOW - 5)
    assert answers.of_monitor("a", old, NOW, ahead).problem == answers.HANGING
    (event,) = answers.of_journal("a", [[[NOW + skew - 60, 3, "x\x1b[2J"]], ""], NOW, ahead)
    assert event == Event(NOW - 60, "a", Level.ERROR, "x [2J")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", answers.NOT_RUNNING),
        (encode(state()._replace(why=STOPPED)), answers.NOT_RUNNING),
        (encode(state()._replace(why=HANGS)), answers.HANGING),
        (encode(state(time=float("nan"))), answers.HANGING),
        (encode(state(time=NOW + 3600)), answers.HANGING),
        (encode(state())[:-5], answers.UNREADABLE),
        ("[1, 2]", answers.UNREADABLE),
        (encode(State("a")), ""),
    ],
    ids=["no-file", "stopped", "hangs", "no-time", "future", "cut", "other", "starting"],
)
def test_a_monitor_without_a_current_verdict_gives_no_state(text, problem):
    assert answers.of_monitor("a", text, NOW, 0) == Sample("a", NOW, Source.MONITOR, problem=problem)


def test_a_journal_is_in_order_and_says_what_it_lacks():
    events = answers.of_journal("a", [[[NOW - 1, 5, "healthy"], [NOW - 2, 4, "closed"]], "cut"], NOW, 0.3)
    assert [(NOW - e.time, e.level, e.text) for e in events] == [
        (2, Level.WARNING, "cut"),
        (2, Level.WARNING, "closed"),
        (1, Level.NOTICE, "healthy"),
    ]
