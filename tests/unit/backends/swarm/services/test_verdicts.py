"""Tests of the verdicts on DNS names, SYN probes and large responses."""

from __future__ import annotations

import pytest

from overweave.agent.probe.syn import CLOSED, OPEN
from overweave.backends.swarm.services.large_response import judge_answer
from overweave.checks.probing.service_tasks import PlacedService
from overweave.checks.probing.syn_probes import SynProbe
from overweave.checks.probing.syn_verdicts import (
    NotChecked,
    combine_verdicts,
    is_failed_verdict,
    judge_name,
    judge_probes,
)
from overweave.checks.probing.verdict import Verdict
from overweave.remote.facts.swarm.services import ServiceTask, SwarmService

WEB = PlacedService(SwarmService("web", tasks=(ServiceTask("a", "n1"), ServiceTask("b", "n2"))))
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
def test_balancer_fails_unless_all_probes_succeed_and_cover_all_tasks(probes, detail):
    assert judge_probes(probes, WEB, {"a", "b"}) == Verdict(False, detail)


def test_syn_probe_passes_only_if_it_was_captured_at_the_expected_replica():
    assert judge_probes([A, B], WEB, {"a", "b"}).ok
    assert judge_probes([SynProbe(CLOSED, task="a")], WEB, {"a"}, only_task="a", listens=False).ok
    assert not judge_probes([B], WEB, {"a", "b"}, only_task="a", must_reach_all=False).ok
    assert isinstance(judge_probes([A, SynProbe(OPEN)], WEB, {"a"}), NotChecked)


def test_answered_ipv6_probe_that_reached_no_replica_counts_as_not_checked():
    assert isinstance(judge_probes([SynProbe(OPEN, "fd00::1")], WEB, {"a", "b"}), NotChecked)
    for probe in (SynProbe(), SynProbe(CLOSED, "fd00::1"), SynProbe(OPEN, "fd00::1", task="b")):
        assert is_failed_verdict(judge_probes([probe], WEB, {"a", "b"}, only_task="a"))


def test_dns_name_fails_with_missing_or_stale_addresses():
    assert judge_name({"1", "3"}, {"1", "2"}) == Verdict(False, "the name lacks 2 and has the stale 3")
    assert not judge_name((), ()).ok


def test_combined_result_prefers_failed_over_not_checked_over_passed():
    verdicts = {"a": Verdict(True, ""), "b": NotChecked(detail="why")}
    assert combine_verdicts(verdicts) == NotChecked(detail="at b: why")
    assert combine_verdicts(verdicts | {"c": Verdict(False, "no")}) == Verdict(False, "at c: no")


def test_large_response_passes_only_if_complete_and_big_enough():
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 20000\r\n\r\n"
    assert judge_answer(head + bytes(20000)) == Verdict(True, "20000 bytes")
    assert judge_answer(head + bytes(15000)) == Verdict(
        False, "the answer breaks off after 15000 of 20000 bytes"
    )
    for other in (b"HTTP/1.0 200 OK\r\n\r\nsmall", b"HTTP/1.1 404 Not Found\r\n\r\n", b"SSH-2.0"):
        assert isinstance(judge_answer(other), NotChecked)
