"""What the hosts record about visits, what they remember of the answers, and the advice on a failure."""

from __future__ import annotations

import pytest
from invoke.parser import Parser

from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.service_container import ServiceContainer
from overweave.agent.model.visit_health import judge_visits
from overweave.agent.model.visits import Answer, Site, Visit
from overweave.cli.report.site_addresses import list_addresses
from overweave.cli.shell.collection import collect
from overweave.projects.steps.services import choose_wait
from overweave.projects.survey.facts import HostState
from overweave.projects.visits.advice import Trouble, explain_trouble, list_suspects, pick_suspects
from overweave.projects.visits.memory import remember_after, remember_before
from overweave.projects.visits.rounds import choose_patience

GOOD = Visit("shop", "proxy", "shop-proxy-1", "proxy", "0.0.0.0", 8081, 80, "http", answer=Answer(200))
BROKEN = GOOD._replace(has_answered=True, answer=Answer(502))
SERVICES = ("db", "app", "proxy", "worker")


def make_states(*sites, releases=(1, 2)):
    """Return a project on one host, whose last release runs."""
    record = make_empty_record()
    record["host"], record["answered"] = "a", [list(site) for site in sites]
    record["placement"] |= {"serial": 1, "services": {name: ["a"] for name in SERVICES}}
    history = record["history"]
    history["releases"] = [{"number": number, "before": number - 1} for number in releases]
    history["current"] = releases[-1] if releases else 0
    containers = tuple(ServiceContainer("shop", name, f"shop-{name}-1", name, "running") for name in SERVICES)
    return {"a": HostState(record, containers)}


def remember(states, *visits, started=()):
    return [Site(*row) for row in remember_after("shop", states, {"a": visits}, started, 0)]


def find_trouble(visit):
    return Trouble("a", *next(judge_visits([visit], "a", 0)))


def test_broken_site_keeps_the_release_in_which_it_answered():
    site = GOOD.site._replace(release=1)
    assert remember(make_states(site), BROKEN, started=SERVICES) == [site]
    assert remember(make_states(site), GOOD, BROKEN) == [site]
    assert remember(make_states(site), GOOD) == [site._replace(release=2)]
    assert remember_before(make_states(site), []) == [list(site)]


def test_site_that_has_never_answered_is_not_remembered():
    assert remember(make_states(), BROKEN._replace(has_answered=False)) == []


def test_dropped_port_is_forgotten_and_that_of_a_stopped_service_is_not():
    states = make_states(GOOD.site)
    assert (remember(states, started=["proxy"]), remember(states, started=["app"])) == ([], [GOOD.site])


def test_site_of_another_project_is_remembered_for_as_long_as_it_is_broken():
    good, broken = (visit._replace(project="blog") for visit in (GOOD, BROKEN))
    (row,) = remember_before(make_states(), [good])
    assert remember(make_states(row), broken) == [good.site._replace(release=2)]
    assert remember(make_states(row), good) == []


@pytest.mark.parametrize(
    ("answered", "releases", "command"),
    [
        (1, (1, 2), "`overweave rollback -p shop` returns to release 1"),
        (1, (1, 2, 3), "`overweave rollback -p shop --to 1` returns to release 1"),
        (0, (1, 2), "`overweave rollback -p shop` returns to release 1"),
        (2, (1, 2), "`overweave logs"),
        (1, (2, 3), "`overweave logs"),
        (0, (1,), "`overweave logs"),
        (0, (), "`overweave logs"),
    ],
)
def test_rollback_is_named_only_if_it_leads_to_a_release_that_answered(answered, releases, command):
    states = make_states(GOOD.site._replace(release=answered), releases=releases)
    assert explain_trouble(find_trouble(BROKEN), {"shop": states}).fix.startswith(command)


def test_port_that_refuses_is_opened_by_a_restart():
    trouble = find_trouble(BROKEN._replace(answer=Answer(problem="refuses the connection")))
    assert f"`docker restart {BROKEN.container}` there" in explain_trouble(trouble, {}).fix


def list_logged(visit, logging=(), started=(), projects=None):
    suspects = list_suspects(find_trouble(visit), projects or {"shop": make_states()})
    picked = pick_suspects(visit, suspects, logging, [("shop", name) for name in started])
    return [suspect.container.service for suspect in picked]


def test_logs_are_those_of_the_proxy_and_of_the_services_that_it_probably_calls():
    assert list_logged(BROKEN) == ["proxy"]
    assert list_logged(BROKEN, SERVICES) == ["proxy", "app", "db"]
    assert list_logged(BROKEN, ["worker"], started=["db"]) == ["db", "proxy", "worker"]
    assert list_logged(BROKEN._replace(answer=Answer(problem="refuses the connection")), SERVICES) == [
        "proxy"
    ]
    assert list_logged(BROKEN._replace(proxy="traefik", name="shop.test", service="app"), SERVICES) == ["app"]


def test_logs_include_the_project_whose_change_has_broken_the_site():
    visit = BROKEN._replace(project="edge")
    assert list_logged(visit, ["app"]) == []
    assert list_logged(visit, ["app"], projects={"shop": make_states(visit.site)}) == ["app"]
    undone = make_states(visit.site._replace(release=2), releases=(1, 2))
    assert list_logged(visit, ["app"], projects={"shop": undone}) == []


def test_log_lines_stay_text_and_have_one_visit():
    finding = explain_trouble(
        find_trouble(BROKEN), {}, {"app": "\x1b[2Jcleared\n\n" + "GET / Overweave-visit\n" * 9}
    )
    assert len(finding.log) == 2
    assert "\x1b" not in finding.log[0]


def test_addresses_are_those_that_answer_as_the_user_calls_the_hosts():
    bare = GOOD._replace(port=80, proxy="traefik", answer=Answer(404))
    visits = {
        "a": [GOOD._replace(host_address="2001:db8::1"), BROKEN, bare, bare._replace(name="shop.test")],
        "b": [GOOD._replace(address="127.0.0.1"), GOOD._replace(project="blog")],
    }
    urls = ["http://127.0.0.1:8081/", "http://[2001:db8::1]:8081/", "http://shop.test/"]
    assert [*list_addresses("shop", visits)] == urls


@pytest.mark.parametrize("task", ["up", "rollback", "start", "restart"])
@pytest.mark.parametrize(
    ("options", "for_health", "for_sites"),
    [([], 600, 120), (["--timeout=600"], 600, 600), (["--timeout=0"], 0, 0), (["--timeout=2.5"], 2.5, 2.5)],
)
def test_typed_timeout_also_holds_for_sites_whatever_its_value(
    tmp_path, task, options, for_health, for_sites
):
    (parsed,) = Parser(collect(tmp_path).to_contexts()).parse_argv([task, *options])
    timeout = parsed.as_kwargs["timeout"]
    assert choose_wait(timeout) == for_health
    assert choose_patience(timeout) == for_sites
