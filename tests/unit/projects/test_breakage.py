"""When a site's failure ends a release."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from overweave.agent.model.visits import BEFORE_SWITCH, Answer, Visit
from overweave.agent.project.containers.port_settings import PortMove
from overweave.projects.visits.breakage import ReleaseVisits, Servers, StandbyJudge
from overweave.projects.visits.rounds import SiteCheck

SITE = Visit("shop", "proxy", "shop-proxy-1", "id", "0.0.0.0", 80, 80, "http", has_answered=True)


class Clock:
    now = 0.0

    def monotonic(self):
        return self.now

    def pause(self, seconds):
        self.now += seconds


def make_visits(status_at, before=200, started_at=0, projects=("shop",), moves=(), started=("app",)):
    """Return the visits of a release, to a site whose status depends on the time, and their clock."""
    clock = Clock()

    class ScriptedCheck(SiteCheck):
        def visit_all(self):
            self.visits = {"a": [SITE._replace(answer=Answer(status_at(clock.now)))]}

        def visit_again(self, failed):
            self.visit_all()

    fleet = SimpleNamespace(check=SimpleNamespace(accept=()))
    session = SimpleNamespace(clock=clock, fleet=fleet, progress=lambda host, line: None)
    check = ScriptedCheck(session, {}, before={"a": [SITE._replace(answer=Answer(before))]}, seconds=600)
    check.started, moves = [("shop", name) for name in started], [("shop", move) for move in moves]
    return ReleaseVisits(check, projects, lambda: Servers(clock.now < started_at, moves)), clock


@pytest.mark.parametrize(
    ("status_at", "started_at", "is_broken", "seconds"),
    [
        (lambda now: 200, 0, False, 0),
        (lambda now: 500, 0, True, 10),
        (lambda now: 502 if now < 180 else 500, 0, True, 190),
        (lambda now: 500 if now < 6 else 200, 0, False, 6),
        (lambda now: 502 if now < 180 else 200, 0, False, 180),
        (lambda now: 503 if now < 180 else 200, 0, False, 180),
        (lambda now: 500 if now < 180 else 200, 178, False, 180),
        (lambda now: 0, 0, True, 600),
    ],
)
def test_only_a_steady_500_of_a_started_release_ends_it_early(status_at, started_at, is_broken, seconds):
    visits, clock = make_visits(status_at, started_at=started_at)
    assert bool(visits.find_breakage(lambda: None)) == is_broken
    assert seconds <= clock.now <= seconds + 3


@pytest.mark.parametrize(("started_at", "is_broken", "seconds"), [(0, False, 180), (1000, True, 600)])
def test_lasting_503_of_a_release_that_is_up_may_be_a_maintenance_page(started_at, is_broken, seconds):
    visits, clock = make_visits(lambda now: 503, started_at=started_at)
    assert bool(visits.find_breakage(lambda: None)) == is_broken
    assert seconds <= clock.now <= seconds + 3


@pytest.mark.parametrize(("released", "is_broken"), [("shop", True), ("blog", False)])
def test_neighbour_whose_own_container_has_stopped_fails_no_release(released, is_broken):
    visits, _ = make_visits(lambda now: 500)
    visits.check.started = [(released, "app")]
    visits = replace(visits, survey_servers=lambda: Servers(has_failing_neighbour=True))
    assert bool(visits.find_breakage(lambda: None)) == is_broken


MOVE = PortMove("app", 3000, 3001, "PORT")


@pytest.mark.parametrize(
    ("status", "move", "options", "seconds"),
    [
        (502, MOVE, {}, 10),
        (0, PortMove("proxy", 80, 81, "PORT"), {"started": ["proxy"]}, 10),
        (502, MOVE, {"started_at": 100}, 110),
        (502, MOVE._replace(setting=""), {}, 600),
        (502, MOVE, {"started": ["app", "proxy"]}, 600),
        (503, MOVE, {}, 600),
        (0, MOVE, {}, 600),
        (0, PortMove("proxy", 9100, 9101, "METRICS"), {"started": ["proxy"]}, 600),
    ],
)
def test_closed_port_ends_a_release_early_if_its_server_was_told_another(status, move, options, seconds):
    visits, clock = make_visits(lambda now: status, moves=[move], **options)
    assert visits.find_breakage(lambda: None).headline.endswith(f"and no longer at {move.old}")
    assert seconds <= clock.now <= seconds + 3


def test_headline_names_what_was_released_and_not_the_proxy():
    assert make_visits(lambda now: 500)[0].find_breakage(lambda: None).headline == (
        "the release of app fails, because project shop no longer serves visitors: http://a/ answers 500"
    )


def test_logs_of_the_start_are_no_part_of_a_steady_failure():
    assert 10 <= make_visits(lambda now: 502 if now < 60 else 500)[0].find_breakage(lambda: None).seconds < 13


@pytest.mark.parametrize("options", [{"before": 502}, {"projects": ("blog",)}])
def test_site_that_going_back_would_not_cure_fails_no_release(options):
    assert not make_visits(lambda now: 500, **options)[0].find_breakage(lambda: None)


@pytest.mark.parametrize(("status", "is_visited"), [(200, True), (500, False)])
def test_failure_of_the_old_containers_is_not_held_against_the_first_new_one(status, is_visited):
    judge = StandbyJudge(make_visits(lambda now: status)[0], drain=5)
    assert judge.answer(BEFORE_SWITCH).is_pending == is_visited
