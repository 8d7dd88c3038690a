"""Which replicas a monitor leads its clients away from, and where to."""

import pytest
from tests.unit.projects.address_surveys import make_lease

from overweave.agent.model.record_format import make_empty_record
from overweave.agent.monitor.detours import (
    CALM_SECONDS,
    CHANGING,
    FOREIGN,
    HOLD_SECONDS,
    LOST_LOOKS,
    MAX_HOLD_SECONDS,
    SERVING,
    SICK,
    SILENT,
    STOPPED,
    WELL,
    Replica,
    Signs,
    Standing,
    choose_detours,
    compose_detours,
    judge_replica,
    list_replicas,
)
from overweave.agent.monitor.peers import answer_listing_request
from overweave.agent.monitor.replica_reports import answer_report_request, build_report_request, parse_report

A, B, C = (Replica("shop/web", "net", name, f"{name}6", name, True) for name in "abc")
FAILED, RECOVERING = Standing(SICK, SICK), Standing(SERVING, SICK)
KEY, NONCE = b"k" * 32, b"0123"


@pytest.mark.parametrize(
    ("placed", "second", "expected"),
    [
        ({}, {}, ["a", "b"]),
        ({}, {"is_idle": True}, []),
        ({}, {"service": "db"}, []),
        ({"stateful": ["web"], "detoured": ["web"]}, {}, ["a", "b"]),
        pytest.param({"stateful": ["web"]}, {}, [], id="data in the record of an earlier release"),
        ({"detour_exceptions": ["web"]}, {}, []),
        ({"members": [["db"]], "network_owners": {"db": "web"}}, {}, []),
        ({"jobs": ["web"]}, {}, []),
        ({"members": [["web"]]}, {}, []),
        ({"is_down": True}, {}, []),
    ],
)
def test_only_several_containers_of_a_service_without_members_are_replicas(placed, second, expected):
    placement = make_empty_record()["placement"] | {"services": {"web": ["a"], "db": ["a"]}} | placed
    book = {"net": {"a": make_lease(is_idle=False), "b": make_lease(is_idle=False) | second}}
    assert [replica.address for replica in list_replicas("shop", placement, book)] == expected


@pytest.mark.parametrize(
    ("signs", "condition"),
    [
        pytest.param(Signs(SERVING), SERVING, id="well"),
        pytest.param(Signs(SICK, answers=True), SICK, id="unhealthy"),
        pytest.param(Signs("", answers=True, was_sick=True), SICK, id="unhealthy, and its report is late"),
        pytest.param(Signs(STOPPED, answers=False), STOPPED, id="stopped"),
        pytest.param(Signs(STOPPED, answers=True), FOREIGN, id="another has its address"),
        pytest.param(Signs(CHANGING), CHANGING, id="hidden by an update"),
        pytest.param(Signs(STOPPED, is_changing=True), CHANGING, id="stopped by an update"),
        pytest.param(Signs("", True, answers=False, has_answered=True), SILENT, id="lost during an update"),
        pytest.param(Signs("", answers=True, is_host_silent=True), SERVING, id="only its monitor is silent"),
        pytest.param(Signs("", answers=False), SERVING, id="no monitor, and it ignores pings"),
        pytest.param(Signs(SERVING, answers=False), SERVING, id="it ignores pings"),
        pytest.param(Signs(SERVING, answers=False, has_answered=True), SILENT, id="the overlay is cut"),
        pytest.param(Signs("", answers=False, is_host_silent=True), SILENT, id="lost before the first look"),
        pytest.param(Signs("", has_answered=True), SERVING, id="no monitor, under a policy"),
        pytest.param(Signs("", is_host_silent=True), SILENT, id="lost under a policy"),
    ],
)
def test_replica_is_judged_by_its_monitor_and_its_answers(signs, condition):
    assert judge_replica(signs) == condition


@pytest.mark.parametrize(
    ("looks", "faults"),
    [
        pytest.param("!+!+", "....", id="single lost pings"),
        pytest.param("!!++++", ".xxxx.", id="lost, and back"),
        pytest.param("-++++", "xxxx.", id="sick, and well"),
        pytest.param("-++-+++++++", "xxxxxxxxxx.", id="a relapse doubles the wait"),
        pytest.param("~~+", "...", id="an update begins none"),
        pytest.param("-~~~~~+", "xxxxxx.", id="an update ends none"),
        pytest.param("-?", "x.", id="another has its address"),
    ],
)
def test_clients_leave_at_once_and_return_after_a_wait(looks, faults):
    conditions = {"+": SERVING, "-": SICK, "!": SILENT, "~": CHANGING, "?": FOREIGN}
    standing, seen = WELL, ""
    for number, look in enumerate(looks):
        standing = standing.advance(conditions[look], 3 * number)
        seen += "x" if standing.fault else "."
    assert seen == faults


def test_open_connections_are_given_up_only_after_a_long_silence():
    standing, seen = WELL, []
    for look, condition in enumerate([*[SILENT] * 4, SERVING, *[SILENT] * LOST_LOOKS]):
        seen.append((standing := standing.advance(condition, 3 * look)).is_lost)
    assert seen == [*[False] * (4 + LOST_LOOKS), True]


def test_replica_that_a_run_has_stopped_gets_its_clients_back_at_once():
    stopped = WELL.advance(STOPPED, 0, is_hurried=True)
    assert stopped.fault
    assert not stopped.advance(SERVING, 3).fault
    assert stopped.advance(STOPPED, 3).hold == HOLD_SECONDS


def test_wait_of_a_flapping_replica_has_a_limit_and_is_forgotten():
    standing = WELL
    for now in range(40):
        standing = standing.advance(SERVING if now % 2 else SICK, now)
    assert standing.hold == MAX_HOLD_SECONDS
    assert standing.advance(SERVING, 41).fault
    assert not standing.advance(SERVING, 41, is_hurried=True).fault
    assert standing.advance(SICK, 41 + CALM_SECONDS).hold == HOLD_SECONDS


@pytest.mark.parametrize(
    ("standings", "expected"),
    [
        pytest.param((WELL, WELL, WELL), {}, id="all serve"),
        pytest.param((FAILED, WELL, WELL), {A: B}, id="one fails"),
        pytest.param((FAILED, FAILED, WELL), {A: C, B: C}, id="two fail"),
        pytest.param((FAILED, FAILED, FAILED), {}, id="none serves"),
        pytest.param((RECOVERING, FAILED, WELL), {A: C, B: C}, id="one waits"),
        pytest.param((RECOVERING, FAILED, FAILED), {B: A, C: A}, id="only the waiting one serves"),
        pytest.param((FAILED, Standing(CHANGING), WELL), {A: C}, id="one is being replaced"),
        pytest.param((FAILED, FAILED, Standing(SILENT)), {A: C, B: C}, id="the last has lost one ping"),
    ],
)
def test_stand_in_is_a_replica_that_serves(standings, expected):
    assert choose_detours(dict(zip((A, B, C), standings, strict=True))) == expected


def test_detour_needs_a_pin_and_a_stand_in_of_the_same_service_and_network():
    assert choose_detours({A._replace(is_pin=False): FAILED, B: WELL}) == {}
    assert choose_detours({A: FAILED, B._replace(service="shop/api"): WELL}) == {}
    assert choose_detours({A: FAILED, B._replace(network="back"): WELL}) == {}


@pytest.mark.parametrize(
    ("translations", "expected"),
    [
        pytest.param({}, {"a": "b"}, id="none"),
        pytest.param({"idle": "a", "other": "c"}, {"a": "b", "idle": "b"}, id="to the failed one"),
        pytest.param({"a": "c"}, {}, id="of the failed one"),
        pytest.param({"b": "new"}, {"a": "new"}, id="of the stand-in"),
        pytest.param({"b": "a"}, {}, id="of the stand-in to the failed one"),
    ],
)
def test_detours_follow_the_translations_of_up(translations, expected):
    assert compose_detours([(A, B)], translations) == expected | {"a6": "b6"}


@pytest.mark.parametrize("report", [{"shop/web net a": SICK, "shop/web": CHANGING}, {}, None])
def test_report_arrives_only_with_the_key_and_from_its_host(report):
    request = build_report_request(KEY, NONCE)
    answer = answer_report_request(KEY, "a", lambda: report, request)
    assert parse_report(KEY, NONCE, "a", answer) == report
    assert parse_report(KEY, NONCE, "b", answer) is None
    assert parse_report(KEY, b"later", "a", answer) is None
    assert answer_report_request(b"other", "a", lambda: report, request) == b""
    assert answer_report_request(KEY, "a", lambda: report, request[:-1]) is None


def test_earlier_monitor_refuses_the_request_for_a_report():
    answer = answer_listing_request(KEY, "a", lambda _: None, build_report_request(KEY, NONCE))
    assert answer == b""
    assert parse_report(KEY, NONCE, "a", answer) is None
