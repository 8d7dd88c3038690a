"""When a monitor takes a site for failing, and what it then publishes."""

import itertools
import threading

import pytest

from overweave.agent.model.record_json import encode_json_word, load_json_text
from overweave.agent.model.records import SUSPECT, VISITS, Accept, Result
from overweave.agent.model.visit_health import judge_visits
from overweave.agent.model.visits import Answer, Visit
from overweave.agent.monitor.output import HOLD_SECONDS, VerdictPublisher
from overweave.agent.monitor.project_watch import describe_ailment
from overweave.agent.monitor.sites import MAX_SITES, list_site_figures
from overweave.agent.monitor.state import STARTING, MonitorState, format_monitor_metrics
from overweave.agent.monitor.visit_watch import (
    MAX_TURNS,
    REPEAT_SECONDS,
    VisitWatch,
)
from overweave.agent.project.visits.repeats import MIN_PASSES, Standing, VisitRepeater
from overweave.agent.project.visits.request import VISIT_SECONDS

KNOWN = Visit("shop", "web", "shop-web-4", "id", "0.0.0.0", 8080, 80, "http", has_answered=True)
GOOD, BAD = (KNOWN._replace(answer=Answer(status)) for status in (200, 502))
STATUSES = {"o": 200, "x": 502, "h": 0, "l": 503, "n": 400}


class Site:
    """Answers well (o), badly (x), not in time (h), like a limit (l) or that it wants a name (n), as its
    script says. The last answer repeats."""

    def __init__(self, script):
        self.now, self.requests, self.is_locked = 0.0, 0, False
        self.play(script)
        self.repeater = VisitRepeater(lambda: self.is_locked, self.answer, lambda: self.now, self.wait)

    def play(self, script):
        self._script = itertools.chain(script, itertools.repeat(script[-1]))

    def wait(self, seconds):
        self.now += seconds

    def answer(self, visit):
        status = STATUSES[next(self._script)]
        self.requests += 1
        self.wait(0 if status else VISIT_SECONDS)
        return visit._replace(answer=Answer(status))


def run_round(watch, site, visits=(KNOWN,)):
    """Return the statuses that count once a round's turns have ended."""
    site.wait(REPEAT_SECONDS)
    before = {*threading.enumerate()}
    watch.follow_visits(visits)
    for thread in {*threading.enumerate()} - before:
        thread.join()
    ended, site.now = site.now, float("-inf")
    made = watch.follow_visits(visits)
    site.now = ended
    return [visit.answer.status for visit in made]


@pytest.mark.parametrize(
    ("before", "script", "passes", "requests"),
    [
        (GOOD, "o", True, 1),
        (GOOD, "xo", True, 1 + MIN_PASSES),
        (GOOD, "ho", True, 1 + MIN_PASSES),
        (GOOD, "xxxxo", True, 4 + MIN_PASSES),
        (GOOD, "xooooooxo", True, 8 + MIN_PASSES),
        (GOOD, "x", False, 6),
        (GOOD, "h", False, 2),
        (GOOD, "xo" * 9, False, 7),
        (GOOD, "l", False, 4),
        (GOOD, "lololo", True, 5 + MIN_PASSES),
        (BAD, "x", False, 1),
        (BAD, "ox" * 9, False, 2),
        (BAD, "o", True, MIN_PASSES),
    ],
)
def test_only_lasting_or_frequent_failures_make_a_site_fail(before, script, passes, requests):
    site = Site(script)
    standing = site.repeater.take_turn(KNOWN, Standing(before))
    assert (standing.visit.is_passed, site.requests) == (passes, requests)


@pytest.mark.parametrize(
    ("script", "passes"), [("o", True), ("ooox" + "o" * 8, True), ("ox" * 9, False), ("x", False)]
)
def test_samples_find_a_bad_replica_and_forgive_a_limit_on_the_rate(script, passes):
    assert Site(script).repeater.sample_replicas(GOOD, 2).is_passed == passes


def test_failure_of_a_container_that_has_just_started_does_not_count_yet():
    site = Site("x")
    watch = VisitWatch(site.repeater)
    run_round(watch, site)
    assert (watch.follow_visits([KNOWN], {KNOWN.container_id}), watch.is_waiting) == ([], True)
    assert run_round(watch, site) == [502]


def test_port_that_has_never_answered_gets_a_request_a_minute():
    site = Site("x")
    watch = VisitWatch(site.repeater)
    for _ in range(600 // REPEAT_SECONDS):
        assert run_round(watch, site, [KNOWN._replace(has_answered=False)]) == [502]
    assert site.requests <= 11


def test_server_that_does_not_take_the_name_is_not_asked_again():
    site = Site("n")
    watch = VisitWatch(site.repeater)
    for _ in range(100):
        assert run_round(watch, site) == [400]
    assert site.requests == 1


def test_slow_start_is_no_error_once_a_task_has_seen_the_site_answer():
    site = Site("xo")
    watch = VisitWatch(site.repeater)
    assert run_round(watch, site, [KNOWN._replace(has_answered=False)]) == [502]
    assert BAD not in watch.follow_visits([KNOWN])


def test_failure_during_a_change_does_not_outlast_it():
    site = Site("x")
    watch, site.is_locked = VisitWatch(site.repeater), True
    assert run_round(watch, site) == run_round(watch, site) == [502]
    site.play("o")
    site.is_locked = False
    assert BAD not in watch.follow_visits([KNOWN])


def test_failure_from_before_a_change_stays():
    site = Site("x")
    watch = VisitWatch(site.repeater)
    run_round(watch, site)
    site.is_locked = True
    run_round(watch, site)
    site.is_locked = False
    assert (watch.follow_visits([KNOWN]), site.requests) == ([BAD], 7)


def test_sites_that_hang_stall_no_round_and_take_few_threads():
    released, asked = threading.Event(), []

    def hang(visit):
        asked.append(visit)
        released.wait(60)
        return visit._replace(answer=Answer(200))

    watch = VisitWatch(VisitRepeater(lambda: False, hang))
    try:
        for first in (0, 100):
            assert watch.follow_visits([KNOWN._replace(port=first + n) for n in range(100)]) == []
        assert watch.is_waiting
        assert len(asked) <= MAX_TURNS
    finally:
        released.set()


def test_many_visits_take_turns():
    site = Site("o")
    watch, visits = VisitWatch(site.repeater), [KNOWN._replace(port=n) for n in range(5 * MAX_TURNS)]
    for _ in range(5):
        statuses = run_round(watch, site, visits)
    assert statuses == [200] * len(visits)


def test_new_monitor_gives_no_verdict_before_its_sites_have_answered():
    site = Site("h")
    output = VerdictPublisher("a", "", "", lambda: site.now)
    site.wait(2 * HOLD_SECONDS)
    output.end_round([Result(VISITS, SUSPECT, problem="under way")], 1, 1e9, 0.1, is_waiting=True)
    assert output.state.why == STARTING


def test_failed_visit_names_its_url_and_is_accepted_by_its_service():
    ((_, ailment),) = judge_visits([BAD._replace(path="/a?token=1")], "a", 0)
    result = describe_ailment(ailment, "a")
    assert result.target == "http://a:8080/a"
    assert Accept("visits", containers=("shop-web-1",)).covers_result(result)


def test_metrics_have_each_url_once_without_its_query_and_leave_out_what_is_no_error():
    listed = GOOD._replace(scheme="https", name="shop.test", is_listed=True, answer=Answer(200, expiry=2e9))
    visits = [BAD, BAD._replace(port=81), listed._replace(path="/?key=1"), listed._replace(path="/?key=2")]
    state = MonitorState("a", sites=tuple(list_site_figures(visits, "a", {"http://a:8080/"})))
    assert MonitorState.decode(load_json_text(encode_json_word(state))) == state
    labels = '{host="a",project="shop",url="https://shop.test:8080/"}'
    assert [line for line in format_monitor_metrics(state).splitlines() if "url=" in line] == [
        'overweave_visit_ok{host="a",project="shop",url="http://a:8080/"} 0',
        f"overweave_visit_ok{labels} 1",
        f"overweave_certificate_expiry_timestamp_seconds{labels} 2000000000.0",
    ]


def test_failing_site_is_among_the_limited_figures():
    figures = list_site_figures([*(GOOD._replace(port=n) for n in range(200)), BAD], "a", {"http://a:8080/"})
    assert (len(figures), figures[0].is_ok) == (MAX_SITES, False)
