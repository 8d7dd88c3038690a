"""When a call to an address that nobody has is a failure, and which cure is named."""

import pytest

from overweave.agent.check.call_verdicts import PAST, STUCK, UNDECIDED, UNSERVED, CallJudge
from overweave.agent.model.records import Call, Endpoint
from overweave.checks.check.calls import describe_call

OLD, NEW = "10.0.1.5", "10.0.1.9"
CALL = Call("n", "a", "nginx", "", "shop", "id", OLD, 80, OLD, silence=0, duration=30, pause=1)
RECORDED = CALL._replace(service="web")
NGINX = Endpoint("n", network_id="id", address="10.0.1.2", ports=(80,))
LEFT_BY_MEMBER = RECORDED._replace(is_left_by_member=True)
WEB = Endpoint("w", network_id="id", address=NEW, ports=(80,), aliases=("web",))
CASES = {
    "a busy client": (CALL, [WEB], STUCK),
    "a client that polls": (CALL._replace(silence=7, pause=30), [WEB], STUCK),
    "a client that has not polled since": (CALL._replace(silence=20, pause=30), [WEB], UNDECIDED),
    "a client that was reloaded": (CALL._replace(silence=4), [WEB], PAST),
    "a stopped server": (CALL, [], UNSERVED),
    "a server that has just stopped": (CALL._replace(duration=2), [], PAST),
    "a server of another port": (CALL, [WEB._replace(ports=(81,))], UNSERVED),
    "a server of another network": (CALL, [WEB._replace(network_id="other")], UNSERVED),
    "a service that does not listen yet": (RECORDED, [WEB._replace(ports=())], STUCK),
    "another service at the port": (RECORDED, [WEB._replace(aliases=("admin",))], UNSERVED),
    "a member that has moved": (LEFT_BY_MEMBER, [WEB], UNSERVED),
    "a replica that restarts": (RECORDED._replace(replica_addresses=(OLD, NEW)), [WEB], UNSERVED),
    "a replica that was recreated": (RECORDED._replace(replica_addresses=(OLD,)), [WEB], STUCK),
}


@pytest.mark.parametrize(("call", "servers", "verdict"), CASES.values(), ids=CASES)
def test_verdict_on_second_look(call, servers, verdict):
    judge, endpoints = CallJudge(), [NGINX, *servers]
    assert judge.judge([call], endpoints, 100, 100)[call] != STUCK
    assert judge.judge([call], endpoints, 109, 109) == {call: verdict}


def test_failure_waits_until_every_host_has_been_asked_again():
    judge = CallJudge()
    rounds = ((100, float("-inf")), (109, 91), (118, 109))
    verdicts = [judge.judge([CALL], [WEB], now, listed)[CALL] for now, listed in rounds]
    assert verdicts == [UNDECIDED, UNDECIDED, STUCK]


def test_answer_between_two_restarts_begins_the_wait_again():
    judge = CallJudge()
    judge.judge([CALL], [WEB], 100, 100)
    judge.judge([], [WEB], 109, 109)
    assert judge.judge([CALL], [WEB], 118, 118) == {CALL: UNDECIDED}


@pytest.mark.parametrize(
    ("call", "verdict", "severity", "fix"),
    [
        (CALL, STUCK, "error", "`docker restart nginx` there"),
        (CALL._replace(swarm_service="edge"), STUCK, "error", "`docker service update --force edge`"),
        (RECORDED, STUCK, "error", "`overweave repair`"),
        (RECORDED, UNSERVED, "warning", "start web on shop"),
        (LEFT_BY_MEMBER, UNSERVED, "warning", "a member has left that address. If nginx keeps a list"),
        (CALL, UNDECIDED, "note", "if it still remembers that address: `docker restart nginx`"),
    ],
)
def test_finding_names_client_destination_and_fix(call, verdict, severity, fix):
    found = describe_call(call, verdict, is_served=verdict != UNSERVED)
    assert (found.severity, found.host, found.containers) == (severity, "a", ("nginx",))
    assert "nginx" in found.seen
    assert f"{OLD}:80" in found.seen
    assert found.fix.startswith(fix)
