"""What names, probes and large answers prove."""

from __future__ import annotations

import pytest

from overweave.backends.swarm.services.large import judge_answer
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.service_tasks import Placed
from overweave.overlay.syn_probes import CLOSED, OPEN, SynProbe
from overweave.overlay.syn_verdicts import NotChecked, is_red, judge_name, judge_probes, worst
from overweave.remote.facts.swarm.services import Service, Task

WEB = Placed(Service("web", tasks=(Task("a", "n1"), Task("b", "n2"))))
A, B = SynProbe(OPEN, task="a"), SynProbe(OPEN, task="b")


@pytest.mark.parametrize(
    ("probes", "detail"),
    [
        ([SynProbe(), SynProbe()], "no answer"),
        ([A, A], "no call reaches b"),
        ([A, B, SynProbe()], "some calls get no answer"),
        ([A, SynProbe()], "some calls get no answer, and none reaches b"),
        ([A, SynProbe(task="b")], "calls arrive at b, and no answer comes back"),
        ([A, B, SynProbe(OPEN)], "something else than the task answers"),
        ([SynProbe(CLOSED)], "calls are refused before they reach a task"),
        ([A, SynProbe(CLOSED, task="b")], "nothing listens at the port in b"),
    ],
)
def test_a_balancer_must_lead_every_call_to_a_task_and_some_to_each(probes, detail):
    assert judge_probes(probes, WEB, {"a", "b"}) == Verdict(False, detail)


def test_an_answer_counts_only_if_the_right_task_saw_the_call():
    assert judge_probes([A, B], WEB, {"a", "b"}).ok
    assert judge_probes([SynProbe(CLOSED, task="a")], WEB, {"a"}, only="a", listens=False).ok
    assert not judge_probes([B], WEB, {"a", "b"}, only="a", every=False).ok
    assert isinstance(judge_probes([A, SynProbe(OPEN)], WEB, {"a"}), NotChecked)


def test_an_answer_over_ipv6_that_no_task_saw_is_the_engines_and_proves_nothing():
    assert isinstance(judge_probes([SynProbe(OPEN, "fd00::1")], WEB, {"a", "b"}), NotChecked)
    for probe in (SynProbe(), SynProbe(CLOSED, "fd00::1"), SynProbe(OPEN, "fd00::1", task="b")):
        assert is_red(judge_probes([probe], WEB, {"a", "b"}, only="a"))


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
