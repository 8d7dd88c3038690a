"""What names, knocks and large answers prove."""

from __future__ import annotations

import pytest

from overweave.backends.swarm.services.large import judge_answer
from overweave.overlay.knock_verdicts import NotChecked, judge_knocks, judge_name, worst
from overweave.overlay.knocks import CLOSED, OPEN, Knock
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.service_tasks import Placed
from overweave.remote.facts.swarm.services import Service, Task

WEB = Placed(Service("web", tasks=(Task("a", "n1"), Task("b", "n2"))))
A, B = Knock(OPEN, task="a"), Knock(OPEN, task="b")


@pytest.mark.parametrize(
    ("knocks", "detail"),
    [
        ([Knock(), Knock()], "no answer"),
        ([A, A], "no call reaches b"),
        ([A, B, Knock()], "some calls get no answer"),
        ([A, Knock()], "some calls get no answer, and none reaches b"),
        ([A, Knock(task="b")], "calls arrive at b, and no answer comes back"),
        ([A, B, Knock(OPEN)], "something else than the task answers"),
        ([Knock(CLOSED)], "calls are refused before they reach a task"),
        ([A, Knock(CLOSED, task="b")], "nothing listens at the port in b"),
    ],
)
def test_a_balancer_must_lead_every_call_to_a_task_and_some_to_each(knocks, detail):
    assert judge_knocks(knocks, WEB, {"a", "b"}) == Verdict(False, detail)


def test_an_answer_counts_only_if_the_right_task_saw_the_call():
    assert judge_knocks([A, B], WEB, {"a", "b"}).ok
    assert judge_knocks([Knock(CLOSED, task="a")], WEB, {"a"}, only="a", listens=False).ok
    assert not judge_knocks([B], WEB, {"a", "b"}, only="a", every=False).ok
    assert isinstance(judge_knocks([A, Knock(OPEN)], WEB, {"a"}), NotChecked)


def test_a_name_has_all_addresses_and_no_others():
    assert judge_name({"1", "3"}, {"1", "2"}) == Verdict(False, "the name lacks 2 and has the stale 3")
    assert not judge_name((), ()).ok


def test_red_goes_before_not_checked_and_that_before_green():
    verdicts = {"a": Verdict(True, ""), "b": NotChecked(detail="why")}
    assert worst(verdicts) == NotChecked(detail="at b: why")
    assert worst(verdicts | {"c": Verdict(False, "no")}) == Verdict(False, "at c: no")


def test_a_large_answer_is_whole_and_large():
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 20000\r\n\r\n"
    assert judge_answer(head + bytes(20000)) == Verdict(True, "20000 bytes")
    assert judge_answer(head + bytes(15000)) == Verdict(
        False, "the answer breaks off after 15000 of 20000 bytes"
    )
    for other in (b"HTTP/1.0 200 OK\r\n\r\nsmall", b"HTTP/1.1 404 Not Found\r\n\r\n", b"SSH-2.0"):
        assert isinstance(judge_answer(other), NotChecked)
