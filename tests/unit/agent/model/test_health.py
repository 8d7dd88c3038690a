"""The rule that judges projects."""

import pytest

from overweave.agent.model.comparison import MISSING, NAME, NETWORK, PIN, SURPLUS, Difference
from overweave.agent.model.health import judge_disks, judge_project
from overweave.agent.model.host_health import Disk, HostHealth
from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.vitals import UNKNOWN_CODE, Vitals

WELL = Vitals("shop", "web", "shop-web-4", uptime=5000)
SICK, KILLED = WELL._replace(health="unhealthy"), WELL._replace(state="exited", exit_code=137, uptime=0)
LOOPING = WELL._replace(restarts=3, runs=[17, 17, 17], exit_code=1, uptime=6)
CUT_OFF = WELL._replace(differences=[Difference(NETWORK, MISSING, "shop_default", breaks=True)])
LEFTOVER = KILLED._replace(state="created", differences=[Difference(NAME, SURPLUS, breaks=True)])
MB, GB = 10**6, 10**9


def make_record(last=None, **placement):
    record = make_empty_record() | {"host": "a", "started": {"web": last} if last else {}}
    record["placement"] |= {"services": {"web": ["a", "b"]}, **placement}
    return record


def judge(here, on_b=(), on_c=(), **placement):
    serving = {"a": (), "b": HostHealth(on_b).serving, "c": HostHealth(on_c).serving}
    return list(judge_project("shop", make_record(**placement), HostHealth(here), serving))


def summarize(ailments):
    return ", ".join(f"{'error' if a.is_error else 'warning'} {a.check.partition('.')[2]}" for a in ailments)


CASES = {
    "all is well": ([WELL], [], ""),
    "its first health check is still to come": ([WELL._replace(health="starting")], [], ""),
    "no container": ([], [], "error missing"),
    "killed": ([KILLED], [], "error missing"),
    "paused": ([WELL._replace(state="paused")], [], "error missing"),
    "unhealthy": ([SICK], [], "error unhealthy"),
    "frozen without a health check": ([WELL._replace(is_frozen=True)], [], "error unhealthy"),
    "taken off its network": ([CUT_OFF], [WELL], "error differs"),
    "stopped, and taken off its network": ([CUT_OFF._replace(state="exited")], [], "error missing"),
    "half replaced": ([WELL, LEFTOVER], [], "error differs"),
    "on a further network": (
        [WELL._replace(differences=[Difference(NETWORK, SURPLUS)])],
        [],
        "warning differs",
    ),
    "recreated by hand": ([WELL._replace(differences=[Difference(PIN, MISSING)])], [], "warning unpinned"),
    "sick on both hosts": ([SICK], [SICK], "error unhealthy"),
    "a replica here is well": ([SICK, WELL], [], "warning unhealthy"),
    "a replica elsewhere is well": ([KILLED], [WELL], "warning missing"),
    "each host has its own published port": ([KILLED], [WELL._replace(is_entrance=True)], "error missing"),
    "a crash loop beside a sound replica": ([LOOPING], [WELL], "error crashing"),
    "an old container begins to crash": ([LOOPING._replace(runs=[90000, 8, 8])], [], "error crashing"),
    "a leak every four minutes": ([LOOPING._replace(runs=[240] * 3, uptime=230)], [], "error crashing"),
    "a server that daemonizes": (
        [LOOPING._replace(runs=[1] * 3, exit_code=0, uptime=0)],
        [],
        "error crashing",
    ),
    "it has waited for its database": ([LOOPING._replace(runs=[0.5] * 3)], [], "warning restarted"),
    "one crash just now": ([LOOPING._replace(restarts=1, runs=[17])], [], "warning restarted"),
    "a crash each week": ([LOOPING._replace(runs=[600000] * 3)], [], "warning restarted"),
    "crashes long ago": ([LOOPING._replace(uptime=5000)], [], ""),
    "a worker that ends after each round": ([LOOPING._replace(exit_code=0)], [], ""),
    "a job that nobody waits for": ([KILLED._replace(exit_code=0, has_finished=True)], [], ""),
}


@pytest.mark.parametrize(("here", "elsewhere", "expected"), CASES.values(), ids=CASES)
def test_service_is_red_without_a_healthy_container_or_in_a_crash_loop(here, elsewhere, expected):
    assert summarize(judge(here, elsewhere)) == expected


def test_replicas_are_counted_against_those_that_up_has_started():
    assert summarize(judge([WELL], last={"replicas": 2})) == "warning missing"
    assert not judge([WELL, KILLED], last={"replicas": 1})


def test_optional_service_that_up_went_on_without_is_a_warning():
    assert summarize(judge([SICK], last={"was_passed_over": True})) == "warning unhealthy"


def test_container_on_a_host_outside_the_placement_stands_in_for_nobody():
    assert summarize(judge([KILLED], on_c=[WELL])) == "error missing"


def test_failed_job_is_a_warning_and_a_project_that_is_down_is_nothing():
    assert summarize(judge([KILLED], jobs=["web"])) == "warning unhealthy"
    assert not judge([], jobs=["web"])
    assert not judge([KILLED], is_down=True)


@pytest.mark.parametrize(
    ("container", "text"),
    [
        (KILLED, "shop-web-4 exited with code 137"),
        (KILLED._replace(start_error="no network"), "shop-web-4 can't start: no network"),
        (LOOPING, "shop-web-4 was restarted 3 times, and last exited with code 1 after 17 s"),
        (
            LOOPING._replace(was_out_of_memory=True, exit_code=137),
            "was killed for lack of memory (exit code 137) after 17 s",
        ),
        (
            LOOPING._replace(was_out_of_memory=True, exit_code=3),
            "exited with code 3 (a process of it had been killed for lack of memory) after 17 s",
        ),
    ],
)
def test_ailment_names_the_container_and_how_it_has_ended(container, text):
    assert judge([container])[0].line.endswith(text)


def test_only_a_passing_restart_and_a_loop_with_an_unknown_code_are_doubtful():
    doubtful = [KILLED._replace(state="restarting"), LOOPING._replace(exit_code=UNKNOWN_CODE)]
    certain = [KILLED, SICK, LOOPING, LOOPING._replace(state="restarting")]
    assert [c for c in (*doubtful, *certain) if judge([c])[0].is_doubtful] == doubtful


@pytest.mark.parametrize(
    ("figures", "expected"),
    [
        ((50 * GB, 20 * GB), ""),
        ((50 * GB, 4 * GB), "warning disk"),
        ((50 * GB, 15 * MB), "error disk"),
        ((8000 * GB, 400 * GB), ""),
        ((20 * MB, 15 * MB), ""),
        ((50 * GB, 20 * GB, 10**6, 50000), "warning disk"),
        ((50 * GB, 20 * GB, 10**6, 3), "error disk"),
        ((50 * GB, 20 * GB, 0, 0, True), "error read-only"),
        ((0, 0), ""),
    ],
)
def test_disk_is_judged_by_share_and_amount_of_space_and_inodes(figures, expected):
    assert summarize(judge_disks([Disk("/data", "data", *figures)])) == expected
